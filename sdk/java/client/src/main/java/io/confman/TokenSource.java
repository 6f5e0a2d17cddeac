package io.confman;

import com.fasterxml.jackson.databind.JsonNode;
import io.confman.ConfmanException.Kind;
import java.io.IOException;
import java.nio.charset.CharacterCodingException;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.Base64;
import java.util.concurrent.Callable;
import java.util.concurrent.locks.ReentrantLock;
import java.util.function.LongSupplier;

/** Caches the token of a file or a callback, and asks for the next one in time. */
final class TokenSource {
    private static final long NEVER = Long.MAX_VALUE;
    private static final long OPAQUE_MS = 60_000;
    private static final long RETRY_MIN_MS = 250;
    private static final long RETRY_MAX_MS = 5000;

    private final Callable<String> source;
    private final String subject;
    /** Milliseconds since 1970. */
    private final LongSupplier clock;
    private final ReentrantLock asking = new ReentrantLock();
    private volatile Cached cached;

    private record Cached(String token, long expiresMs, long dueMs) { }

    TokenSource(Callable<String> source, String subject, LongSupplier clock) {
        this.source = source;
        this.subject = subject;
        this.clock = clock;
    }

    /** Returns null if the options have neither a token file nor a callback. */
    static TokenSource of(Options options) {
        if (options.tokenCallback() != null) {
            return new TokenSource(options.tokenCallback(), "the token callback",
                    System::currentTimeMillis);
        }
        if (!options.has("token-file")) {
            return null;
        }
        if (options.has("token") || options.has("user")) {
            throw Options.invalid("token-file", "cannot be combined with "
                    + (options.has("token") ? "CONFMAN_TOKEN" : "CONFMAN_USER") + "; set only one");
        }
        Path file = Path.of(options.get("token-file", null));
        return new TokenSource(() -> read(file), "the token file " + file + " (CONFMAN_TOKEN_FILE)",
                System::currentTimeMillis);
    }

    private static String read(Path file) {
        try {
            return Files.readString(file);
        } catch (CharacterCodingException e) {
            throw Options.invalid("token-file", "names a file that is not UTF-8; save it as UTF-8");
        } catch (IOException e) {
            throw Options.invalid("token-file", "names a file that cannot be read: " + e);
        }
    }

    /** Returns the token to send. While it is valid, only one thread waits for the source. */
    String current() {
        Cached known = cached;
        long nowMs = clock.getAsLong();
        if (known == null || nowMs >= known.dueMs() && nowMs >= known.expiresMs()) {
            asking.lock();
        } else if (nowMs < known.dueMs() || !asking.tryLock()) {
            return known.token();
        }
        try {
            return cached == known ? ask() : cached.token();
        } finally {
            asking.unlock();
        }
    }

    /** Returns the token to try after a 401. It is the refused one if there is no other. */
    String afterRefusal(String refused) {
        asking.lock();
        try {
            return cached.token().equals(refused) ? ask() : cached.token();
        } catch (ConfmanException e) {
            return refused;
        } finally {
            asking.unlock();
        }
    }

    /** Returns "" if the source has never given a token, and does not give one now. */
    String lastOrEmpty() {
        try {
            return cached != null ? cached.token() : current();
        } catch (ConfmanException e) {
            return "";
        }
    }

    private String ask() {
        Cached old = cached;
        String token;
        try {
            token = fetch();
        } catch (ConfmanException e) {
            if (old == null || clock.getAsLong() >= old.expiresMs()) {
                throw e;
            }
            cached = retryLater(old.token(), old.expiresMs());
            return old.token();
        }
        long nowMs = clock.getAsLong();
        long expiresMs = expiry(token);
        if (expiresMs == NEVER) {
            cached = new Cached(token, NEVER, nowMs + OPAQUE_MS);
        } else if (old != null && token.equals(old.token()) || expiresMs <= nowMs) {
            cached = retryLater(token, expiresMs);
        } else {
            cached = new Cached(token, expiresMs, nowMs + (expiresMs - nowMs) / 2);
        }
        return token;
    }

    private Cached retryLater(String token, long expiresMs) {
        long nowMs = clock.getAsLong();
        long delayMs = Math.abs(expiresMs - nowMs) / 8;
        return new Cached(token, expiresMs,
                nowMs + Math.max(RETRY_MIN_MS, Math.min(RETRY_MAX_MS, delayMs)));
    }

    private String fetch() {
        String text;
        try {
            text = source.call();
        } catch (ConfmanException e) {
            throw e;
        } catch (Exception | Error e) {
            if (e instanceof InterruptedException) {
                Thread.currentThread().interrupt();
            }
            // The exception's message could quote a token.
            throw new ConfmanException(Kind.UNAVAILABLE,
                    subject + " failed with " + e.getClass().getName(), ConfmanException.NOT_SENT);
        }
        String token = text == null ? "" : text.replaceFirst("^\uFEFF", "").strip();
        if (!token.matches("[!-~]+")) {
            throw new ConfmanException(Kind.INVALID, subject + (token.isEmpty() ? " gives no token"
                    : " gives characters that no token has"));
        }
        return token;
    }

    /** Reads a JWT's {@code exp}. The server verifies the token; this only plans the renewal. */
    private static long expiry(String token) {
        JsonNode exp = claims(token).path("exp");
        return exp.isNumber() ? (long) Math.max(0, exp.asDouble() * 1000) : NEVER;
    }

    /** Returns the unverified claims of a JWT, or a missing node for any other token. */
    static JsonNode claims(String token) {
        String[] parts = token.split("\\.", -1);
        try {
            return parts.length != 3 ? Json.MAPPER.missingNode()
                    : Json.parse(Base64.getUrlDecoder().decode(parts[1]));
        } catch (IllegalArgumentException e) {
            return Json.MAPPER.missingNode();
        }
    }
}
