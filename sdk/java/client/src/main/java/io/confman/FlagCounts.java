package io.confman;

import com.fasterxml.jackson.databind.node.ObjectNode;
import java.util.Map;
import java.util.concurrent.ConcurrentHashMap;
import java.util.concurrent.atomic.LongAdder;

/** The evaluations that the server has not been told about yet. */
final class FlagCounts {
    private static final int BATCH_MAX = 1000;

    private final Transport transport;
    private final Options options;
    private final Map<String, LongAdder> counts = new ConcurrentHashMap<>();

    FlagCounts(Transport transport, Options options) {
        this.transport = transport;
        this.options = options;
    }

    LongAdder of(String flag) {
        return counts.computeIfAbsent(flag, name -> new LongAdder());
    }

    /** Counts that do not arrive are sent the next time. */
    synchronized void send() {
        ObjectNode batch = Json.object();
        try {
            counts.forEach((flag, count) -> {
                if (count.sum() > 0 && batch.put(flag, count.sum()).size() == BATCH_MAX) {
                    post(batch);
                }
            });
            if (!batch.isEmpty()) {
                post(batch);
            }
        } catch (ConfmanException ignored) {
            // The subscription reports outages and refused credentials.
        }
    }

    private void post(ObjectNode batch) {
        Transport.Reply reply =
                transport.postToAny("/v1/flag-usage" + options.environmentQuery("?"),
                Json.object().set("counts", batch), null, transport.timeout());
        if (reply.status() != 404) { // Release 0.3 has no such route.
            reply.orThrow();
        }
        batch.properties().forEach(sent -> of(sent.getKey()).add(-sent.getValue().asLong()));
        batch.removeAll();
    }
}
