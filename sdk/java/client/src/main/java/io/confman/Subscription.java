package io.confman;

import com.fasterxml.jackson.databind.JsonNode;
import com.fasterxml.jackson.databind.node.ObjectNode;
import io.confman.ConfmanException.Kind;
import java.util.HashSet;
import java.util.List;
import java.util.Set;
import java.util.concurrent.CountDownLatch;
import java.util.concurrent.TimeUnit;
import java.util.function.Consumer;
import java.util.function.Supplier;

/**
 * A subscription that moves from member to member. One thread at a time reads it: the caller of
 * {@link #first}, then its own. Any thread may close it. If the token is renewed, another thread
 * replaces the connection.
 */
final class Subscription {
    private static final long LEAVE_POLL_MS = 50;
    private static final long TOKEN_POLL_MS = 250;

    private final Transport transport;
    private final Options options;
    private final Identity identity;
    private final String wanted;
    private final String subject;
    private final Supplier<String> query;
    private final CountDownLatch closed = new CountDownLatch(1);
    private final Set<String> reported = new HashSet<>();
    private volatile Connection connection;
    private String endpoint;
    private long delayMs;
    private long retryAfterMs;
    private int failures;
    /** The attempts to connect in a row that no server has answered. */
    private volatile int unanswered;
    private volatile boolean live;
    private volatile long lostNanos = System.nanoTime();
    private boolean resumed;
    private volatile boolean overLimit;
    private volatile boolean sealed;
    /** The server's name for all that was delivered; null if there is none. */
    private volatile String digest;

    private static final class Connection {
        private String endpoint;
        private EventStream events;
        private volatile String postPath;
        private long openedNanos;
        private long silenceMs;
        private long reconnectMs;
        private boolean delivered;
        private boolean leaderless;
        private String token;
        private String digest;
        /** Whether it has replaced a working connection, to use another token. */
        private boolean resumes;
        /** The parts so far of a message that has {@code more}. */
        private ObjectNode parts;
    }

    /** Delivers the messages of type {@code wanted}. Without an identity it is not a client. */
    Subscription(Transport transport, Options options, Identity identity, String wanted,
            String subject, Supplier<String> query) {
        this.transport = transport;
        this.options = options;
        this.identity = identity;
        this.wanted = wanted;
        this.subject = subject;
        this.query = query;
        endpoint = transport.endpoints().get(0);
    }

    /** Tries every member once, and goes on until the timeout. */
    JsonNode first() {
        long deadline = System.nanoTime() + transport.timeout().toNanos();
        while (true) {
            try {
                return next();
            } catch (ConfmanException e) {
                boolean late = System.nanoTime() + delayMs * 1_000_000 - deadline > 0;
                if (e.kind() != Kind.UNAVAILABLE || isClosed() || triedAll() && late
                        || Thread.currentThread().isInterrupted()) {
                    if (e.kind() == Kind.UNAVAILABLE && late && !sealed && !isClosed()) {
                        transport.unserved().add(this);
                    }
                    throw e;
                }
            }
        }
    }

    /** Like {@link #first}, but a start during an outage waits for the timeout only once. */
    JsonNode firstUnlessOutage() {
        if (!transport.unserved().isEmpty()) {
            boolean areConfigs = transport.unserved().stream().anyMatch(s -> s.identity != null);
            throw new ConfmanException(Kind.UNAVAILABLE,
                    areConfigs ? "the configs have found no server" : "no server is available");
        }
        return first();
    }

    /** Passes all further messages to the handler, on a new thread. */
    void follow(Consumer<JsonNode> handler) {
        follow(handler, error -> { });
    }

    /** {@code onFailure} sees each failure before it is reported. */
    void follow(Consumer<JsonNode> handler, Consumer<ConfmanException> onFailure) {
        if (transport.tokens() != null) {
            Transport.daemon("confman-token", this::followToken).start();
        }
        Transport.daemon("confman-" + wanted, () -> {
            while (!isClosed()) {
                Thread.interrupted(); // only close ends this thread; a listener may set the flag
                try {
                    handler.accept(next());
                } catch (ConfmanException e) {
                    if (!isClosed()) {
                        onFailure.accept(e);
                        reportOnce(e);
                    }
                } catch (RuntimeException | Error e) {
                    forgetDigest();
                    drop(0, true);
                    reportOnce(new ConfmanException(Kind.UNAVAILABLE,
                            "a message could not be handled: " + e.getClass().getName()));
                }
            }
        }).start();
    }

