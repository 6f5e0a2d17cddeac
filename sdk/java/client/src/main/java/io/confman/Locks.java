package io.confman;

import com.fasterxml.jackson.databind.JsonNode;
import io.confman.ConfmanException.Kind;
import java.time.Duration;
import java.util.HashSet;
import java.util.List;
import java.util.Optional;
import java.util.Set;
import java.util.concurrent.ThreadLocalRandom;

/** What the locks and observers of a client share: their requests, and their end with it. */
final class Locks {
    private static final long PAUSE_MS = 100;

    private final Transport transport;
    private final Options options;
    private final Set<ConfigFeed> feeds;
    private final Set<Runnable> closers = new HashSet<>();
    private boolean closed;

    Locks(Transport transport, Options options, Set<ConfigFeed> feeds) {
        this.transport = transport;
        this.options = options;
        this.feeds = feeds;
    }

    /** A series of requests for one lock. It stays at a member until that fails. */
    final class Calls {
        private final List<String> endpoints = transport.endpoints();
        private final String name;
        private int index;
        private int failures;

        Calls(String name) {
            if (name.isEmpty()) {
                throw new ConfmanException(Kind.INVALID, "the name of the lock is empty");
            }
            this.name = name;
        }

        /** Posts an action. Only an error of the kind UNAVAILABLE is worth another attempt. */
        JsonNode post(String action, JsonNode body, Duration limit) {
            return send(":" + action, "", body, limit);
        }

        /** Reads the holder. With a token, waits for a while until the holder has another. */
        Optional<Leader> holder(Long token, Duration wait) {
            JsonNode holder = send("", token == null ? ""
                    : "&token=" + token + "&wait_ms=" + wait.toMillis(), null,
                    transport.timeout().plus(token == null ? Duration.ZERO : wait)).path("holder");
            return !holder.isObject() ? Optional.empty() : Optional.of(
                    new Leader(holder.path("value").asText(), holder.path("token").asLong()));
        }

        private JsonNode send(String suffix, String parameters, JsonNode body, Duration limit) {
            String query = options.environmentQuery("&") + parameters
                    + (options.has("project") ? "&project=" + options.get("project", "") : "");
            String path = "/v1/locks/" + Identity.encode(name) + suffix
                    + query.replaceFirst("&", "?");
            String endpoint = endpoints.get(index);
            try {
                Transport.Reply reply = transport.post(endpoint, path, body, null, limit);
                if (reply.status() == 501 || reply.body().path("code").asText().equals("level")) {
                    throw new ConfmanException(Kind.INVALID, reply.error().getMessage());
                }
                if (!reply.orThrow().body().has(body == null ? "holder" : "held")) {
                    throw new ConfmanException(Kind.UNAVAILABLE,
                            endpoint + " does not answer as a confman server does");
                }
                failures = 0;
                return reply.body();
            } catch (ConfmanException e) {
                if (e.kind() == Kind.UNAVAILABLE && !Thread.currentThread().isInterrupted()) {
                    transport.avoid(endpoint);
                }
                index = (index + 1) % endpoints.size();
                failures++;
                throw e;
            }
        }

        /** Returns whether the last request has failed. */
        boolean isFailing() {
            return failures > 0;
        }

        /** Returns whether the last request to each member has failed. */
        boolean triedAll() {
            return failures >= endpoints.size();
        }

        /** Throws a final error, and pauses before the attempt that follows any other. */
        void pauseAfter(ConfmanException error) throws InterruptedException {
            if (error.kind() != Kind.UNAVAILABLE) {
                throw error;
            }
            Thread.sleep(ThreadLocalRandom.current().nextLong(PAUSE_MS / 2, PAUSE_MS * 3 / 2));
        }
    }

    Optional<Leader> leader(String name) {
        Calls calls = new Calls(name);
        return transport.retry(() -> {
            while (true) {
                try {
                    return calls.holder(null, null);
                } catch (ConfmanException e) {
                    if (e.kind() != Kind.UNAVAILABLE || calls.triedAll()) {
                        throw e;
                    }
                }
            }
        });
    }

    void report(ConfmanException error) {
        options.report(error);
    }

    /** Runs the application's listener, and reports its failure without any secret. */
    void tell(String name, Runnable listener) {
        try {
            listener.run();
        } catch (Exception | Error e) {
            report(new ConfmanException(Kind.REFUSED, "a listener of the lock " + name
                    + " failed: " + View.redact(e.toString(), ConfigFeed.viewsOf(feeds))));
        }
    }

    synchronized void add(Runnable closer) {
        if (closed) {
            throw new ConfmanException(Kind.INVALID, "the client is closed");
        }
        closers.add(closer);
    }

    synchronized boolean isClosed() {
        return closed;
    }

    synchronized void remove(Runnable closer) {
        closers.remove(closer);
    }

    void close() {
        List<Runnable> all;
        synchronized (this) {
            closed = true;
            all = List.copyOf(closers);
        }
        all.forEach(Runnable::run);
    }
}
