package io.confman;

import java.io.ByteArrayInputStream;
import java.io.ByteArrayOutputStream;
import java.io.IOException;
import java.net.Socket;
import java.nio.charset.StandardCharsets;
import java.nio.file.Files;
import java.nio.file.Path;
import java.security.GeneralSecurityException;
import java.security.KeyFactory;
import java.security.KeyStore;
import java.security.PrivateKey;
import java.security.PublicKey;
import java.security.Signature;
import java.security.cert.Certificate;
import java.security.cert.CertificateFactory;
import java.security.cert.X509Certificate;
import java.security.interfaces.RSAKey;
import java.security.spec.PKCS8EncodedKeySpec;
import java.util.Base64;
import java.util.List;
import java.util.regex.Pattern;
import javax.net.ssl.KeyManager;
import javax.net.ssl.KeyManagerFactory;
import javax.net.ssl.SSLContext;
import javax.net.ssl.SSLEngine;
import javax.net.ssl.TrustManager;
import javax.net.ssl.TrustManagerFactory;
import javax.net.ssl.X509ExtendedTrustManager;

/** Builds a TLS context from PEM files. */
final class Tls {
    private static final int DER_INTEGER = 0x02;
    private static final int DER_OCTETS = 0x04;
    private static final int DER_SEQUENCE = 0x30;

    private Tls() { }

    /** A renewal must also be complete, since it replaces files that work. */
    static SSLContext context(Options options, boolean isRenewal) {
        if (options.has("cert") != options.has("key")) {
            throw Options.invalid(options.has("cert") ? "key" : "cert",
                    "is missing: a client certificate needs both cert and key");
        }
        try {
            SSLContext context = SSLContext.getInstance("TLS");
            context.init(options.has("cert") ? identity(options, isRenewal) : null,
                    trust(options, isRenewal), null);
            return context;
        } catch (GeneralSecurityException | IOException | IllegalArgumentException e) {
            throw new ConfmanException(ConfmanException.Kind.INVALID,
                    "the files of the options cacert, cert and key cannot be used: " + e);
        }
    }

    private static TrustManager[] trust(Options options, boolean isRenewal)
            throws GeneralSecurityException, IOException {
        if (options.skipsVerification()) {
            return new TrustManager[] {new TrustEverybody()};
        }
        if (!options.has("cacert")) {
            return null;
        }
        KeyStore store = emptyStore();
        for (Certificate authority : certificates(options, "cacert", isRenewal)) {
            store.setCertificateEntry("ca" + store.size(), authority);
        }
        TrustManagerFactory factory = TrustManagerFactory.getInstance("PKIX");
        factory.init(store);
        return factory.getTrustManagers();
    }

    private static KeyManager[] identity(Options options, boolean isRenewal)
            throws GeneralSecurityException, IOException {
        Certificate[] chain = certificates(options, "cert", isRenewal);
        PrivateKey key = privateKey(options, chain[0].getPublicKey());
        if (isRenewal && !isPair(key, chain[0].getPublicKey())) {
            throw Options.invalid("key", "names the key of another certificate");
        }
        KeyStore store = emptyStore();
        store.setKeyEntry("key", key, new char[0], chain);
        KeyManagerFactory factory =
                KeyManagerFactory.getInstance(KeyManagerFactory.getDefaultAlgorithm());
        factory.init(store, new char[0]);
        return factory.getKeyManagers();
    }

    private static boolean isPair(PrivateKey key, PublicKey publicKey)
            throws GeneralSecurityException {
        if (key instanceof RSAKey own && publicKey instanceof RSAKey other) {
            return own.getModulus().equals(other.getModulus());
        }
        Signature signature = Signature.getInstance(
                key.getAlgorithm().equals("EC") ? "SHA256withECDSA" : key.getAlgorithm());
        signature.initSign(key);
        byte[] signed = signature.sign();
        signature.initVerify(publicKey);
        return signature.verify(signed);
    }

    private static KeyStore emptyStore() throws GeneralSecurityException, IOException {
        KeyStore store = KeyStore.getInstance("JKS");
        store.load(null, null);
        return store;
    }

