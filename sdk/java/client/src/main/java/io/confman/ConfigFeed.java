package io.confman;

import com.fasterxml.jackson.databind.JsonNode;
import com.fasterxml.jackson.databind.node.ObjectNode;
import io.confman.ConfmanException.Kind;
import java.util.ArrayList;
import java.util.List;
import java.util.Objects;
import java.util.Set;
import java.util.function.Consumer;
import java.util.function.Supplier;
import java.util.stream.Stream;

/**
 * The views of one prefix, with acknowledgements and the cache file. {@link LiveConfig} is built on
 * it, and so is a framework that binds configs by itself. Call {@link #open}, then {@link #refuse}
 * while the view cannot be used, then {@link #start}.
 */
public final class ConfigFeed implements AutoCloseable {
    private static final int ACK_ERROR_MAX = 500; // characters; a message has up to 4,096 bytes
    private static final int CAUSES_MAX = 32; // causes may form a cycle

    private final Owner owner;
    private final Options options;
    /** As the application has given it. */
    private final String prefix;
    private final boolean strict;
    private final ConfigCache cache;
    private final Saver saver;
    /** The view that the saver got last; null before the first. */
    private View saved;
    private final Subscription subscription;
    /** The open feeds of the client. An error of one may quote a secret of another. */
    private final Set<ConfigFeed> feeds;
    /** The server's last state. Its changes apply to this, even if the application refused it. */
    private volatile View received;
    /** The view that the application runs, or is starting with. */
    private volatile View running;
    /** The last view that was applied in full, if {@code running} was not; otherwise null. */
    private volatile View complete;
    /** Why the start does not use the server's view; null if it does. */
    private ConfmanException startError;
    private volatile boolean fromCache;
    private String cacheNote = "";
    /** What the server was told about {@code received}; null before the first view. */
    private volatile Verdict verdict;

    /** The field of an acknowledgement and its text. Both are null for an accepted view. */
    private record Verdict(String field, String text) { }

    /**
     * The state of a feed, for a health check.
     *
     * @param endpoint the member that sends the changes, or null while there is none
     * @param revision the revision that the application runs
     * @param rejected why the newest change was refused, or null
     * @param needsRestart what only a restart can apply, or null
     * @param readable false while strict reads fail
     */
    public record Status(String endpoint, long revision, boolean fromCache, String rejected,
            String needsRestart, boolean readable) { }

    ConfigFeed(Transport transport, Options options, Identity identity, View empty,
            ConfigCache cache, Set<ConfigFeed> feeds) {
        owner = transport.owner();
        this.options = options;
        prefix = empty.prefix();
        strict = options.isTrue("strict-reads");
        this.cache = cache;
        saver = new Saver(owner);
        this.feeds = feeds;
        received = empty;
        running = empty;
        // Without the option, the server fills in the project of the credential.
        String subscribed = Owner.prefixIn(options.get("project", ""), prefix);
        subscription = new Subscription(transport, options, identity.reserve(), "view", subject(),
                () -> "prefix=" + Identity.encode(subscribed) + options.environmentQuery("&")
                        + "&resolve=true&runs=" + runs());
    }

    private long runs() {
        View view = complete != null ? complete : running;
        return view.omittedSecrets().isEmpty() ? view.revision() : 0;
    }

    private String subject() {
        String resolved = Owner.prefixIn(owner.project(), prefix);
        return (resolved.isEmpty() ? "the configs" : "the prefix \"" + resolved + "\"")
                + " in " + owner.environmentName();
    }

    public Status status() {
        Verdict last = verdict != null ? verdict : new Verdict(null, null);
        return new Status(subscription.liveEndpoint(), running.revision(), fromCache,
                "error".equals(last.field()) ? last.text() : null,
                "restart".equals(last.field()) ? last.text() : null,
                !strict || !subscription.isLost());
    }

    /** With strict reads, throws if no server has answered for longer than the timeout. */
    public void checkReadable() {
        if (strict && subscription.isLost()) {
            throw new ConfmanException(Kind.UNAVAILABLE, "no server answers, so " + subject()
                    + " may be stale, and strict reads are on");
        }
    }

    /**
     * Returns the server's view or, if no server answers, that of the cache file. After an error of
     * the kind UNAVAILABLE, the application may still {@link #start} without configs.
     */
    public View open() {
        try {
            receive(subscription.first());
            running = received;
            return running;
        } catch (ConfmanException e) {
            if (e.kind() != Kind.UNAVAILABLE) {
                throw new ConfmanException(e.kind(),
                        "cannot load " + subject() + ": " + e.getMessage());
            }
            return fallBack(e);
        }
    }

    /** Refuses the view that was returned last. Returns that of the cache file, or throws. */
    public View refuse(Throwable cause) {
        ConfmanException error = refusal(cause, List.of());
        if (startError != null) {
            throw new ConfmanException(Kind.REFUSED, startError.getMessage() + "; "
                    + (running.revision() == 0 ? "and without configs: " : "and with the cache "
                            + "file " + cache.path() + ": ") + error.getMessage()
                    + cacheNote);
        }
        acknowledge("error", error);
        running = View.empty(running.prefix());
        return fallBack(error);
    }

