package io.confman;

import static java.nio.charset.StandardCharsets.ISO_8859_1;

import io.confman.ConfmanException.Kind;
import java.io.IOException;
import java.io.InputStream;
import java.nio.ByteBuffer;
import java.nio.file.Files;
import java.nio.file.Path;
import java.security.GeneralSecurityException;
import java.security.SecureRandom;
import java.util.Base64;
import java.util.HexFormat;
import javax.crypto.AEADBadTagException;
import javax.crypto.Cipher;
import javax.crypto.spec.GCMParameterSpec;
import javax.crypto.spec.SecretKeySpec;

/** Encrypts cache files with AES-256-GCM. A file is the nonce, the ciphertext and the tag. */
final class CacheKey {
    private static final int KEY_BYTES = 32;
    private static final int NONCE_BYTES = 12;
    private static final int TAG_BYTES = 16;
    private static final int GROUP_READ = 0040;
    private static final int GROUP_AND_OTHERS = 0077;

    private final SecretKeySpec key;
    private final SecureRandom random = new SecureRandom();

    private CacheKey(byte[] bytes) {
        key = new SecretKeySpec(bytes, "AES");
    }

    /** Returns null if the options name no key file. */
    static CacheKey of(Options options) {
        if (!options.has("cache-key-file")) {
            return null;
        }
        Path file = Path.of(options.get("cache-key-file", null));
        String name = "the cache key file " + file;
        if (!Files.isRegularFile(file)) {
            throw new ConfmanException(Kind.INVALID,
                    "cannot read " + name + ": it is missing, or is not a regular file");
        }
        try (InputStream in = Files.newInputStream(file)) {
            if (isExposed(file)) {
                throw new ConfmanException(Kind.INVALID, "other users can access " + name
                        + " (chmod 600, or 440 if root owns it)");
            }
            return new CacheKey(decode(in.readNBytes(3 * KEY_BYTES), name));
        } catch (IOException e) {
            throw new ConfmanException(Kind.INVALID,
                    "cannot read " + name + ": " + e.getClass().getSimpleName());
        }
    }

    /** Kubernetes and systemd let a service read its credentials through the group. */
    private static boolean isExposed(Path file) throws IOException {
        if (!file.getFileSystem().supportedFileAttributeViews().contains("unix")) {
            return false;
        }
        int shared = (int) Files.getAttribute(file, "unix:mode") & GROUP_AND_OTHERS;
        String credentials = System.getenv().getOrDefault("CREDENTIALS_DIRECTORY", "");
        boolean isManaged = (int) Files.getAttribute(file, "unix:uid") == 0
                || !credentials.isEmpty() && file.normalize().startsWith(credentials);
        return shared != 0 && !(shared == GROUP_READ && isManaged);
    }

    private static byte[] decode(byte[] content, String name) {
        String text = new String(content, ISO_8859_1);
        if (content.length == KEY_BYTES) {
            return content;
        }
        if (text.matches("\\p{XDigit}{64}\n?")) {
            return HexFormat.of().parseHex(text.strip());
        }
        if (text.matches("[A-Za-z0-9+/]{43}=\n?")) {
            return Base64.getDecoder().decode(text.strip());
        }
        throw new ConfmanException(Kind.INVALID,
                name + " must have 32 bytes, as they are, in hexadecimal or in base64");
    }

    byte[] encrypt(byte[] plain) {
        byte[] nonce = new byte[NONCE_BYTES];
        random.nextBytes(nonce);
        byte[] encrypted = run(Cipher.ENCRYPT_MODE, nonce, plain, 0);
        return ByteBuffer.allocate(NONCE_BYTES + encrypted.length).put(nonce).put(encrypted)
                .array();
    }

    /** Returns null if the file is damaged, or was written with another key. */
    byte[] decrypt(byte[] file) {
        return file.length < NONCE_BYTES + TAG_BYTES ? null
                : run(Cipher.DECRYPT_MODE, file, file, NONCE_BYTES);
    }

    private byte[] run(int mode, byte[] nonce, byte[] input, int offset) {
        try {
            Cipher cipher = Cipher.getInstance("AES/GCM/NoPadding");
            cipher.init(mode, key, new GCMParameterSpec(8 * TAG_BYTES, nonce, 0, NONCE_BYTES));
            cipher.updateAAD("confman sdk cache 1".getBytes(ISO_8859_1));
            return cipher.doFinal(input, offset, input.length - offset);
        } catch (AEADBadTagException e) {
            return null;
        } catch (GeneralSecurityException e) {
            throw new ConfmanException(Kind.CACHE, "a cache key needs AES-256-GCM: " + e);
        }
    }
}
