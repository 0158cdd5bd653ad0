package lockd;

import java.io.ByteArrayOutputStream;
import java.nio.charset.StandardCharsets;
import java.security.GeneralSecurityException;
import java.security.KeyPair;
import java.security.KeyPairGenerator;
import java.security.Signature;
import java.security.interfaces.ECPrivateKey;
import java.util.Arrays;
import java.util.Base64;
import java.util.HexFormat;
import javax.security.auth.x500.X500Principal;

/** A new key with a self-signed certificate, in PEM. The JDK has no public API to make certificates. */
final class Identity {
    private static final int SEQUENCE = 0x30;
    private static final int BIT_STRING = 0x03;
    private static final String P256 = "06082a8648ce3d030107";

    final String certificate;

    private final Kind kind;
    private final byte[] subject;
    private final KeyPair keys;

    /** A kind of key, with the name and the DER identifier of its signatures. */
    enum Kind {
        RSA("RSA", 2048, "SHA256withRSA", "300d06092a864886f70d01010b0500"),
        EC("EC", 256, "SHA256withECDSA", "300a06082a8648ce3d040302"),
        ED25519("Ed25519", 255, "Ed25519", "300506032b6570");

        private final String algorithm;
        private final int bits;
        private final String signature;
        private final String identifier;

        Kind(String algorithm, int bits, String signature, String identifier) {
            this.algorithm = algorithm;
            this.bits = bits;
            this.signature = signature;
            this.identifier = identifier;
        }
    }

    /** The certificate is for 127.0.0.1. */
    Identity(String name, Kind kind) throws GeneralSecurityException {
        this(name, kind, der(0x87, hex("7f000001")), null);
    }

    Identity(String name, Kind kind, String dnsName) throws GeneralSecurityException {
        this(name, kind, der(0x82, ascii(dnsName)), null);
    }

    private Identity(String name, Kind kind, byte[] altName, Identity issuerOfExpired) throws GeneralSecurityException {
        this.kind = kind;
        Identity issuer = issuerOfExpired == null ? this : issuerOfExpired;
        String end = issuerOfExpired == null ? "99991231235959Z" : "20210101000000Z";
        KeyPairGenerator generator = KeyPairGenerator.getInstance(kind.algorithm);
        generator.initialize(kind.bits);
        keys = generator.generateKeyPair();
        byte[] version3AndSerial = hex("a003020102" + "020101");
        subject = new X500Principal("CN=" + name).getEncoded();
        byte[] validity = der(SEQUENCE, der(0x17, ascii("200101000000Z")), der(0x18, ascii(end)));
        byte[] altNames = der(SEQUENCE, hex("0603551d11"), der(0x04, der(SEQUENCE, altName)));
        byte[] content = der(SEQUENCE, version3AndSerial, hex(kind.identifier), issuer.subject, validity, subject,
                keys.getPublic().getEncoded(), der(0xa3, der(SEQUENCE, altNames)));
        Signature signer = Signature.getInstance(kind.signature);
        signer.initSign(issuer.keys.getPrivate());
        signer.update(content);
        byte[] signature = der(BIT_STRING, new byte[1], signer.sign());
        certificate = pem("CERTIFICATE", der(SEQUENCE, content, hex(kind.identifier), signature));
    }

    /** Returns an identity for 127.0.0.1 that this one has signed, and that has expired. */
    Identity issueExpired() throws GeneralSecurityException {
        return new Identity("expired", kind, der(0x87, hex("7f000001")), this);
    }

    String pkcs8() {
        return pem("PRIVATE KEY", keys.getPrivate().getEncoded());
    }

    /** It is the end of the PKCS #8 form. */
    String pkcs1() {
        byte[] wrapped = keys.getPrivate().getEncoded();
        return pem("RSA PRIVATE KEY", Arrays.copyOfRange(wrapped, 26, wrapped.length));
    }

    /** Returns what "openssl ecparam -genkey" writes. */
    String sec1() {
        byte[] secret = hex("%064x".formatted(((ECPrivateKey) keys.getPrivate()).getS()));
        byte[] info = keys.getPublic().getEncoded();
        byte[] point = Arrays.copyOfRange(info, 23, info.length);
        byte[] key = der(SEQUENCE, hex("020101"), der(0x04, secret), der(0xa0, hex(P256)), der(0xa1, point));
        return pem("EC PARAMETERS", hex(P256)) + pem("EC PRIVATE KEY", key);
    }

    private static String pem(String label, byte[] content) {
        String text = Base64.getMimeEncoder(64, ascii("\n")).encodeToString(content);
        return "-----BEGIN " + label + "-----\n" + text + "\n-----END " + label + "-----\n";
    }

    private static byte[] der(int tag, byte[]... parts) {
        int length = Arrays.stream(parts).mapToInt(part -> part.length).sum();
        var out = new ByteArrayOutputStream();
        out.write(tag);
        out.writeBytes(hex((length < 0x80 ? "%02x" : length < 0x100 ? "81%02x" : "82%04x").formatted(length)));
        Arrays.stream(parts).forEach(out::writeBytes);
        return out.toByteArray();
    }

    private static byte[] hex(String digits) {
        return HexFormat.of().parseHex(digits);
    }

    private static byte[] ascii(String text) {
        return text.getBytes(StandardCharsets.US_ASCII);
    }
}