    private View fallBack(ConfmanException error) {
        startError = error;
        if (strict || cache == null || !cache.exists()) {
            throw error;
        }
        try {
            ConfigCache.Start start = cache.read(subscription.wasSealed());
            running = start.view();
            cacheNote = start.note();
            fromCache = true;
            return running;
        } catch (ConfmanException e) {
            throw new ConfmanException(Kind.CACHE, error.getMessage() + "; " + e.getMessage());
        }
    }

    /**
     * Accepts the view that was returned last, and passes each change to {@code apply} on another
     * thread. If {@code apply} throws, the change is refused, or with {@link RestartNeeded} it
     * waits for a restart.
     */
    public void start(Consumer<View> apply) {
        start(apply, Set::of);
    }

    /**
     * For a framework that may apply only a part of a change. After each change, {@code stale}
     * returns the names of the settings that need a restart.
     */
    public void start(Consumer<View> apply, Supplier<Set<String>> stale) {
        if (startError == null) {
            writeCache();
            acknowledge(null, null);
        } else {
            options.report(new ConfmanException(startError.kind(), startError.getMessage()
                    + (running.revision() == 0 ? "; starting without configs"
                            : "; starting from the cache file " + cache.path())
                    + cacheNote));
        }
        subscription.follow(message -> handle(message, apply, stale));
    }

    private void receive(JsonNode message) {
        saver.claim();
        received = received.withPrefix(Owner.prefixIn(owner.project(), prefix)).apply(message);
        Set<String> unresolved = received.unresolvedKeys();
        if (cache != null && !unresolved.isEmpty()) {
            saver.flush(); // a later write would bring a withdrawn secret back
            cache.forgetWithdrawn(unresolved, options::report);
        }
        if (message.has("warning")) {
            options.report(new ConfmanException(Kind.INVALID, message.get("warning").asText()));
        }
    }

    private void handle(JsonNode message, Consumer<View> apply, Supplier<Set<String>> stale) {
        if (subscription.isResumed() && verdict != null
                && received.hasSameItems(received.apply(message))) {
            // Only the token has changed, so the application is not asked again.
            boolean runsIt = running == received;
            received = received.apply(message);
            running = runsIt ? received : running;
            if (runsIt) {
                saver.claim();
                writeCache(); // the file names the key
            }
            send(verdict);
            return;
        }
        receive(message);
        List<View> before = views(); // another feed may replace a secret while apply runs
        try {
            if (!received.hasSameValues(running)) {
                runUninterrupted(apply);
            }
        } catch (Exception | Error e) {
            if (needsRestart(e)) {
                askForRestart(received.changedKeys(running));
            } else {
                ConfmanException error = refusal(e, before);
                acknowledge("error", error);
                options.report(error);
            }
            return;
        }
        complete = complete != null ? complete : running;
        running = received;
        fromCache = false;
        writeCache();
        Set<String> names = stale.get();
        if (names.isEmpty()) {
            complete = null;
            acknowledge(null, null);
        } else {
            askForRestart(names);
        }
    }

    /** A framework or reflection may have wrapped the exception. */
    private static boolean needsRestart(Throwable error) {
        return Stream.iterate(error, Objects::nonNull, Throwable::getCause).limit(CAUSES_MAX)
                .anyMatch(RestartNeeded.class::isInstance);
    }

    private void askForRestart(Set<String> names) {
        ConfmanException error = new ConfmanException(Kind.REFUSED,
                "a restart is needed to apply " + String.join(", ", names));
        acknowledge("restart", error);
        options.report(error);
    }

    /** A listener may leave the interrupt flag set, which would fail the acknowledgement. */
    private void runUninterrupted(Consumer<View> apply) {
        try {
            apply.accept(received);
        } finally {
            Thread.interrupted();
        }
    }

    /** The cause is not attached, since it may quote a secret. */
    private ConfmanException refusal(Throwable cause, List<View> earlier) {
        List<View> views = views();
        views.addAll(earlier);
        return new ConfmanException(Kind.REFUSED,
                View.redact(ConfmanException.describe(cause), views));
    }

    /** Returns the views of all open feeds, and those of this one even if it is closed. */
    private List<View> views() {
        List<View> views = viewsOf(feeds);
        views.addAll(List.of(running, received));
        return views;
    }

    static List<View> viewsOf(Set<ConfigFeed> feeds) {
        List<View> views = new ArrayList<>();
        feeds.forEach(feed -> views.addAll(List.of(feed.running, feed.received)));
        return views;
    }

    private void writeCache() {
        if (cache == null) {
            return;
        }
        View view = running;
        saver.submit(view.size(), () -> cache.write(view, options::report));
        if (saved != null && !view.hasSameSecrets(saved)) {
            saver.flush();
        }
        saved = view;
    }

    /** The text of an error goes into the given field. */
    private void acknowledge(String field, ConfmanException error) {
        verdict = new Verdict(field, error == null ? null : error.getMessage());
        send(verdict);
    }

    private void send(Verdict last) {
        ObjectNode ack = Json.object().put("type", "ack").put("revision", received.revision());
        if (last.field() != null) {
            int[] text = last.text().codePoints().limit(ACK_ERROR_MAX)
                    .map(c -> Character.isISOControl(c) ? ' ' : c).toArray();
            ack.put(last.field(), text.length == 0 ? "refused"
                    : new String(text, 0, text.length));
        }
        subscription.send(ack);
    }

    /** Announces an orderly shutdown and ends the subscription. */
    @Override
    public void close() {
        subscription.close();
        saver.close();
        feeds.remove(this);
    }
}
