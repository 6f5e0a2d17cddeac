package io.confman;

import java.util.List;
import java.util.concurrent.CopyOnWriteArrayList;
import java.util.function.Consumer;
import java.util.function.Supplier;

/**
 * The current configs of a prefix, as an object that is replaced whole at each accepted change.
 *
 * @param <T> the application's type
 */
public final class LiveConfig<T> implements Supplier<T>, AutoCloseable {
    private final Confman client;
    private final ConfigFeed feed;
    private final List<Consumer<? super T>> listeners = new CopyOnWriteArrayList<>();
    private volatile T current;

    private LiveConfig(Confman client, ConfigFeed feed) {
        this.client = client;
        this.feed = feed;
    }

    static <T> LiveConfig<T> load(Confman client, ConfigFeed feed, Class<T> type,
            Consumer<? super T> listener) {
        LiveConfig<T> config = new LiveConfig<>(client, feed);
        config.listeners.add(listener);
        View view = feed.open();
        while (config.current == null) {
            try {
                config.replace(Binder.bind(view, type));
            } catch (Exception | Error e) {
                view = feed.refuse(e);
            }
        }
        feed.start(next -> config.replace(Binder.bind(next, type)));
        return config;
    }

    /**
     * Returns the current snapshot, without a lock or a request.
     *
     * @throws ConfmanException only with strict reads, if no server has answered for the timeout
     */
    @Override
    public T get() {
        feed.checkReadable();
        return current;
    }

    /**
     * Calls the listener with the current snapshot, and then with each new one. If it throws, the
     * change is refused, and the listeners before it are called with the old snapshot again.
     * The current snapshot is already accepted; to refuse it, pass the listener to {@code load}.
     */
    public synchronized LiveConfig<T> subscribe(Consumer<? super T> listener) {
        listener.accept(current);
        listeners.add(listener);
        return this;
    }

    private synchronized void replace(T next) {
        T previous = current;
        if (Binder.sameValue(next, previous)) {
            return;
        }
        current = next;
        int called = 0;
        boolean accepted = false;
        try {
            for (Consumer<? super T> listener : listeners) {
                listener.accept(next);
                called++;
            }
            accepted = true;
        } finally {
            if (!accepted) {
                current = previous;
                for (int i = 0; i < called; i++) {
                    listeners.get(i).accept(previous);
                }
            }
        }
    }

    /** Counts an outcome for the rollouts of configs, as the client's {@code track} does. */
    public void track(String metric, double value) {
        client.track(metric, value);
    }

    /** Ends the updates. {@link #get} keeps returning the last snapshot. */
    @Override
    public void close() {
        feed.close();
    }
}
