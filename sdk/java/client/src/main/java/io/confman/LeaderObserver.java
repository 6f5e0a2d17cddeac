package io.confman;

import java.time.Duration;
import java.util.Optional;
import java.util.function.Consumer;

/** Tells a listener who leads an election, until it is closed. */
public final class LeaderObserver implements AutoCloseable {
    private static final Duration WAIT = Duration.ofSeconds(30);

    private final Locks locks;
    private final Locks.Calls calls;
    private final String name;
    private final Consumer<Optional<Leader>> listener;
    private final Runnable closer = this::close;
    private final Thread thread = Transport.daemon("confman-leader", this::follow);
    private volatile boolean closed;

    LeaderObserver(Locks locks, String name, Consumer<Optional<Leader>> listener) {
        this.locks = locks;
        this.name = name;
        this.listener = listener;
        calls = locks.new Calls(name);
        locks.add(closer);
        thread.start();
    }

    private void follow() {
        try {
            for (Long known = null; !closed;) {
                Optional<Leader> leader = read(known);
                Long token = leader.map(Leader::token).orElse(0L);
                if (!token.equals(known) && !closed) {
                    locks.tell(name, () -> listener.accept(leader));
                    Thread.interrupted(); // only close ends this thread; a listener may set this
                }
                known = token;
            }
        } catch (ConfmanException e) {
            report(e);
        } catch (InterruptedException ignored) {
            // It has been closed.
        }
        locks.remove(closer);
    }

    private Optional<Leader> read(Long known) throws InterruptedException {
        for (boolean reported = false;; reported = calls.triedAll()) {
            try {
                return calls.holder(known, WAIT);
            } catch (ConfmanException e) {
                calls.pauseAfter(e);
                if (closed) {
                    throw e;
                }
                if (calls.triedAll() && !reported) {
                    report(e);
                }
            }
        }
    }

    private void report(ConfmanException error) {
        if (!closed) {
            locks.report(new ConfmanException(error.kind(),
                    "cannot follow the leader of " + name + ": " + error.getMessage()));
        }
    }

    @Override
    public void close() {
        closed = true;
        if (thread != Thread.currentThread()) {
            thread.interrupt();
        }
    }
}
