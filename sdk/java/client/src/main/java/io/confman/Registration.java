package io.confman;

import com.fasterxml.jackson.databind.JsonNode;
import com.fasterxml.jackson.databind.node.ObjectNode;
import io.confman.ConfmanException.Kind;
import java.time.Duration;
import java.util.concurrent.CountDownLatch;
import java.util.concurrent.TimeUnit;

/** A registered instance. It sends heartbeats until it is closed. */
public final class Registration implements AutoCloseable {
    private final Transport transport;
    private final Options options;
    private final Identity identity;
    private final ObjectNode request;
    private final Duration interval;
    private final CountDownLatch closed = new CountDownLatch(1);
    private JsonNode id;
    private boolean failing;
    /** The kind of the last failure to register in the background. */
    private Kind reported;

    Registration(Transport transport, Options options, Identity identity, String service,
            Instance instance, Duration ttl, int weight) {
        if (ttl.toSeconds() < 1 || ttl.getNano() != 0) {
            throw new ConfmanException(Kind.INVALID, "the TTL must be 1 or more whole seconds");
        }
        this.transport = transport;
        this.options = options;
        this.identity = identity;
        interval = ttl.dividedBy(3);
        request = Json.MAPPER.valueToTree(instance);
        request.put("service", service).put("ttl_s", ttl.toSeconds());
        if (weight != 1) {
            request.putObject("weights").put("passing", weight);
        }
        if (instance.zone().isEmpty()) {
            request.remove("zone");
        }
    }

    synchronized void start(boolean background) {
        if (!background) {
            register();
        }
        Transport.daemon("confman-heartbeat", () -> {
            try {
                for (int failures = 0; !tryToRegister(); failures++) {
                    closed.await(Transport.backoffMs(failures), TimeUnit.MILLISECONDS);
                }
                while (!closed.await(interval.toMillis(), TimeUnit.MILLISECONDS)) {
                    heartbeat();
                }
            } catch (InterruptedException e) {
                Thread.currentThread().interrupt();
            }
        }).start();
    }

    private void register() {
        keepId(transport.postWithRetries("/v1/register", request, identity));
    }

    private void keepId(Transport.Reply reply) {
        id = Json.object().set("instance_id", reply.orThrow().body().get("instance_id"));
    }

    /** Returns true if the instance is registered, or the registration is closed. */
    private synchronized boolean tryToRegister() {
        try {
            if (id == null && closed.getCount() != 0) {
                keepId(transport.postToAny("/v1/register", request, identity, transport.timeout()));
            }
            return true;
        } catch (ConfmanException e) {
            if (e.kind() != reported) {
                report("the registration", e);
            }
            reported = e.kind();
            return false;
        }
    }

    private synchronized void heartbeat() {
        if (closed.getCount() == 0) {
            return;
        }
        try {
            // A member that hangs must leave time to reach another one within the TTL.
            Duration limit = interval.compareTo(transport.timeout()) < 0 ? interval
                    : transport.timeout();
            Transport.Reply reply = transport.postToAny("/v1/heartbeat", id, identity, limit);
            if (reply.status() == 404) {
                register();
            } else {
                reply.orThrow();
            }
            failing = false;
        } catch (ConfmanException e) {
            if (!failing) {
                report("a heartbeat", e);
            }
            failing = true;
        }
    }

    /** Deregisters the instance. If that fails, the error is reported and the TTL removes it. */
    @Override
    public synchronized void close() {
        boolean registered = id != null && closed.getCount() != 0;
        closed.countDown();
        try {
            if (registered) {
                Transport.Reply reply = transport.postWithRetries("/v1/deregister", id, identity);
                if (reply.status() != 404) {
                    reply.orThrow();
                }
            }
        } catch (ConfmanException e) {
            report("the deregistration", e);
        }
    }

    private void report(String what, ConfmanException error) {
        options.report(new ConfmanException(error.kind(), what + " of the service "
                + request.get("service").asText() + " failed: " + error.getMessage()));
    }
}
