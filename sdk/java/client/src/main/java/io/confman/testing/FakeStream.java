package io.confman.testing;

import java.io.IOException;
import java.io.InputStream;
import java.io.InterruptedIOException;
import java.nio.ByteBuffer;
import java.nio.charset.StandardCharsets;
import java.util.ArrayDeque;
import java.util.Deque;
import java.util.concurrent.TimeUnit;

/** A stream of server-sent events that knows when its reader has handled all of them. */
final class FakeStream extends InputStream {
    private static final long HANG_SECONDS = 60;

    private final Deque<ByteBuffer> events = new ArrayDeque<>();
    private final Thread opener = Thread.currentThread();
    private Thread reader;
    private boolean started;
    private boolean idle;
    private boolean closed;

    synchronized void add(Object message) {
        events.add(StandardCharsets.UTF_8.encode("data: " + message + "\n\n"));
        idle = false;
        notifyAll();
    }

    /** Notes that the client follows the stream from now on. */
    synchronized void start() {
        started = true;
    }

    synchronized boolean isClosed() {
        return closed;
    }

    /** Returns whether this thread runs the listeners of the stream. */
    synchronized boolean isFollowedBy(Thread thread) {
        return thread == reader && thread != opener;
    }

    /** The client reads on only after its listeners return. */
    synchronized void awaitHandled() throws InterruptedException {
        long deadline = System.nanoTime() + TimeUnit.SECONDS.toNanos(HANG_SECONDS);
        while (started && !idle && !closed) {
            long leftNanos = deadline - System.nanoTime();
            if (leftNanos <= 0) {
                throw new IllegalStateException("a listener has not returned within "
                        + HANG_SECONDS + " s; it may wait for a lock that this thread holds");
            }
            TimeUnit.NANOSECONDS.timedWait(this, leftNanos);
        }
    }

    @Override
    public int read() throws IOException {
        byte[] one = new byte[1];
        return read(one, 0, 1) < 0 ? -1 : one[0] & 0xff;
    }

    @Override
    public synchronized int read(byte[] buffer, int offset, int length) throws IOException {
        reader = Thread.currentThread();
        try {
            while (events.isEmpty() && !closed) {
                idle = true;
                notifyAll();
                wait();
            }
        } catch (InterruptedException e) {
            Thread.currentThread().interrupt();
            throw new InterruptedIOException();
        }
        if (closed) {
            return -1;
        }
        int size = Math.min(length, events.getFirst().remaining());
        if (!events.getFirst().get(buffer, offset, size).hasRemaining()) {
            events.removeFirst();
        }
        return size;
    }

    @Override
    public synchronized void close() {
        closed = true;
        notifyAll();
    }
}
