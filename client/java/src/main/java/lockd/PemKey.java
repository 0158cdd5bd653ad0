package lockd;

import java.io.ByteArrayOutputStream;
import java.security.GeneralSecurityException;
import java.security.KeyFactory;
import java.security.PrivateKey;
import java.security.PublicKey;
import java.security.Signature;
import java.security.spec.PKCS8EncodedKeySpec;
import java.util.Arrays;
import java.util.Base64;
import java.util.regex.Matcher;
import java.util.regex.Pattern;
import lockd.Settings.Setting;

/** Reads the key of a client certificate. The JDK knows only PKCS #8, but many tools write older RSA and EC forms. */
final class PemKey {
    private static final Pattern KEY = Pattern.compile("-----BEGIN (RSA |EC )?PRIVATE KEY-----([^-]*)-----END");

    private static final int SEQUENCE = 0x30;
    private static final int OCTET_STRING = 0x04;
    private static final byte[] VERSION_0 = {0x02, 0x01, 0x00};
    private static final int LONG_LENGTH = 0x80;

    private PemKey() {
    }

    /** The error has no cause, whose message could show a part of the key. */
    static PrivateKey parse(Setting text, PublicKey certified) {
        Matcher pem = KEY.matcher(text.value());
        Checks.require(pem.find(), text + " has no private key in PEM without a password");
        try {
            byte[] der = Base64.getMimeDecoder().decode(pem.group(2));
            var spec = new PKCS8EncodedKeySpec(pem.group(1) == null ? der : toPkcs8(der, certified));
            PrivateKey key = KeyFactory.getInstance(certified.getAlgorithm()).generatePrivate(spec);
            Checks.require(isPair(key, certified), "another key"); // one of the two files is replaced first
            return key;
        } catch (GeneralSecurityException | IllegalArgumentException e) {
            throw new IllegalArgumentException(text + " does not have the key of the client certificate");
        }
    }

    /** PKCS #8 is the older form behind the name of its algorithm, with which the public key begins too. */
    private static byte[] toPkcs8(byte[] key, PublicKey certified) {
        byte[] info = certified.getEncoded();
        int start = (info[1] & LONG_LENGTH) == 0 ? 2 : 2 + (info[1] & ~LONG_LENGTH & 0xff);
        byte[] algorithm = Arrays.copyOfRange(info, start, start + 2 + info[start + 1]);
        return element(SEQUENCE, VERSION_0, algorithm, element(OCTET_STRING, key));
    }

    private static byte[] element(int tag, byte[]... parts) {
        int length = Arrays.stream(parts).mapToInt(part -> part.length).sum();
        var out = new ByteArrayOutputStream();
        out.write(tag);
        if (length > 0xff) {
            out.write(LONG_LENGTH | 2);
            out.write(length >> Byte.SIZE);
        } else if (length >= LONG_LENGTH) {
            out.write(LONG_LENGTH | 1);
        }
        out.write(length);
        Arrays.stream(parts).forEach(out::writeBytes);
        return out.toByteArray();
    }

    private static boolean isPair(PrivateKey key, PublicKey certified) throws GeneralSecurityException {
        String algorithm = switch (key.getAlgorithm()) {
            case "RSA" -> "SHA256withRSA";
            case "EC" -> "SHA256withECDSA";
            default -> key.getAlgorithm();
        };
        Signature signature = Signature.getInstance(algorithm);
        signature.initSign(key);
        signature.update(VERSION_0); // any bytes will do
        byte[] signed = signature.sign();
        signature.initVerify(certified);
        signature.update(VERSION_0);
        return signature.verify(signed);
    }
}
