package io.confman;

import io.confman.ConfmanException.Kind;
import java.util.Collections;
import java.util.List;
import java.util.Map;
import java.util.Set;
import java.util.concurrent.ConcurrentHashMap;
import java.util.concurrent.CopyOnWriteArrayList;
import java.util.function.BiConsumer;
import java.util.function.Consumer;

/**
 * The flags of the client's environment. They are evaluated in this process and follow changes.
 * An evaluation does not throw: if it fails, it gives the caller's default. A name may leave out
 * the client's project; results and listeners have the full name.
 *
 * <p>A context has the user's ID as {@code targetingKey}. Its values are strings, numbers,
 * booleans, collections and maps. An enum, a UUID, a date or a time counts as a string.
 */
public final class Flags {
    private static final int WARNINGS_MAX = 1000;

    private final Confman client;
    private final FlagFeed feed;
    private final Options options;
    private final Set<ConfigFeed> configFeeds;
    private final List<BiConsumer<Evaluation, Map<String, ?>>> hooks = new CopyOnWriteArrayList<>();
    private final List<Consumer<Set<String>>> listeners = new CopyOnWriteArrayList<>();
    private final List<Consumer<FlagStatus>> statusListeners = new CopyOnWriteArrayList<>();
    private final Set<Object> warned = ConcurrentHashMap.newKeySet();

    Flags(Confman client, FlagFeed feed, Options options, Set<ConfigFeed> configFeeds) {
        this.client = client;
        this.feed = feed;
        this.options = options;
        this.configFeeds = configFeeds;
    }

    /** Returns the value of a boolean flag, or false. */
    public boolean enabled(String name, Map<String, ?> context) {
        return enabled(name, context, false);
    }

    public boolean enabled(String name, Map<String, ?> context, boolean fallback) {
        return evaluate(name, Boolean.class, context).value() instanceof Boolean on ? on : fallback;
    }

    /**
     * Returns the value of a flag in the type of the default: a Boolean, String, Integer, Long,
     * Double, List or Map, or an enum or a record to convert the value to.
     */
    @SuppressWarnings("unchecked") // the value has the type of the default
    public <T> T value(String name, T fallback, Map<String, ?> context) {
        Object value = evaluate(name, typeOf(fallback), context).value();
        return value == null ? fallback : (T) value;
    }

    private static Class<?> typeOf(Object fallback) {
        if (fallback instanceof Map || fallback instanceof List) {
            return fallback instanceof Map ? Map.class : List.class;
        }
        if (fallback instanceof Enum<?> constant) {
            return constant.getDeclaringClass();
        }
        return fallback == null ? Object.class : fallback.getClass();
    }

    /** Returns the whole result, with its reason or error. */
    public Evaluation evaluate(String name, Map<String, ?> context) {
        return evaluate(name, Object.class, context);
    }

    /** Also converts the value to a type, or gives the error {@code TYPE_MISMATCH}. */
    public Evaluation evaluate(String flag, Class<?> type, Map<String, ?> context) {
        String name = feed.fullName(flag);
        Map<String, ?> given = context != null ? context : Map.of();
        Evaluation result = feed.evaluate(name, given);
        if (result.value() != null && !type.isInstance(result.value())) {
            result = convert(result, type);
        } else if ("FLAG_NOT_FOUND".equals(result.errorCode()) && isFirstWarning(name)) {
            options.report(new ConfmanException(Kind.INVALID, "the flag " + name
                    + " does not exist in " + feed.environment() + ", or may not be read"));
        }
        if (!hooks.isEmpty()) {
            callHooks(result, given);
        }
        return result;
    }

    private static Evaluation convert(Evaluation result, Class<?> type) {
        Object value = convert(result.value(), type);
        return value == null
                ? Evaluation.error(result.flag(), "TYPE_MISMATCH", "the value of the flag "
                        + result.flag() + " is no " + type.getSimpleName(), result.source())
                : new Evaluation(result.flag(), value, result.variant(), result.reason(),
                        result.metadata(), null, null, result.source());
    }

    /** Returns null if the value has another type. A text is never read as a number. */
    private static Object convert(Object value, Class<?> type) {
        if (value instanceof Number number && type == Double.class) {
            return number.doubleValue();
        }
        Object exact = value instanceof Double number && Values.isInteger(number)
                ? (Object) number.longValue() : value;
        boolean fits = value instanceof Number ? Number.class.isAssignableFrom(type)
                : value instanceof String ? type.isEnum() : !(value instanceof Boolean);
        try {
            return fits ? Json.MAPPER.convertValue(exact, type) : null;
        } catch (IllegalArgumentException e) {
            return null;
        }
    }

    private void callHooks(Evaluation result, Map<String, ?> context) {
        for (BiConsumer<Evaluation, Map<String, ?>> hook : hooks) {
            try {
                hook.accept(result, context);
            } catch (Exception | Error e) {
                if (isFirstWarning(List.of(hook, e.getClass()))) {
                    report("an evaluation hook", e);
                }
            }
        }
    }

    /** Evaluations are frequent, so each problem is reported once. */
    private boolean isFirstWarning(Object problem) {
        return problem != null && !warned.contains(problem)
                && (warned.size() < WARNINGS_MAX || !(problem instanceof String))
                && warned.add(problem);
    }

    /** Counts a user's outcome for rollouts. See {@link Confman#track(String, Map, double)}. */
    public void track(String metric, Map<String, ?> context, double value) {
        client.track(metric, context != null ? context : Map.of(), value);
    }

    /** Calls a hook with each result and its context, on the thread that evaluates. */
    public Flags onEvaluation(BiConsumer<Evaluation, Map<String, ?>> hook) {
        hooks.add(hook);
        return this;
    }

    /** Calls a listener after each change, with the flags that were added, changed or deleted. */
    public Flags onChange(Consumer<Set<String>> listener) {
        listeners.add(listener);
        return this;
    }

    /** Stops calling a listener of {@link #onChange}. */
    public void removeListener(Consumer<Set<String>> listener) {
        listeners.remove(listener);
    }

    /** Returns whether the flags are current, for example for a readiness check. */
    public FlagStatus status() {
        return feed.status();
    }

    /** Calls a listener when the state of {@link #status} has changed. */
    public Flags onStatus(Consumer<FlagStatus> listener) {
        statusListeners.add(listener);
        return this;
    }

    /** Stops calling a listener of {@link #onStatus}. */
    public void removeStatusListener(Consumer<FlagStatus> listener) {
        statusListeners.remove(listener);
    }

    void changed(Set<String> names) {
        tell(listeners, Collections.unmodifiableSet(names));
    }

    void statusChanged(FlagStatus status) {
        tell(statusListeners, status);
    }

    private <T> void tell(List<Consumer<T>> all, T news) {
        for (Consumer<T> listener : all) {
            try {
                listener.accept(news);
            } catch (Exception | Error e) {
                report("a listener", e);
            }
        }
    }

    private void report(String what, Throwable error) {
        options.report(new ConfmanException(Kind.REFUSED, what + " of the flags failed: "
                + View.redact(error.toString(), ConfigFeed.viewsOf(configFeeds))));
    }
}
