package io.confman;

import com.fasterxml.jackson.databind.JsonNode;
import com.fasterxml.jackson.databind.node.ObjectNode;
import io.confman.ConfmanException.Kind;
import io.confman.Evaluation.Source;
import java.nio.file.Path;
import java.util.Map;
import java.util.Set;
import java.util.concurrent.CountDownLatch;
import java.util.concurrent.TimeUnit;
import java.util.function.BiFunction;
import java.util.function.Consumer;

/** Finds the results of flags: in the compiled set, at the server, or among the kept results. */
final class FlagFeed {
    private static final long SAVE_SECONDS = 2;
    private static final long COUNT_SECONDS = 60;
    private static final long STALL_NANOS = 1_000_000_000;

    private final Transport transport;
    private final Options options;
    private final BiFunction<String, JsonNode, Confman.OfrepAnswer> ofrep;
    private final Subscription subscription;
    private final FlagCounts counts;
    private final Saver saver;
    private final KeptResults kept = new KeptResults();
    private final CountDownLatch closed = new CountDownLatch(1);
    private volatile State state = new State(null, false);
    /** The state to which the kept results belong. It is the cache file's until one is used. */
    private State known = state;
    /** For messages. The server names it, even if a project's key has selected it. */
    private volatile String environment;
    /** A request that has waited in vain. No evaluation waits again until it gets an answer. */
    private volatile Runnable stalled;
    private volatile boolean unsaved;
    private boolean saveFailed;
    private volatile FlagStatus status =
            new FlagStatus(FlagStatus.State.MISSING, "no server has answered yet");
    private Consumer<FlagStatus> statusListener;
    /** The connections that have ended since the last flags. */
    private int misses;

    /** Without a set, the server evaluates all flags if it is {@code remote}, and else nobody. */
    private record State(FlagSet set, boolean remote) { }

    FlagFeed(Transport transport, Options options,
            BiFunction<String, JsonNode, Confman.OfrepAnswer> ofrep) {
        this.transport = transport;
        this.options = options;
        this.ofrep = ofrep;
        saver = new Saver(transport.owner());
        counts = new FlagCounts(transport, options);
        subscription = new Subscription(transport, options, null, "flags", "the flags",
                () -> "topic=flags" + options.environmentQuery("&"));
    }

    /** Waits for the first set. Later, {@code listener} gets the names of the changed flags. */
    void start(Consumer<Set<String>> listener, Consumer<FlagStatus> onStatus) {
        statusListener = onStatus;
        environment = transport.owner().environmentName();
        String fallback = load();
        try {
            receive(subscription.firstUnlessOutage(), listener);
        } catch (ConfmanException e) {
            useServerIfDenied(e);
            boolean outage = e.kind() == Kind.UNAVAILABLE;
            String instead = state.remote() ? "asking the server for each evaluation"
                    : outage ? fallback : "using their defaults";
            state = outage ? known : state;
            setStatus(outage && (state.set() != null || state.remote())
                    ? new FlagStatus(FlagStatus.State.STALE, e.getMessage()) : withoutSet(e));
            subscription.markReported(e);
            options.report(new ConfmanException(e.kind(), "cannot load the flags: "
                    + e.getMessage() + "; " + instead));
        }
        subscription.follow(message -> receive(message, listener), this::onFailure);
        Transport.daemon("confman-flag-upkeep", this::keepUp).start();
    }

    /** Reads the cache file, and says what a start without a server would use. */
    private String load() {
        CacheFile cache = cache();
        if (cache == null || !cache.exists()) {
            return "using their defaults";
        }
        try {
            JsonNode file = cache.read();
            if (!file.path("kept").isArray()) {
                throw cache.unusable("is damaged");
            }
            transport.owner().assumeProject(file.path("project").asText());
            saver.claim();
            kept.addAll(file.get("kept"));
            environment = file.path("name").asText(environment);
            known = file.has("flags") ? new State(FlagSet.EMPTY.apply(file, counts::of), false)
                    : new State(null, true);
            return "starting from the cache file " + cache.path();
        } catch (ConfmanException e) {
            return "using their defaults, because " + e.getMessage();
        }
    }

