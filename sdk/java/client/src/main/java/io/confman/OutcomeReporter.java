package io.confman;

import com.fasterxml.jackson.databind.JsonNode;
import io.confman.ConfmanException.Kind;
import java.util.UUID;
import java.util.concurrent.CountDownLatch;
import java.util.concurrent.ThreadLocalRandom;
import java.util.concurrent.TimeUnit;

/** Sends the counts of outcomes from the first one on, and learns what is watched. */
final class OutcomeReporter {
    private final Transport transport;
    private final Options options;
    private final Identity identity;
    private final Outcomes outcomes;
    private final CountDownLatch closed = new CountDownLatch(1);
    private Thread thread;
    private String process;
    private long sequence;
    private long intervalMs = 5000;
    /** It is repeated unchanged until a server answers. An empty one asks for the watches. */
    private JsonNode report = Json.object();
    private boolean answered;

    OutcomeReporter(Transport transport, Options options, Identity identity) {
        this.transport = transport;
        this.options = options;
        this.identity = identity;
        outcomes = new Outcomes(options, this::start);
    }

    Outcomes outcomes() {
        return outcomes;
    }

    private synchronized void start() {
        if (thread == null) {
            thread = Transport.daemon("confman-outcomes", this::run);
            thread.start();
        }
    }

    private void run() {
        process = UUID.randomUUID().toString();
        try {
            do {
                collect();
                send();
            } while (!closed.await(intervalMs * ThreadLocalRandom.current().nextInt(90, 111) / 100,
                    TimeUnit.MILLISECONDS));
        } catch (InterruptedException e) {
            return; // close has given up
        }
        // The first of the last two reports may be a repeat, or bring the first watches.
        for (int i = 0; i < 2 && (collect() || !answered); i++) {
            if (!send()) {
                outcomes.warn("the last outcomes were not reported: no server is available");
                return;
            }
        }
    }

    /** Starts the next report unless one is unsent. Returns false if there are no counts. */
    private boolean collect() {
        JsonNode counts = report.isEmpty() ? outcomes.take() : null;
        if (counts != null && !counts.isEmpty()) {
            report = Json.object().put("process", process).put("sequence", ++sequence)
                    .set("counts", counts);
        }
        return !report.isEmpty();
    }

    /** Returns false if the report must be repeated. The subscriptions report outages. */
    private boolean send() {
        JsonNode response = null;
        try {
            Transport.Reply reply = transport.postToAny("/v1/outcomes"
                    + options.environmentQuery("?"), report, identity, transport.timeout());
            response = reply.orThrow().body();
            if (!response.has("interval_ms")) {
                return false; // It is not from a member.
            }
            intervalMs = response.get("interval_ms").asLong();
        } catch (ConfmanException e) {
            if (e.status() / 100 != 4 || e.kind() == Kind.UNAVAILABLE) {
                return false;
            }
            outcomes.warn("the server refused the outcomes: " + e.getMessage());
        }
        report = Json.object();
        answered = true;
        outcomes.adopt(response);
        return true;
    }

    void close() {
        closed.countDown();
        Thread running;
        synchronized (this) {
            running = thread;
        }
        if (running == null) {
            return;
        }
        try {
            running.join(Math.max(transport.timeout().toMillis() / 2, 1));
        } catch (InterruptedException e) {
            Thread.currentThread().interrupt();
        }
        if (running.isAlive()) {
            outcomes.warn("the last outcomes were not reported: no server is available");
            running.interrupt();
        }
    }
}
