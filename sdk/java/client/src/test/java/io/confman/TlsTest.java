package io.confman;

import static org.junit.jupiter.api.Assertions.assertArrayEquals;

import java.security.GeneralSecurityException;
import java.security.KeyPair;
import java.security.KeyPairGenerator;
import java.util.Arrays;
import org.junit.jupiter.api.Test;

class TlsTest {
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
