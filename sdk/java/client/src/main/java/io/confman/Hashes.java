package io.confman;

import static java.nio.charset.StandardCharsets.UTF_8;

import java.io.ByteArrayOutputStream;
import java.nio.ByteBuffer;
import java.security.MessageDigest;
import java.security.NoSuchAlgorithmException;
import java.util.HexFormat;
import java.util.function.ToLongFunction;
import java.util.zip.CRC32;

/** The hashes that split users among variants, and the checksum of cache files. */
final class Hashes {
    private static final int INPUT_MAX = 1000;
    private static final int VARIANT_SEED = 86_028_157;
    private static final int CBOR_PAIR = 0x82;
    private static final int CBOR_TEXT = 0x60;

    private Hashes() { }

    /** Returns the unsigned hash of a text between a prefix and a suffix, which may be null. */
    static ToLongFunction<String> of(String name, String prefix, String suffix) {
        String before = prefix == null ? "" : prefix;
        String after = suffix == null ? "" : suffix;
        if (name.equals("murmur3-cbor")) {
            return text -> {
                input(before + text + after);
                return Integer.toUnsignedLong(murmur3(cbor(prefix, text), 0));
            };
        }
        ToLongFunction<byte[]> hash = switch (name) {
            case "murmur3" -> bytes -> Integer.toUnsignedLong(murmur3(bytes, 0));
            case "murmur3-abs" -> bytes -> Math.abs((long) murmur3(bytes, 0));
            case "murmur3-variant" -> bytes -> Integer.toUnsignedLong(murmur3(bytes, VARIANT_SEED));
            case "fnv1a" -> Hashes::fnv1a;
            case "fnv1a-twice" -> bytes -> fnv1a(Long.toString(fnv1a(bytes)).getBytes(UTF_8));
            case "crc32" -> Hashes::crc32;
            case "sha1" -> bytes -> ByteBuffer.wrap(digest("SHA-1", bytes)).getLong() >>> 12;
            default -> throw GiveUp.INSTANCE;
        };
        return text -> hash.applyAsLong(input(before + text + after));
    }

    private static byte[] input(String text) {
        byte[] bytes = text.getBytes(UTF_8);
        GiveUp.unless(bytes.length <= INPUT_MAX);
        return bytes;
    }

    static int murmur3(byte[] bytes, int seed) {
        int hash = seed;
        int block = 0;
        for (int i = 0; i < bytes.length; i++) {
            block |= (bytes[i] & 0xff) << 8 * (i & 3);
            if ((i & 3) == 3) {
                hash = Integer.rotateLeft(hash ^ scramble(block), 13) * 5 + 0xe6546b64;
                block = 0;
            }
        }
        hash ^= scramble(block) ^ bytes.length;
        hash = (hash ^ hash >>> 16) * 0x85ebca6b;
        hash = (hash ^ hash >>> 13) * 0xc2b2ae35;
        return hash ^ hash >>> 16;
    }

    private static int scramble(int block) {
        return Integer.rotateLeft(block * 0xcc9e2d51, 15) * 0x1b873593;
    }

    private static long fnv1a(byte[] bytes) {
        int hash = 0x811c9dc5;
        for (byte each : bytes) {
            hash = (hash ^ each & 0xff) * 0x01000193;
        }
        return Integer.toUnsignedLong(hash);
    }

    private static long crc32(byte[] bytes) {
        CRC32 crc = new CRC32();
        crc.update(bytes);
        return crc.getValue();
    }

    private static byte[] cbor(String prefix, String text) {
        ByteArrayOutputStream out = new ByteArrayOutputStream();
        if (prefix != null) {
            out.write(CBOR_PAIR);
            writeText(out, prefix);
        }
        writeText(out, text);
        return out.toByteArray();
    }

    /** RFC 8949 3: a length from 24 on follows the first byte, in one byte or in two. */
    private static void writeText(ByteArrayOutputStream out, String text) {
        byte[] bytes = text.getBytes(UTF_8);
        out.write(CBOR_TEXT + (bytes.length > 0xff ? 25 : Math.min(bytes.length, 24)));
        if (bytes.length > 0xff) {
            out.write(bytes.length >> 8);
        }
        if (bytes.length >= 24) {
            out.write(bytes.length);
        }
        out.writeBytes(bytes);
    }

    static String sha256(String text) {
        return HexFormat.of().formatHex(digest("SHA-256", text.getBytes(UTF_8)));
    }

    private static byte[] digest(String algorithm, byte[] bytes) {
        try {
            return MessageDigest.getInstance(algorithm).digest(bytes);
        } catch (NoSuchAlgorithmException e) {
            throw new IllegalStateException("every Java platform has " + algorithm, e);
        }
    }
}