    /** The server ends a stream when its token expires, so the stream must move before that. */
    private void followToken() {
        int failed = 0;
        while (!isClosed()) {
            try {
                pause(TOKEN_POLL_MS + (failed == 0 ? 0 : Transport.backoffMs(failed)));
                Connection current = connection;
                if (current != null && !transport.tokens().current().equals(current.token)) {
                    replace(current);
                }
                failed = 0;
            } catch (ConfmanException e) {
                Thread.interrupted();
                failed++; // If the old connection ends first, its reader reports the cause.
            }
        }
    }

    /** The old connection stays open until the new one works, so the client is never gone. */
    private synchronized void replace(Connection old) {
        if (connection != old || isClosed() || !live) {
            return;
        }
        Connection next = open(old.endpoint);
        try {
            while (next.postPath == null) {
                read(next);
            }
        } catch (ConfmanException e) {
            next.events.close();
            throw e;
        }
        next.resumes = true;
        connection = next;
        old.events.close();
    }

    /** Makes the next connection deliver everything. */
    void forgetDigest() {
        digest = null;
    }

    /** Returns whether the last message was the first after a change of the token. */
    boolean isResumed() {
        return resumed;
    }

    /** Returns the member that sends the messages, or null while there is none. */
    String liveEndpoint() {
        Connection current = connection;
        return live && current != null ? current.endpoint : null;
    }

    /** Returns whether it has been without a server for longer than the timeout. */
    boolean isLost() {
        return !live && System.nanoTime() - lostNanos > transport.timeout().toNanos();
    }

    /** Returns false if the last attempt at each member got no answer. */
    boolean mayReachServer() {
        return unanswered < transport.endpoints().size();
    }

    /** The loss of one member is routine, and a lasting failure is not repeated. */
    private void reportOnce(ConfmanException error) {
        boolean outage = error.kind() == Kind.UNAVAILABLE;
        boolean routine = outage && failures <= transport.endpoints().size();
        if (!isClosed() && !routine && markReported(error)) {
            options.report(new ConfmanException(error.kind(),
                    "cannot follow " + subject + ": " + error.getMessage()));
        }
    }

    /** Returns false if this failure has already been reported. */
    boolean markReported(ConfmanException error) {
        return reported.add(error.kind() == Kind.UNAVAILABLE ? "outage"
                : error.getMessage().replaceAll("https?://\\S+", ""));
    }

    /** A client has recovered only when its acknowledgement arrives too. */
    private void recovered() {
        failures = 0;
        reported.clear();
    }

    /** Returns whether the last connection was denied only because of the number of flags. */
    boolean isOverLimit() {
        return overLimit;
    }

    /** Returns whether a member has answered that its secrets are sealed. */
    boolean wasSealed() {
        return sealed;
    }

    boolean triedAll() {
        return failures >= transport.endpoints().size();
    }

    /** Connects if necessary. After an exception, the next call waits and tries the next member. */
    private JsonNode next() {
        while (true) {
            Connection current = connection != null ? connection : connect();
            try {
                JsonNode message = read(current);
                if (message != null && !isClosed()) {
                    checkDigest(current, message);
                    resumed = current.resumes && !current.delivered;
                    current.delivered = true;
                    live = true;
                    transport.unserved().clear();
                    if (identity == null) {
                        recovered();
                    } else { // so that requests also leave a member that is cut off
                        transport.prefer(current.endpoint);
                    }
                    return message;
                }
            } catch (ConfmanException e) {
                if (dropIfCurrent(current, current.delivered ? current.reconnectMs : 0, e)) {
                    throw e;
                }
            }
        }
    }

