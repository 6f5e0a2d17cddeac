package io.confman;

import static org.junit.jupiter.api.Assertions.assertArrayEquals;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertNotSame;
import static org.junit.jupiter.api.Assertions.assertSame;

import java.net.http.HttpClient;
import java.nio.file.Files;
import java.nio.file.Path;
import java.security.GeneralSecurityException;
import java.security.KeyPair;
import java.security.KeyPairGenerator;
import java.security.KeyStore;
import java.util.Arrays;
import java.util.Base64;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.io.TempDir;

class TlsTest {
    private static String pem(String label, byte[] der) {
        return "-----BEGIN " + label + "-----\n" + Base64.getEncoder().encodeToString(der)
                + "\n-----END " + label + "-----\n";
    }

    /** Returns a self-signed certificate and its key. Only keytool can make a certificate. */
    private static String[] newPair(Path store) throws Exception {
        assertEquals(0, new ProcessBuilder(System.getProperty("java.home") + "/bin/keytool",
                "-genkeypair", "-keyalg", "EC", "-alias", "a", "-dname", "CN=a", "-storepass",
                "secret", "-keystore", store.toString()).start().waitFor());
        KeyStore keys = KeyStore.getInstance(store.toFile(), "secret".toCharArray());
        return new String[] {pem("CERTIFICATE", keys.getCertificate("a").getEncoded()),
                pem("PRIVATE KEY", keys.getKey("a", "secret".toCharArray()).getEncoded())};
    }

    @Test
    void onlyACompleteRenewalReplacesTheClient(@TempDir Path folder) throws Exception {
        String[] old = newPair(folder.resolve("old"));
        String[] next = newPair(folder.resolve("next"));
        Path cert = Files.writeString(folder.resolve("cert"), old[0]);
        Path key = Files.writeString(folder.resolve("key"), old[1]);
        TlsClient tls = new TlsClient(Options.from(name -> null).clientCert(cert, key));
        HttpClient first = tls.get();
        Files.writeString(cert, next[0]);
        assertSame(first, tls.get());
        Files.writeString(key, next[1]);
        Files.writeString(cert, next[0] + old[0].substring(0, 50));
        assertSame(first, tls.get());
        Files.writeString(cert, next[0] + old[0]);
        assertNotSame(first, tls.get());
        assertSame(tls.get(), tls.get());
    }

    /** The bare key is what follows {@code offset} bytes of Java's own PKCS #8. */
    private static void checkWrapping(String algorithm, int bits, int offset)
            throws GeneralSecurityException {
        KeyPairGenerator generator = KeyPairGenerator.getInstance(algorithm);
        generator.initialize(bits);
        KeyPair pair = generator.generateKeyPair();
        byte[] pkcs8 = pair.getPrivate().getEncoded();
        assertArrayEquals(pkcs8,
                Tls.toPkcs8(Arrays.copyOfRange(pkcs8, offset, pkcs8.length), pair.getPublic()));
    }

    @Test
    void wrapsBareKeysAsPkcs8() throws GeneralSecurityException {
        checkWrapping("EC", 256, 28);
        checkWrapping("RSA", 512, 26);
    }
}
