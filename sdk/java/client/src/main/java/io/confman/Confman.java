package io.confman;

import com.fasterxml.jackson.databind.JsonNode;
import io.confman.ConfmanException.Kind;
import java.nio.file.Path;
import java.time.Duration;
import java.util.ArrayDeque;
import java.util.Deque;
import java.util.List;
import java.util.Map;
import java.util.Optional;
import java.util.Set;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.CompletionException;
import java.util.concurrent.ConcurrentHashMap;
import java.util.function.Consumer;

/** A client of one cluster. It is thread-safe, and its threads do not keep the JVM running. */
public final class Confman implements AutoCloseable {
    private final Options options;
    private final Transport transport;
    private final Identity identity;
    private final Configs configs;
    private final Map<Lookup, CompletableFuture<Service>> services = new ConcurrentHashMap<>();
    private final Deque<Runnable> closers = new ArrayDeque<>();
    private final Set<ConfigFeed> feeds = ConcurrentHashMap.newKeySet();
    private final Set<String> deniedFlags = ConcurrentHashMap.newKeySet();
    private final Object flagsLock = new Object();
    private Flags flags;
    private volatile boolean flagsStarted;
    private String firstPrefix;
    private volatile boolean closed;

    private record Lookup(String service, Balancing balancing) { }

    /** Takes all options from the environment. */
    public Confman() {
        this(Options.fromEnvironment());
    }

    /** Checks the options. It does not connect yet. */
    public Confman(Options options) {
        this.options = options;
        identity = new Identity(options);
        transport = new Transport(options);
        configs = new Configs(transport, options, identity);
    }

    /**
     * Binds the configs below a prefix to a type, and keeps them current. The components of a
     * record are required unless they have a {@link Default}; its constructor may throw to refuse.
     *
     * @throws ConfmanException if neither the server nor the cache file has usable configs
     */
    public <T> LiveConfig<T> load(String prefix, Class<T> type) {
        return load(prefix, type, snapshot -> { });
    }

    /**
     * Also calls a listener with the first snapshot and each new one. Unlike a listener that is
     * added later, it can refuse the first snapshot before that is acknowledged and cached.
     */
    public <T> LiveConfig<T> load(String prefix, Class<T> type, Consumer<? super T> listener) {
        ConfigFeed feed = feed(prefix);
        try {
            return LiveConfig.load(feed, type, listener);
        } catch (RuntimeException e) {
            feed.close();
            throw e;
        }
    }

    /** Returns the unbound views of a prefix, for a framework that binds them by itself. */
    public synchronized ConfigFeed feed(String prefix) {
        checkOpen();
        View empty = View.empty(prefix);
        ConfigFeed feed = new ConfigFeed(transport, options, identity, empty,
                cacheFile(empty.prefix()), feeds);
        feeds.add(feed);
        closers.addFirst(feed::close);
        return feed;
    }

    private CacheFile cacheFile(String prefix) {
        firstPrefix = firstPrefix == null ? prefix : firstPrefix;
        String file = options.get("cache-file", null);
        return file == null ? null : CacheFile.choose(Path.of(file), transport.environmentName(),
                prefix, prefix.equals(firstPrefix));
    }

    /** Reads one config from the server. It sees all earlier writes of this client. */
    public Optional<Config> get(String key) {
        checkOpen();
        return configs.get(key);
    }

    /** Creates or changes a config. */
    public void put(String key, Object value) {
        transact(List.of(Change.put(key, value)));
    }

    /**
     * Writes a config if it has this version. With the version 0, it must not exist.
     *
     * @throws ConflictException if it has another version
     */
    public void put(String key, Object value, long ifVersion) {
        transact(List.of(Change.put(key, value).ifVersion(ifVersion)));
    }

    /** Deletes a config. Returns false if the environment has no config of its own at this key. */
    public boolean delete(String key) {
        checkOpen();
        return configs.delete(key);
    }

    /**
     * Deletes a config if it has this version.
     *
     * @throws ConflictException if it has another version
     */
    public void delete(String key, long ifVersion) {
        transact(List.of(Change.delete(key).ifVersion(ifVersion)));
    }

    /**
     * Applies all changes or none.
     *
     * @throws OutcomeUnknownException if they may have been applied; they are not sent again
     * @throws ConflictException if a config has another version, or one to delete does not exist
     */
    public void transact(List<Change> changes) {
        transact(changes, null);
    }

    /** Also records the reason for the changes. */
    public void transact(List<Change> changes, String changeLog) {
        checkOpen();
        configs.transact(changes, changeLog);
    }

    /**
     * Returns the flags, which are evaluated in this process. The first call waits for a server
     * until the timeout, and then uses the cache file. It does not fail for lack of either.
     */
    public Flags flags() {
        if (flagsStarted) {
            return flags;
        }
        synchronized (flagsLock) {
            if (flags == null) {
                FlagFeed feed = new FlagFeed(transport, options, this::postOfrep);
                closeLater(feed::close);
                flags = new Flags(feed, options, feeds); // The error listener may ask for them.
                feed.start(flags::changed, flags::statusChanged,
                        feeds.stream().noneMatch(ConfigFeed::awaitsServer));
                flagsStarted = true;
            }
            return flags;
        }
    }

