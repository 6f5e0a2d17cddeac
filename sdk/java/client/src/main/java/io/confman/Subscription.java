package io.confman;

import com.fasterxml.jackson.databind.JsonNode;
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
 * {@link #first}, then its own. Any thread may close it.
 */
final class Subscription {
    private static final long LEAVE_POLL_MS = 50;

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
    private int failures;

    private static final class Connection {
        private String endpoint;
        private EventStream events;
        private volatile String postPath;
        private long openedNanos;
        private long silenceMs;
        private long reconnectMs;
        private boolean delivered;
        private boolean leaderless;
        private boolean knowsRestart;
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
                    throw e;
                }
            }
        }
    }

    /** Passes all further messages to the handler, on a new thread. */
    void follow(Consumer<JsonNode> handler) {
        Transport.daemon("confman-" + wanted, () -> {
            while (!isClosed()) {
                Thread.interrupted(); // only close ends this thread; a listener may set the flag
                try {
                    handler.accept(next());
                } catch (ConfmanException e) {
                    reportOnce(e);
                } catch (RuntimeException | Error e) {
                    drop(0);
                    reportOnce(new ConfmanException(Kind.UNAVAILABLE,
                            "a message could not be handled: " + e.getClass().getName()));
                }
            }
        }).start();
    }

    /** The loss of one member is routine, and a lasting failure is not repeated. */
    private void reportOnce(ConfmanException error) {
        boolean outage = error.kind() == Kind.UNAVAILABLE;
        String what = outage ? "outage" : error.getMessage().replaceAll("https?://\\S+", "");
        boolean routine = outage && failures <= transport.endpoints().size();
        if (!isClosed() && !routine && reported.add(what)) {
            options.report(new ConfmanException(error.kind(),
                    "cannot follow " + subject + ": " + error.getMessage()));
        }
    }

    /** A client has recovered only when its acknowledgement arrives too. */
    private void recovered() {
        failures = 0;
        reported.clear();
    }

    private boolean triedAll() {
        return failures >= transport.endpoints().size();
    }

    /** Connects if necessary. After an exception, the next call waits and tries the next member. */
    private JsonNode next() {
        Connection current = connection != null ? connection : connect();
        try {
            while (true) {
                long ageMs = (System.nanoTime() - current.openedNanos) / 1_000_000;
                JsonNode message = current.events.next(current.delivered ? current.silenceMs
                        : transport.timeout().toMillis() - ageMs);
                if (message != null && isWanted(current, message) && !isClosed()) {
                    current.delivered = true;
                    if (identity == null) {
                        recovered();
                    } else { // so that flags also leave a member that is cut off
                        transport.prefer(current.endpoint);
                    }
                    return message;
                }
            }
        } catch (ConfmanException e) {
            drop(current.delivered ? current.reconnectMs : 0);
            throw e;
        }
    }

    private Connection connect() {
        long retryAfterMs = 0;
        try {
            pause(delayMs);
            Transport.Response response =
                    transport.get(endpoint, "/v1/subscribe?" + query.get(), identity);
            if (response.status() != 200) {
                Transport.Reply reply = transport.read(endpoint, response);
                retryAfterMs = reply.retryAfterMs();
                boolean old = reply.status() == 400
                        && reply.body().path("detail").asText().startsWith("unknown query");
                throw old ? tooOld() : reply.error();
            }
            Connection opened = new Connection();
            opened.endpoint = endpoint;
            opened.events = new EventStream(endpoint, response.body());
            opened.openedNanos = System.nanoTime();
            connection = opened;
            if (isClosed()) {
                opened.events.close();
            }
            return opened;
        } catch (ConfmanException e) {
            drop(retryAfterMs);
            throw e;
        }
    }

    private boolean isWanted(Connection current, JsonNode message) {
        String type = message.path("type").asText();
        String detail = message.path("detail").asText();
        switch (type) {
            case "welcome" -> {
                if (identity != null && !message.path("resolve").asBoolean()) {
                    throw tooOld();
                }
                current.postPath =
                        "/v1/subscribe/" + Identity.encode(message.path("stream").asText());
                current.knowsRestart = message.path("restart").asBoolean();
                current.silenceMs = 2 * message.path("ping_ms").asLong(30_000);
                current.reconnectMs = message.path("reconnect_ms").asLong();
            }
            case "goodbye" -> {
                current.reconnectMs = message.path("reconnect_ms").asLong();
                throw new ConfmanException(Kind.UNAVAILABLE, endpoint + " is shutting down");
            }
            // A password that has changed is read again at the next connection.
            case "denied" -> throw new ConfmanException(
                    current.delivered && transport.hasUser() ? Kind.UNAVAILABLE : Kind.DENIED,
                    endpoint + " denied the subscription to this token or login: " + detail);
            case "error" -> {
                ConfmanException error =
                        new ConfmanException(Kind.UNAVAILABLE, endpoint + " reports: " + detail);
                if (reported.add(detail)) {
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

    /** Another member may be newer, as during a rolling upgrade. */
    private ConfmanException tooOld() {
        return new ConfmanException(Kind.UNAVAILABLE, "the server is too old: " + endpoint
                + " has no resolved subscriptions; upgrade it");
    }

    /** Closes the connection, and chooses the next member and a backoff with full jitter. */
    private void drop(long atLeastMs) {
        Connection lost = connection;
        connection = null;
        if (lost != null) {
            lost.events.close();
        }
        if (lost == null || !lost.leaderless) { // it may be the only member that answers
            transport.avoid(endpoint);
        }
        List<String> all = transport.endpoints();
        endpoint = all.get((all.indexOf(endpoint) + 1) % all.size());
        delayMs = Math.max(atLeastMs, Transport.backoffMs(failures++));
    }

    /** Posts to the current stream. If that fails, the next connection repeats the state. */
    void send(JsonNode message) {
        Connection current = connection;
        try {
            if (current != null && !isClosed()) {
                // An older server gets no acknowledgement, so that its rollouts wait too.
                if (current.knowsRestart || !message.has("restart")) {
                    post(current, message).orThrow();
                }
                recovered();
            }
        } catch (ConfmanException e) {
            drop(Transport.BACKOFF_MIN_MS);
            reportOnce(e);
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