    private CacheFile cache() {
        String file = options.get("cache-file", null);
        return file == null ? null
                : new CacheFile(Path.of(file + ".flags"), transport.owner(), null);
    }

    String environment() {
        return environment;
    }

    private void receive(JsonNode message, Consumer<Set<String>> listener) {
        environment = message.path("environment").asText(environment);
        FlagSet before = known.set() != null ? known.set() : FlagSet.EMPTY;
        FlagSet next = before.apply(message, counts::of);
        Set<String> changed = next.differences(before);
        Set<String> news = state.set() != null ? changed : next.differences(FlagSet.EMPTY);
        synchronized (kept) {
            if (known.set() == null) {
                kept.clear();
            }
            kept.drop(changed);
            known = new State(next, false);
            state = known;
            saver.claim();
            unsaved = true; // Even without a change, a new connection may have another key.
        }
        save();
        if (message.path("full").asBoolean()) {
            saver.flush();
        }
        misses = 0;
        setStatus(FlagStatus.READY);
        if (!news.isEmpty()) {
            listener.accept(news);
        }
    }

    private void onFailure(ConfmanException error) {
        useServerIfDenied(error);
        if (error.status() == 403 && state.remote()) {
            misses = 0;
            setStatus(withoutSet(error));
        } else if (++misses > transport.endpoints().size()
                && status.state() == FlagStatus.State.READY) {
            // The first miss has ended a good connection, and the loss of one member is routine.
            setStatus(new FlagStatus(FlagStatus.State.STALE, error.getMessage()));
        }
    }

    /** The server evaluates flags that are too many to send, but not those that it refuses. */
    private FlagStatus withoutSet(ConfmanException cause) {
        return subscription.isOverLimit() ? FlagStatus.READY
                : new FlagStatus(FlagStatus.State.MISSING, cause.getMessage());
    }

    FlagStatus status() {
        return status;
    }

    private void setStatus(FlagStatus next) {
        boolean differs = next.state() != status.state();
        status = next;
        if (differs) {
            statusListener.accept(next);
        }
    }

    /** Changes to OFREP if the client may not read the compiled flags. */
    private void useServerIfDenied(ConfmanException error) {
        // Another member may still send the flags that are in use.
        if (error.status() == 403 && (!state.remote() || saver.hasOwnerChanged())
                && (state.set() == null || subscription.triedAll())) {
            subscription.forgetDigest();
            synchronized (kept) {
                if (saver.hasOwnerChanged()) {
                    kept.clear();
                }
                known = new State(null, true);
                state = known;
                saver.claim();
                unsaved = true;
            }
        }
    }

    /** Adds the project to a short name. A flag that has exactly the given name comes first. */
    String fullName(String name) {
        String project = transport.owner().project();
        FlagSet set = state.set();
        return project.isEmpty() || name == null
                || (set != null ? set.has(name) : name.contains("."))
                || name.startsWith(project) && name.startsWith(".", project.length())
                ? name : project + "." + name;
    }

    Evaluation evaluate(String flag, Map<String, ?> context) {
        State current = state;
        if (current.set() == null) {
            return current.remote() ? ask(flag, context, current)
                    : Evaluation.error(flag, "PROVIDER_NOT_READY",
                            "no server has sent the flags yet", Source.LOCAL);
        }
        try {
            Evaluation result = current.set().evaluate(flag, context);
            return result != null ? result : Evaluation.error(flag, "FLAG_NOT_FOUND", "the flag "
                    + flag + " does not exist in " + environment() + ", or may not be read",
                    Source.LOCAL);
        } catch (GiveUp | ClassCastException e) { // A sorted map may have keys of another type.
            return ask(flag, context, current);
        }
    }

