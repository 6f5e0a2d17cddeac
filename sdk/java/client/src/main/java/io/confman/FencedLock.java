package io.confman;

import com.fasterxml.jackson.databind.JsonNode;
import com.fasterxml.jackson.databind.node.ObjectNode;
import io.confman.ConfmanException.Kind;
import java.time.Duration;
import java.util.ArrayList;
import java.util.List;
import java.util.UUID;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.ExecutionException;
import java.util.concurrent.TimeUnit;

/**
 * A lock that this process has acquired, or its lead in an election. It is renewed until it is
 * closed or lost. It belongs to no thread, and is not reentrant.
 *
 * <p>A process can be paused between {@link #isHeld} and a write. So give the {@link #token} to the
 * store that the lock protects, and let the store refuse one that is below the highest it has seen.
 */
public final class FencedLock implements AutoCloseable {
    static final Duration DEFAULT_TTL = Duration.ofSeconds(15);
    private static final long WAIT_MAX_MS = 60_000;

    private final Locks locks;
    private final Locks.Calls calls;
    private final String name;
    private final String id = UUID.randomUUID().toString().replace("-", "");
    private final Duration ttl;
    private final long stepMs;
    private final Runnable closer = this::close;
    private final CompletableFuture<Boolean> acquired = new CompletableFuture<>();
    private final List<Runnable> listeners = new ArrayList<>();
    /** Sends all requests but the release, so that an interrupt can end a wait at once. */
    private final Thread worker;
    private State state = State.WAITING;
    private JsonNode grant;
    private long deadlineNanos;
    private String lossCause;

    private enum State { WAITING, HELD, LOST, CLOSED }

    /** Without a {@code wait}, it waits for ever. */
    FencedLock(Locks locks, String name, String value, Duration ttl, Duration wait) {
        if (ttl.compareTo(Duration.ofSeconds(2)) < 0 || ttl.compareTo(Duration.ofDays(1)) > 0) {
            throw new ConfmanException(Kind.INVALID,
                    "the TTL of the lock " + name + " must be from 2 seconds to 1 day");
        }
        this.locks = locks;
        this.name = name;
        this.ttl = Duration.ofSeconds(ttl.toSeconds() + (ttl.getNano() > 0 ? 1 : 0));
        stepMs = Math.min(this.ttl.toMillis() / 5, WAIT_MAX_MS);
        calls = locks.new Calls(name);
        long waitMs = wait == null ? Long.MAX_VALUE : TimeUnit.MILLISECONDS.convert(wait);
        worker = Transport.daemon("confman-lock", () -> work(value, Math.max(0, waitMs)));
    }

    /** Returns the fencing token. Each holder has a higher one than all before it. */
    public long token() {
        return grant.path("token").asLong();
    }

    /** Returns the value for the header X-Confman-Fence, which guards a write to confman. */
    public String fence() {
        return grant.path("fence").asText();
    }

    /** Returns false once the lock is closed or lost. It sends no request. */
    public synchronized boolean isHeld() {
        // After a pause of the process, this may be the first thread to run.
        if (state == State.HELD && System.nanoTime() - deadlineNanos >= 0) {
            lose("no server has renewed it in time");
        }
        return state == State.HELD;
    }

    /**
     * Calls a listener on another thread when the lock is lost, or at once if it already is. A lost
     * lock stays lost. Closing it does not call the listener.
     */
    public FencedLock onLost(Runnable listener) {
        synchronized (this) {
            if (isHeld() || state != State.LOST) {
                listeners.add(listener);
                return this;
            }
        }
        listener.run();
        return this;
    }

    /** Returns false if the wait has ended while another process holds the lock. */
    boolean acquire() throws InterruptedException {
        locks.add(closer);
        boolean isGranted = false;
        try {
            worker.start();
            isGranted = acquired.get();
            return isGranted;
        } catch (ExecutionException e) {
            throw new ConfmanException(
                    e.getCause() instanceof ConfmanException cause ? cause.kind() : Kind.INVALID,
                    "cannot acquire the lock " + name + ": "
                            + ConfmanException.describe(e.getCause()));
        } finally {
            if (!isGranted) {
                close();
            }
        }
    }

    private void work(String value, long waitMs) {
        try {
            boolean isGranted = awaitTurn(value, waitMs);
            if (isGranted) {
                Transport.daemon("confman-lock-deadline", this::awaitLoss).start();
            }
            acquired.complete(isGranted);
            while (isHeld()) {
                renew();
            }
        } catch (InterruptedException | RuntimeException | Error e) {
            acquired.completeExceptionally(e);
            lose(ConfmanException.describe(e));
        }
    }

