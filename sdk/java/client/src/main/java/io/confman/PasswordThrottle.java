package io.confman;

import java.util.function.LongSupplier;

/** Keeps a client below the server's limit on wrong passwords. */
final class PasswordThrottle {
    private static final long PAUSE_NANOS = 10_000_000_000L;
    private static final int REFUSALS_BEFORE_PAUSE = 3;

    private final LongSupplier clock;
    /** The header to which the other fields apply. */
    private String authorization;
    private int refusals;
    private long notBeforeNanos;
    private byte[] refusal;

    PasswordThrottle(LongSupplier clock) {
        this.clock = clock;
    }

    /** Returns the body of the last refusal during a pause, or null if a request may be sent. */
    synchronized byte[] check(String header) {
        long nowNanos = clock.getAsLong();
        if (!header.equals(authorization)) {
            authorization = header;
            refusals = 0;
        }
        if (refusals >= REFUSALS_BEFORE_PAUSE && nowNanos - notBeforeNanos < 0) {
            return refusal;
        }
        notBeforeNanos = nowNanos + PAUSE_NANOS; // Only one request is sent after a pause.
        return null;
    }

    /** The status is 0 for a network error. The body is that of a 401, and otherwise null. */
    synchronized void record(String header, int status, byte[] body) {
        if (!header.equals(authorization)) {
            return;
        }
        if (body != null && Json.parse(body).path("code").asText().equals("auth_failed")) {
            refusals++;
            refusal = body;
            notBeforeNanos = clock.getAsLong() + PAUSE_NANOS;
        } else if (status / 100 == 2 || status == 403 || status == 404) {
            refusals = 0; // The password was accepted.
        } else {
            notBeforeNanos = clock.getAsLong();
        }
    }
}
