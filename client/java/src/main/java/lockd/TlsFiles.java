package lockd;

import java.io.ByteArrayInputStream;
import java.io.IOException;
import java.nio.charset.StandardCharsets;
import java.security.GeneralSecurityException;
import java.security.KeyStore;
import java.security.PrivateKey;
import java.security.cert.Certificate;
import java.security.cert.CertificateException;
import java.security.cert.CertificateFactory;
import java.util.Arrays;
import java.util.List;
import java.util.function.Supplier;
import java.util.regex.Pattern;
import javax.net.ssl.KeyManager;
import javax.net.ssl.KeyManagerFactory;
import javax.net.ssl.SSLContext;
import javax.net.ssl.TrustManager;
import javax.net.ssl.TrustManagerFactory;
import lockd.Settings.Setting;

/** Makes an SSLContext from PEM files, and returns the same one until they change. One thread at a time may use it. */
final class TlsFiles implements Supplier<SSLContext> {
    private static final Pattern CERTIFICATE =
            Pattern.compile("-----BEGIN CERTIFICATE-----[^-]*-----END CERTIFICATE-----");
    private static final char[] NO_PASSWORD = {};

    private final Setting ca;
    private final Setting certificate;
    private final Setting key;

    private List<Setting> texts;
    private SSLContext context;

    /** Each setting may be null. */
    TlsFiles(Setting ca, Setting certificate, Setting key) {
        Checks.require((certificate == null) == (key == null),
                (key == null ? certificate : key) + ": a client certificate needs both the certificate and its key");
        this.ca = ca;
        this.certificate = certificate;
        this.key = key;
    }

    @Override
    public SSLContext get() {
        List<Setting> current = Arrays.asList(read(ca), read(certificate), read(key));
        if (!current.equals(texts)) {
            context = newContext(current.get(0), current.get(1), current.get(2));
            texts = current;
        }
        return context;
    }

    private static Setting read(Setting file) {
        return file == null ? null : Settings.read(file);
    }

    private SSLContext newContext(Setting caText, Setting certificateText, Setting keyText) {
        try {
            if (ca == null && key == null) {
                return SSLContext.getDefault();
            }
            SSLContext made = SSLContext.getInstance("TLS");
            KeyManager[] identity = key == null ? null : keyManagers(certificateText, keyText);
            made.init(identity, ca == null ? null : trustManagers(caText), null);
            return made;
        } catch (GeneralSecurityException | IOException e) {
            throw new IllegalArgumentException("the TLS settings are unusable: " + e.getMessage(), e);
        }
    }

    private static TrustManager[] trustManagers(Setting text) throws GeneralSecurityException, IOException {
        KeyStore store = emptyStore();
        for (Certificate trusted : parseCertificates(text)) {
            store.setCertificateEntry("ca-" + store.size(), trusted);
        }
        TrustManagerFactory factory = TrustManagerFactory.getInstance(TrustManagerFactory.getDefaultAlgorithm());
        factory.init(store);
        return factory.getTrustManagers();
    }

    private static KeyManager[] keyManagers(Setting certificateText, Setting keyText)
            throws GeneralSecurityException, IOException {
        Certificate[] chain = parseCertificates(certificateText);
        PrivateKey privateKey = PemKey.parse(keyText, chain[0].getPublicKey());
        KeyStore store = emptyStore();
        store.setKeyEntry("client", privateKey, NO_PASSWORD, chain);
        KeyManagerFactory factory = KeyManagerFactory.getInstance(KeyManagerFactory.getDefaultAlgorithm());
        factory.init(store, NO_PASSWORD);
        return factory.getKeyManagers();
    }

    private static KeyStore emptyStore() throws GeneralSecurityException, IOException {
        KeyStore store = KeyStore.getInstance("PKCS12");
        store.load(null, null);
        return store;
    }

    /** It skips anything else in the file, such as comments or the key. */
    private static Certificate[] parseCertificates(Setting text) throws CertificateException {
        CertificateFactory factory = CertificateFactory.getInstance("X.509");
        List<String> blocks = CERTIFICATE.matcher(text.value()).results().map(match -> match.group()).toList();
        Checks.require(!blocks.isEmpty(), text + " has no certificate in PEM");
        byte[] bytes = String.join("\n", blocks).getBytes(StandardCharsets.US_ASCII);
        try {
            return factory.generateCertificates(new ByteArrayInputStream(bytes)).toArray(new Certificate[0]);
        } catch (CertificateException e) {
            throw new IllegalArgumentException(text + " has a damaged certificate", e);
        }
    }
}