    private boolean awaitTurn(String value, long waitMs) throws InterruptedException {
        long startNanos = System.nanoTime();
        ObjectNode request = body().put("ttl_ms", ttl.toMillis()).put("value", value);
        while (!acquired.isDone()) {
            long sentNanos = System.nanoTime();
            try {
                JsonNode answer = post("acquire", request,
                        Math.max(0, Math.min(stepMs, waitMs - millisSince(startNanos))));
                if (!answer.path("held").asBoolean() && millisSince(startNanos) >= waitMs) {
                    return false;
                }
                // After a pause, too little of the grant may be left, so it is asked for again.
                if (answer.path("held").asBoolean()
                        && millisSince(sentNanos) < ttl.toMillis() / 2) {
                    return take(answer, sentNanos);
                }
            } catch (ConfmanException e) {
                if (calls.triedAll() && millisSince(startNanos) >= waitMs) {
                    throw e;
                }
                calls.pauseAfter(e);
            }
        }
        return false;
    }

    private synchronized boolean take(JsonNode answer, long sentNanos) {
        // A client that is closing releases its locks one by one, and may pass one on to itself.
        if (state == State.WAITING && !locks.isClosed()) {
            state = State.HELD;
            grant = answer;
            extend(sentNanos);
        }
        return state == State.HELD;
    }

    /** The server counts the TTL from a later moment. The last tenth allows for clock drift. */
    private void extend(long sentNanos) {
        deadlineNanos = sentNanos + ttl.toNanos() / 10 * 9;
    }

    /** The server renews at once, and then waits, so that it can tell of a forced release. */
    private void renew() throws InterruptedException {
        long sentNanos = System.nanoTime();
        try {
            JsonNode answer = post("renew", body(), calls.isFailing() ? 0 : stepMs);
            synchronized (this) {
                if (!answer.path("held").asBoolean()) {
                    lose("it has expired, or was released by force");
                } else if (isHeld()) {
                    extend(sentNanos);
                }
            }
        } catch (ConfmanException e) {
            calls.pauseAfter(e);
        }
    }

    private synchronized void lose(String cause) {
        if (state == State.HELD) {
            state = State.LOST;
            lossCause = cause;
            notifyAll();
        }
    }

    /** Has a thread of its own, because the deadline may pass while a request hangs. */
    private void awaitLoss() {
        synchronized (this) {
            while (isHeld()) {
                try {
                    TimeUnit.NANOSECONDS.timedWait(this, deadlineNanos - System.nanoTime());
                } catch (InterruptedException e) {
                    lose("its thread was interrupted");
                }
            }
            if (state != State.LOST) {
                return;
            }
        }
        listeners.forEach(listener -> locks.tell(name, listener));
        locks.report(new ConfmanException(Kind.UNAVAILABLE,
                "the lock " + name + " is lost: " + lossCause));
        release();
    }

    /** Releases the lock, or resigns. If no server answers, its TTL releases it. */
    @Override
    public void close() {
        synchronized (this) {
            if (!isHeld() && state != State.WAITING) {
                return;
            }
            state = State.CLOSED;
            notifyAll();
        }
        acquired.completeExceptionally(new ConfmanException(Kind.INVALID, "the client is closed"));
        release();
    }

    private void release() {
        worker.interrupt();
        boolean wasInterrupted = Thread.interrupted(); // It would keep the request from leaving.
        Locks.Calls own = locks.new Calls(name);
        do {
            try {
                own.post("release", body(), limit(0));
            } catch (ConfmanException e) {
                if (e.kind() != Kind.UNAVAILABLE) {
                    break;
                }
            }
        } while (own.isFailing() && !own.triedAll());
        locks.remove(closer);
        if (wasInterrupted) {
            Thread.currentThread().interrupt();
        }
    }

    private ObjectNode body() {
        return Json.object().put("id", id);
    }

    private JsonNode post(String action, ObjectNode request, long waitMs) {
        return calls.post(action, request.put("wait_ms", waitMs), limit(waitMs));
    }

    /** A member that hangs must leave time to reach another one within the TTL. */
    private Duration limit(long waitMs) {
        return Duration.ofMillis(waitMs + Math.max(1000, Math.min(stepMs, 5000)));
    }

    private static long millisSince(long nanos) {
        return TimeUnit.NANOSECONDS.toMillis(System.nanoTime() - nanos);
    }
}