    private static Certificate[] certificates(Options options, String name, boolean isRenewal)
            throws GeneralSecurityException {
        String pem = read(options, name);
        if (isRenewal && pem.lastIndexOf("-----BEGIN") > pem.lastIndexOf("-----END")) {
            throw Options.invalid(name, "names a file that ends within a certificate");
        }
        List<byte[]> blocks = blocks(pem, "CERTIFICATE");
        if (blocks.isEmpty()) {
            throw Options.invalid(name, "names a file without a PEM certificate");
        }
        Certificate[] all = new Certificate[blocks.size()];
        for (int i = 0; i < all.length; i++) {
            all[i] = CertificateFactory.getInstance("X.509")
                    .generateCertificate(new ByteArrayInputStream(blocks.get(i)));
        }
        return all;
    }

    private static PrivateKey privateKey(Options options, PublicKey publicKey)
            throws GeneralSecurityException {
        String pem = read(options, "key");
        List<byte[]> pkcs8 = blocks(pem, "PRIVATE KEY");
        List<byte[]> bare = blocks(pem, "(?:RSA|EC) PRIVATE KEY");
        if (pkcs8.isEmpty() && bare.isEmpty()) {
            throw Options.invalid("key", "names a file without an unencrypted PEM private key");
        }
        byte[] der = pkcs8.isEmpty() ? toPkcs8(bare.get(0), publicKey) : pkcs8.get(0);
        return KeyFactory.getInstance(publicKey.getAlgorithm())
                .generatePrivate(new PKCS8EncodedKeySpec(der));
    }

    /** Java reads only PKCS #8: a sequence of version 0, the algorithm, and the bare key. */
    static byte[] toPkcs8(byte[] bareKey, PublicKey publicKey) {
        byte[] info = publicKey.getEncoded(); // a sequence whose first element is the algorithm
        int algorithm = info[1] < 0 ? 2 + (info[1] & 0x7f) : 2;
        ByteArrayOutputStream fields = new ByteArrayOutputStream();
        fields.writeBytes(der(DER_INTEGER, new byte[] {0}));
        fields.write(info, algorithm, 2 + info[algorithm + 1]);
        fields.writeBytes(der(DER_OCTETS, bareKey));
        return der(DER_SEQUENCE, fields.toByteArray());
    }

    /** Encodes up to 64 KiB, with the length in its shortest form. */
    private static byte[] der(int tag, byte[] content) {
        ByteArrayOutputStream out = new ByteArrayOutputStream();
        out.write(tag);
        if (content.length > 0xff) {
            out.write(0x82);
            out.write(content.length >> 8);
        } else if (content.length > 0x7f) {
            out.write(0x81);
        }
        out.write(content.length);
        out.writeBytes(content);
        return out.toByteArray();
    }

    private static List<byte[]> blocks(String pem, String label) {
        return Pattern.compile("-----BEGIN " + label + "-----([\\w+/=\\s]+)-----END")
                .matcher(pem).results()
                .map(block -> Base64.getMimeDecoder().decode(block.group(1))).toList();
    }

    private static String read(Options options, String name) {
        try {
            return Files.readString(Path.of(options.get(name, null)), StandardCharsets.ISO_8859_1);
        } catch (IOException e) {
            throw Options.invalid(name, "names a file that cannot be read: " + e);
        }
    }

    /** Implements the option insecure-skip-tls-verify. */
    private static final class TrustEverybody extends X509ExtendedTrustManager {
        @Override
        public void checkServerTrusted(X509Certificate[] chain, String type) { }

        @Override
        public void checkServerTrusted(X509Certificate[] chain, String type, Socket socket) { }

        @Override
        public void checkServerTrusted(X509Certificate[] chain, String type, SSLEngine engine) { }

        @Override
        public void checkClientTrusted(X509Certificate[] chain, String type) { }

        @Override
        public void checkClientTrusted(X509Certificate[] chain, String type, Socket socket) { }

        @Override
        public void checkClientTrusted(X509Certificate[] chain, String type, SSLEngine engine) { }

        @Override
        public X509Certificate[] getAcceptedIssuers() {
            return new X509Certificate[0];
        }
    }
}