    /** The replaced connection may have delivered a change after this one has sent its digest. */
    private void checkDigest(Connection current, JsonNode message) {
        if (!current.delivered && current.digest != null && !current.digest.equals(digest)
                && !message.path("full").asBoolean()) {
            throw new ConfmanException(Kind.UNAVAILABLE, "a change has crossed the new connection");
        }
        digest = message.path("digest").textValue();
    }

    /** Reads one event. Returns null unless it completes a wanted message. */
    private JsonNode read(Connection current) {
        long ageMs = (System.nanoTime() - current.openedNanos) / 1_000_000;
        JsonNode message = current.events.next(current.delivered || current.resumes
                || current.parts != null ? current.silenceMs
                        : transport.timeout().toMillis() - ageMs);
        if (message == null || !isWanted(current, message)) {
            return null;
        }
        ObjectNode whole = current.parts != null ? current.parts : (ObjectNode) message;
        if (whole != message) {
            whole.set("digest", message.get("digest"));
            message.path("flags").forEach(whole.withArrayProperty("flags")::add);
            message.path("shared").properties().forEach(rule ->
                    whole.withObjectProperty("shared").set(rule.getKey(), rule.getValue()));
        }
        current.parts = message.path("more").asBoolean() ? whole : null;
        return current.parts == null ? whole : null;
    }

    private Connection connect() {
        try {
            pause(delayMs);
            Connection opened = open(endpoint);
            unanswered = 0;
            connection = opened;
            if (isClosed()) {
                opened.events.close();
            }
            return opened;
        } catch (ConfmanException e) {
            unanswered = e.kind() == Kind.UNAVAILABLE && e.status() != 429 ? unanswered + 1 : 0;
            if (e.kind() != Kind.UNAVAILABLE) {
                transport.unserved().clear();
            }
            drop(retryAfterMs, e.kind() == Kind.UNAVAILABLE);
            throw e;
        }
    }

    private Connection open(String member) {
        retryAfterMs = 0;
        overLimit = false;
        String sent = digest;
        Transport.Response response = transport.get(member, "/v1/subscribe?" + query.get()
                + (sent == null ? "" : "&digest=" + Identity.encode(sent)), identity);
        if (response.status() != 200) {
            Transport.Reply reply = transport.read(member, response);
            retryAfterMs = reply.retryAfterMs();
            sealed |= reply.body().path("code").asText().equals("sealed");
            boolean old = reply.body().path("detail").asText()
                    .matches("(unknown query parameter|topic must be).*");
            throw old ? tooOld() : reply.error();
        }
        Connection opened = new Connection();
        opened.endpoint = member;
        opened.digest = sent;
        opened.token = response.token();
        opened.events = new EventStream(member, response.body());
        opened.openedNanos = System.nanoTime();
        return opened;
    }

    private boolean isWanted(Connection current, JsonNode message) {
        String type = message.path("type").asText();
        String detail = message.path("detail").asText();
        sealed |= message.path("code").asText().equals("sealed");
        switch (type) {
            case "welcome" -> {
                if (!message.path("digest").asBoolean()) {
                    throw tooOld();
                }
                transport.owner().learnProject(message.path("project").asText());
                current.postPath =
                        "/v1/subscribe/" + Identity.encode(message.path("stream").asText());
                current.silenceMs = 2 * message.path("ping_ms").asLong(30_000);
                current.reconnectMs = message.path("reconnect_ms").asLong();
            }
            case "goodbye" -> {
                current.reconnectMs = message.path("reconnect_ms").asLong();
                throw new ConfmanException(Kind.UNAVAILABLE, endpoint + " is shutting down");
            }
            case "denied" -> {
                overLimit = message.path("code").asText().equals("answer_too_large");
                throw denial(current, detail);
            }
            case "error" -> {
                if (message.path("code").asText().equals("unknown_environment")) {
                    throw new ConfmanException(Kind.INVALID,
                            endpoint + " refused the subscription: " + detail, 400);
                }
                ConfmanException error =
                        new ConfmanException(Kind.UNAVAILABLE, endpoint + " reports: " + detail);
                // The server tells a replaced connection that another one has its name.
                if (isCurrent(current) && reported.add(detail)) {
                    options.report(error);
                }
                if (message.has("id")) { // otherwise the subscription goes on
                    current.leaderless = message.path("code").asText().equals("no_leader");
                    throw error;
                }
            }
            default -> { }
        }
        return type.equals(wanted);
    }

