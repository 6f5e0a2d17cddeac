package io.confman;

import java.util.concurrent.TimeUnit;
import java.util.concurrent.locks.LockSupport;

/**
 * Combines the writes of one cache file. A write takes time in proportion to the entries, and so
 * does the pause after it.
 */
final class Saver {
    private final Owner owner;
    /** The owner under whom the content has arrived. */
    private volatile Owner.Name author;
    /** Null if the file is up to date. */
    private Runnable write;
    private long pauseMs;
    private long notBeforeNanos = System.nanoTime();
    private boolean closed;

    Saver(Owner owner) {
        this.owner = owner;
        author = owner.name();
    }

    /** Returns 50 ms for each full hundred entries, and at most 5 s. */
    private static long pauseMs(int entries) {
        return Math.min(entries / 100 * 50L, 5000);
    }

    /** Notes that the content is the current owner's. */
    void claim() {
        author = owner.name();
    }

    boolean hasOwnerChanged() {
        return !author.isStill(owner.name());
    }

    /**
     * Replaces the waiting write. It writes at once unless the last write was recent. The write is
     * dropped if the file would name a key that came after the last {@link #claim}.
     */
    synchronized void submit(int entries, Runnable next) {
        long waitNanos = notBeforeNanos - System.nanoTime();
        boolean isScheduled = write != null;
        Owner.Name claimed = author;
        write = () -> {
            if (claimed.isStill(owner.name())) {
                next.run();
            }
        };
        pauseMs = pauseMs(entries);
        if (waitNanos <= 0 || closed) {
            flush();
        } else if (!isScheduled) {
            Transport.daemon("confman-cache", () -> {
                LockSupport.parkNanos(waitNanos);
                flush();
            }).start();
        }
    }

    /** Makes the waiting write. */
    synchronized void flush() {
        Runnable due = write;
        write = null;
        if (due != null) {
            due.run();
            notBeforeNanos = System.nanoTime() + TimeUnit.MILLISECONDS.toNanos(pauseMs);
        }
    }

    synchronized void close() {
        closed = true;
        flush();
    }
}
