package io.confman;

import com.fasterxml.jackson.databind.node.ObjectNode;
import java.util.Map;
import java.util.concurrent.ConcurrentHashMap;
import java.util.concurrent.atomic.LongAdder;

/** The evaluations that the server has not been told about yet. */
final class FlagCounts {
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
        counts.forEach((flag, count) -> {
            if (count.sum() > 0) {
                batch.put(flag, count.sum());
            }
        });
        if (batch.isEmpty()) {
            return;
        }
        try {
            int status = transport.postToAny("/v1/flag-usage" + options.environmentQuery("?"),
                    Json.object().set("counts", batch), null, transport.timeout()).status();
            if (status == 200) {
                batch.properties()
                        .forEach(sent -> of(sent.getKey()).add(-sent.getValue().asLong()));
            }
        } catch (ConfmanException ignored) {
            // The subscription reports outages and refused credentials.
        }
    }
}
