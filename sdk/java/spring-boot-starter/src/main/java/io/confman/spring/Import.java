package io.confman.spring;

import io.confman.ConfigFeed;
import io.confman.Confman;
import io.confman.ConfmanException;
import io.confman.View;
import java.util.Map;
import java.util.Set;
import java.util.concurrent.ConcurrentHashMap;
import java.util.function.Consumer;
import org.springframework.boot.context.config.ConfigDataResource;

/** One entry {@code confman:PREFIX} of spring.config.import. */
final class Import extends ConfigDataResource {
    private final Client client;
    private final String prefix;
    private final boolean optional;
    /** The properties that were asked for before the first bean was created. */
    private final Set<String> earlyReads = ConcurrentHashMap.newKeySet();
    private volatile Consumer<String> readListener = earlyReads::add;
    private ConfigFeed feed;

    /** The client that all imports share, and the properties that it was configured with. */
    record Client(Confman confman, Map<String, String> options) {
        @Override
        public String toString() {
            return "confman"; // the options contain credentials
        }
    }

    Import(Client client, String prefix, boolean optional) {
        this.client = client;
        this.prefix = View.empty(prefix).prefix();
        this.optional = optional;
    }

    Client client() {
        return client;
    }

    ConfigFeed feed() {
        return feed;
    }

    void onRead(String property) {
        readListener.accept(property);
    }

    /** Passes further reads to the listener, and returns the properties that were read so far. */
    Set<String> watchReads(Consumer<String> listener) {
        readListener = listener;
        return earlyReads;
    }

    /** Returns the first configs. They are acknowledged once the application has started. */
    ViewPropertySource open() {
        feed = client.confman().feed(prefix);
        try {
            return firstUsable(feed.open());
        } catch (ConfmanException e) {
            if (optional && e.kind() == ConfmanException.Kind.UNAVAILABLE) {
                return new ViewPropertySource(this, View.empty(prefix));
            }
            client.confman().close();
            throw e;
        }
    }

    /** Refuses the first configs. Returns those of the cache file, or throws. */
    ViewPropertySource refuse(ConfmanException error) {
        return firstUsable(feed.refuse(error));
    }

    private ViewPropertySource firstUsable(View view) {
        try {
            return new ViewPropertySource(this, view);
        } catch (ConfmanException e) {
            return refuse(e);
        }
    }

    @Override
    public boolean equals(Object other) {
        return other instanceof Import that && prefix.equals(that.prefix);
    }

    @Override
    public int hashCode() {
        return prefix.hashCode();
    }

    @Override
    public String toString() {
        return ImportLoader.SCHEME + prefix;
    }
}