    /**
     * The next connection reads a changed password or token. For flags, it also tells an expired
     * token from a missing permission.
     */
    private ConfmanException denial(Connection current, String detail) {
        String text = endpoint + " denied the subscription to this token or login: " + detail;
        return current.delivered && (transport.hasUser() || transport.tokens() != null || isFlags())
                ? new ConfmanException(Kind.UNAVAILABLE, text)
                : new ConfmanException(Kind.DENIED, text, 403);
    }

    private boolean isFlags() {
        return wanted.equals("flags");
    }

    private ConfmanException tooOld() {
        return new ConfmanException(Kind.UNAVAILABLE,
                endpoint + " is older than release 0.5; upgrade it");
    }

    /**
     * Closes the connection, and chooses the next member and a backoff with full jitter. Requests
     * stay at a member that has only refused the subscription, because the next one may hang.
     */
    private synchronized void drop(long atLeastMs, boolean outage) {
        Connection lost = connection;
        connection = null;
        if (live) {
            lostNanos = System.nanoTime();
            live = false;
        }
        if (lost != null) {
            lost.events.close();
        }
        if (outage && (lost == null || !lost.leaderless)) { // it may be the only one that answers
            transport.avoid(endpoint);
        }
        List<String> all = transport.endpoints();
        endpoint = all.get((all.indexOf(endpoint) + 1) % all.size());
        delayMs = Math.max(atLeastMs, Transport.backoffMs(failures++));
    }

    /** Waits for a replacement that is under way. */
    private synchronized boolean isCurrent(Connection candidate) {
        return connection == candidate;
    }

    /** Returns false if the connection has ended only because it was replaced. */
    private synchronized boolean dropIfCurrent(Connection failed, long atLeastMs,
            ConfmanException cause) {
        if (!isCurrent(failed)) {
            return false;
        }
        drop(atLeastMs, cause.kind() == Kind.UNAVAILABLE);
        return true;
    }

    /** Posts to the current stream. If that fails, the next connection repeats the state. */
    void send(JsonNode message) {
        Connection current = connection;
        try {
            if (current != null && !isClosed()) {
                post(current, message).orThrow();
                recovered();
            }
        } catch (ConfmanException e) {
            if (dropIfCurrent(current, Transport.BACKOFF_MIN_MS, e)) {
                reportOnce(e);
            }
        }
    }

    private Transport.Reply post(Connection current, JsonNode message) {
        return transport.post(current.endpoint, current.postPath, message, identity,
                transport.timeout());
    }

    private void pause(long millis) {
        try {
            if (closed.await(millis, TimeUnit.MILLISECONDS)) {
                throw new ConfmanException(Kind.UNAVAILABLE, "the client is closed");
            }
        } catch (InterruptedException e) {
            Thread.currentThread().interrupt();
            throw new ConfmanException(Kind.UNAVAILABLE, "the thread was interrupted");
        }
    }

    boolean isClosed() {
        return closed.getCount() == 0;
    }

    synchronized void close() {
        if (isClosed()) {
            return;
        }
        closed.countDown();
        transport.unserved().remove(this);
        Connection current = connection;
        if (current != null) {
            if (identity != null && current.postPath != null) {
                leave(current);
            }
            current.events.close();
        }
        if (identity != null) {
            identity.release();
        }
    }

    /** Announces an orderly shutdown, so that a rollout does not count this client as lost. */
    private void leave(Connection current) {
        long deadline = System.nanoTime() + transport.timeout().toNanos();
        try {
            while (post(current, Json.object().put("type", "leave")).status() == 202
                    && System.nanoTime() - deadline < 0) {
                Thread.sleep(LEAVE_POLL_MS);
            }
        } catch (ConfmanException e) {
            options.report(e);
        } catch (InterruptedException e) {
            Thread.currentThread().interrupt();
        }
    }
}