    /** Registers an instance with a TTL of 30 seconds. */
    public Registration register(String service, String host, int port) {
        return register(service, new Instance(host, port), Duration.ofSeconds(30));
    }

    /** Registers an instance, and sends three heartbeats in each TTL. */
    public Registration register(String service, Instance instance, Duration ttl) {
        return register(service, instance, ttl, 1, false);
    }

    /** Also gives the instance a weight for {@link Balancing#weighted}. The default is 1. */
    public Registration register(String service, Instance instance, Duration ttl, int weight) {
        return register(service, instance, ttl, weight, false);
    }

    /**
     * Like {@code register}, but returns at once, and keeps trying until a server accepts the
     * instance. The errors of these attempts go to the error listener.
     */
    public Registration registerInBackground(String service, Instance instance, Duration ttl) {
        return register(service, instance, ttl, 1, true);
    }

    /** Registers an instance in the background, with a weight. */
    public Registration registerInBackground(String service, Instance instance, Duration ttl,
            int weight) {
        return register(service, instance, ttl, weight, true);
    }

    /** Registers an instance in the background, with a TTL of 30 seconds. */
    public Registration registerInBackground(String service, String host, int port) {
        return registerInBackground(service, new Instance(host, port), Duration.ofSeconds(30));
    }

    private Registration register(String service, Instance instance, Duration ttl, int weight,
            boolean background) {
        Registration registration =
                new Registration(transport, options, identity, service, instance, ttl, weight);
        synchronized (registration) { // a concurrent close waits, and then deregisters
            closeLater(registration::close);
            registration.start(background);
        }
        return registration;
    }

    /** Returns the live list of a service. The first call for a name waits for the server. */
    public Service service(String name) {
        return service(name, Balancing.roundRobin());
    }

    /** Also sets how instances are chosen. Equal arguments return the same object. */
    public Service service(String name, Balancing balancing) {
        Lookup key = new Lookup(name, balancing);
        // No lock is held during a lookup, so that it does not delay the calls for other names.
        CompletableFuture<Service> own = new CompletableFuture<>();
        CompletableFuture<Service> lookup = services.computeIfAbsent(key, absent -> own);
        if (lookup == own) {
            try {
                own.complete(watch(name, balancing));
            } catch (RuntimeException | Error e) {
                services.remove(key);
                own.completeExceptionally(e);
            }
        }
        try {
            return lookup.join();
        } catch (CompletionException e) {
            throw e.getCause() instanceof RuntimeException cause ? cause : e;
        }
    }

    private Service watch(String name, Balancing balancing) {
        if (name.isEmpty()) {
            throw new ConfmanException(Kind.INVALID, "the name of the service is empty");
        }
        Service service =
                new Service(name, options, feeds, new Balancer(balancing, System::nanoTime));
        Subscription subscription = new Subscription(transport, options, null, "services",
                "the service " + name, () -> "topic=services&service=" + Identity.encode(name));
        Runnable closer = subscription::close;
        closeLater(closer);
        try {
            service.apply(subscription.first());
        } catch (RuntimeException e) {
            closeNow(closer);
            throw e;
        }
        subscription.follow(service::apply);
        return service;
    }

    /** An answer of OpenFeature's remote evaluation protocol, OFREP. */
    public record OfrepAnswer(int status, JsonNode body) { }

    /** Posts an OFREP request. Applications use {@link #flags} instead. */
    public OfrepAnswer postOfrep(String flag, JsonNode request) {
        checkOpen();
        Transport.Reply reply = transport.postToAny("/ofrep/v1/evaluate/flags/"
                + Identity.encode(flag) + options.environmentQuery("?"), request, null,
                transport.timeout());
        // OpenFeature's value methods return the default and hide the error.
        if (!Transport.isDenial(reply.status())) {
            deniedFlags.remove(flag);
        } else if (deniedFlags.add(flag)) {
            options.report(new ConfmanException(Kind.DENIED,
                    "cannot evaluate the flag " + flag + ": " + reply.error().getMessage()));
        }
        return new OfrepAnswer(reply.status(), reply.body());
    }

    private synchronized void closeLater(Runnable closer) {
        checkOpen();
        closers.addLast(closer);
    }

    private void closeNow(Runnable closer) {
        synchronized (this) {
            closers.remove(closer);
        }
        closer.run();
    }

    private void checkOpen() {
        if (closed) {
            throw new ConfmanException(Kind.INVALID, "the client is closed");
        }
    }

    /** Announces an orderly shutdown to rollouts, deregisters, and ends all subscriptions. */
    @Override
    public void close() {
        List<Runnable> all;
        synchronized (this) {
            closed = true;
            all = List.copyOf(closers);
            closers.clear();
        }
        all.forEach(Runnable::run);
    }
}
