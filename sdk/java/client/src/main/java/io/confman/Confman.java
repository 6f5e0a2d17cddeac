package io.confman;

import com.fasterxml.jackson.databind.JsonNode;
import io.confman.ConfmanException.Kind;
import java.nio.file.Path;
import java.time.Duration;
import java.util.ArrayDeque;
import java.util.Deque;
import java.util.List;
import java.util.Map;
import java.util.Objects;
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
    private final CacheKey cacheKey;
    private final Locks locks;
    private final OutcomeReporter reporter;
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
        cacheKey = CacheKey.of(options);
        locks = new Locks(transport, options, feeds);
        reporter = new OutcomeReporter(transport, options, identity);
    }

    /** Returns the project. That of a key is known once configs or flags have been loaded. */
    public Optional<String> project() {
        return Optional.of(transport.owner().project()).filter(name -> !name.isEmpty());
    }

    /** Loads the configs of the project, or all if the client has none. */
    public <T> LiveConfig<T> load(Class<T> type) {
        return load("", type);
    }

    /** Loads the configs of the project, and calls a listener with each snapshot. */
    public <T> LiveConfig<T> load(Class<T> type, Consumer<? super T> listener) {
        return load("", type, listener);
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
            return LiveConfig.load(this, feed, type, listener);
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
                configCache(empty.prefix()), feeds);
        feeds.add(feed);
        closers.addFirst(feed::close);
        return feed;
    }

    private ConfigCache configCache(String prefix) {
        if (cacheKey != null && !options.isGiven("cache-file")) {
            throw new ConfmanException(Kind.INVALID,
                    "CONFMAN_CACHE_KEY_FILE needs CONFMAN_CACHE_FILE");
        }
        firstPrefix = firstPrefix == null ? prefix : firstPrefix;
        String file = options.get("cache-file", null);
        return file == null ? null : ConfigCache.choose(Path.of(file), transport.owner(), prefix,
                cacheKey, prefix.equals(firstPrefix));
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
                // The error listener may ask for them.
                flags = new Flags(this, feed, options, feeds);
                feed.start(flags::changed, flags::statusChanged);
                flagsStarted = true;
            }
            return flags;
        }
    }

    /** Counts an outcome without a user, for the rollouts of configs. */
    public void track(String metric, double value) {
        track(metric, null, value);
    }

    /**
     * Counts an outcome, such as 1 for a failed checkout and 0 for a good one, for the rollouts
     * that watch the metric. It never waits for a server, and sends only sums. Each error goes to
     * the error listener once.
     *
     * @param context that of the user's evaluations, or null for no user
     */
    public void track(String metric, Map<String, ?> context, double value) {
        if (closed) {
            reporter.outcomes().warn("the metric " + metric
                    + " was not counted: the client is closed");
        } else {
            reporter.outcomes().track(metric, context, value);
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

    /**
     * Returns the live list of a service. The first call for a name waits for a server until the
     * timeout. Without one, the list has the cached instances or none, and fills later.
     */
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
        CacheFile cache = cacheKey == null || !options.has("cache-file") ? null
                : new CacheFile(Path.of(options.get("cache-file", "") + ".service."
                        + Hashes.sha256("/" + name).substring(0, 16)), transport.owner(), cacheKey);
        Service service =
                new Service(name, options, feeds, new Balancer(balancing, System::nanoTime), cache);
        Subscription subscription = new Subscription(transport, options, null, "services",
                "the service " + name, () -> "topic=services&service=" + Identity.encode(name));
        Runnable closer = subscription::close;
        closeLater(closer);
        try {
            service.apply(subscription.firstUnlessOutage());
        } catch (RuntimeException e) {
            if (!(e instanceof ConfmanException outage) || outage.kind() != Kind.UNAVAILABLE
                    || closed || Thread.currentThread().isInterrupted()) {
                closeNow(closer);
                throw e;
            }
            subscription.markReported(outage);
            options.report(new ConfmanException(Kind.UNAVAILABLE,
                    e.getMessage() + "; " + service.startWithoutServer()));
        }
        subscription.follow(service::apply);
        return service;
    }

    /** Waits for a lock of the project and environment, also through an outage. Its TTL is 15 s. */
    public FencedLock lock(String name) throws InterruptedException {
        return lock(name, FencedLock.DEFAULT_TTL);
    }

    /** Also sets how long the lock outlasts a process that has died or is cut off. */
    public FencedLock lock(String name, Duration ttl) throws InterruptedException {
        return campaign(name, processName(), ttl);
    }

    /**
     * Returns the lock if it is free.
     *
     * @throws ConfmanException if no server answers, since the lock may then be free or not
     */
    public Optional<FencedLock> tryLock(String name) throws InterruptedException {
        return tryLock(name, Duration.ZERO, FencedLock.DEFAULT_TTL);
    }

    /** Also waits for the lock for a while, and sets its TTL. */
    public Optional<FencedLock> tryLock(String name, Duration wait, Duration ttl)
            throws InterruptedException {
        return acquire(name, processName(), ttl, Objects.requireNonNull(wait));
    }

    /** Waits until this process leads an election, which is a lock whose holder has a value. */
    public FencedLock campaign(String name, String value) throws InterruptedException {
        return campaign(name, value, FencedLock.DEFAULT_TTL);
    }

    /** Also sets the TTL. */
    public FencedLock campaign(String name, String value, Duration ttl)
            throws InterruptedException {
        return acquire(name, value, ttl, null).orElseThrow(() ->
                new ConfmanException(Kind.INVALID, "the client is closed"));
    }

    private Optional<FencedLock> acquire(String name, String value, Duration ttl, Duration wait)
            throws InterruptedException {
        FencedLock lock = new FencedLock(locks, name, Objects.requireNonNull(value), ttl, wait);
        return lock.acquire() ? Optional.of(lock) : Optional.empty();
    }

    private static String processName() {
        return Identity.HOST + ":" + ProcessHandle.current().pid();
    }

    /** Asks the server who leads an election, or holds a lock. */
    public Optional<Leader> leader(String name) {
        checkOpen();
        return locks.leader(name);
    }

    /** Calls a listener on another thread with the leader or none, now and after each change. */
    public LeaderObserver observeLeader(String name, Consumer<Optional<Leader>> listener) {
        return new LeaderObserver(locks, name, listener);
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

    /**
     * Releases locks, reports the last outcomes, announces an orderly shutdown to rollouts,
     * deregisters and unsubscribes.
     */
    @Override
    public void close() {
        List<Runnable> all;
        synchronized (this) {
            closed = true;
            all = List.copyOf(closers);
            closers.clear();
        }
        locks.close();
        reporter.close();
        all.forEach(Runnable::run);
    }
}