    private Evaluation ask(String flag, Map<String, ?> context, State current) {
        ObjectNode request = Json.object();
        try {
            request.set("context", Json.MAPPER.valueToTree(Values.sorted(context, 0)));
        } catch (GiveUp | IllegalArgumentException e) {
            return Evaluation.error(flag, "INVALID_CONTEXT", "the context has a value without a "
                    + "JSON form; use strings, numbers, booleans, lists and maps", Source.LOCAL);
        }
        KeptResults.Key key =
                new KeptResults.Key(flag, Hashes.sha256(request.get("context").toString()));
        String problem = "no server answers";
        long startNanos = System.nanoTime();
        try {
            if (stalled == null && subscription.mayReachServer()) {
                return keep(key, ofrep.apply(flag, request), current);
            }
        } catch (ConfmanException e) {
            problem = e.getMessage();
            if (e.kind() == Kind.UNAVAILABLE && System.nanoTime() - startNanos
                    >= Math.min(STALL_NANOS, transport.timeout().toNanos())) {
                stalled = () -> ofrep.apply(flag, request);
            }
        }
        JsonNode last = kept.get(key);
        if (last == null) {
            return Evaluation.error(flag, "GENERAL",
                    "the flag " + flag + " needs the server: " + problem, Source.LOCAL);
        }
        counts.of(flag).increment();
        return Evaluation.of(flag, last, Source.CACHE);
    }

    private Evaluation keep(KeptResults.Key key, Confman.OfrepAnswer answer, State asked) {
        if (!(answer.body() instanceof ObjectNode body) || Transport.isDenial(answer.status())
                || answer.status() != 200 && !body.has("errorCode")) {
            String problem = "the server answered " + answer.status() + ": " + answer.body()
                    .path("detail").asText(answer.body().path("errorDetails").asText());
            if (answer.status() != 403) {
                throw new ConfmanException(Kind.INVALID, problem);
            }
            if (kept.drop(Set.of(key.flag()))) {
                unsaved = true;
            }
            return Evaluation.error(key.flag(), "GENERAL", problem, Source.SERVER);
        }
        Evaluation result = Evaluation.of(key.flag(), body, Source.SERVER);
        // The details of an error are not kept, because they may quote the context.
        body.retain("value", "variant", "reason", "metadata", "errorCode");
        synchronized (kept) {
            // A change that arrived during the request may have outdated the result.
            if (state == asked && kept.put(key, body)) {
                unsaved = true;
            }
        }
        return result;
    }

    private void keepUp() {
        try {
            for (long seconds = SAVE_SECONDS; !closed.await(SAVE_SECONDS, TimeUnit.SECONDS);
                    seconds += SAVE_SECONDS) {
                save();
                repeatStalled();
                if (seconds % COUNT_SECONDS == 0) {
                    counts.send();
                }
            }
        } catch (InterruptedException e) {
            Thread.currentThread().interrupt();
        }
    }

    private void repeatStalled() {
        Runnable request = stalled;
        try {
            if (request != null) {
                request.run();
                stalled = null;
            }
        } catch (ConfmanException ignored) {
            // It is repeated again.
        }
    }

    private void save() {
        CacheFile cache = unsaved ? cache() : null;
        if (cache != null) {
            FlagSet set = state.set();
            saver.submit(set != null ? set.roughSize() : 0, () -> write(cache));
        }
    }

    private void write(CacheFile cache) {
        ObjectNode content;
        synchronized (kept) {
            unsaved = false;
            content = known.set() != null ? known.set().toJson() : Json.object();
            content.put("name", environment).set("kept", kept.toJson());
        }
        try {
            cache.replace(content);
            saveFailed = false;
        } catch (ConfmanException e) {
            unsaved = true;
            if (!saveFailed) {
                saveFailed = true;
                options.report(e);
            }
        }
    }

    /** Ends the updates. The last set can still be evaluated. */
    void close() {
        closed.countDown();
        subscription.close();
        save();
        saver.close();
        counts.send();
    }
}
