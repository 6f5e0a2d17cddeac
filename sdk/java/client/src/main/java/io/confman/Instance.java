package io.confman;

import java.util.List;
import java.util.Map;

/** An instance of a service. Its zone is empty if it has none. */
public record Instance(String host, int port, String zone, List<String> tags,
        Map<String, String> metadata) {
    public Instance {
        zone = zone == null ? "" : zone;
        tags = tags == null ? List.of() : List.copyOf(tags);
        metadata = metadata == null ? Map.of() : Map.copyOf(metadata);
    }

    public Instance(String host, int port) {
        this(host, port, null, null, null);
    }

    /** Returns {@code host:port}, with an IPv6 address in brackets. */
    public String address() {
        return (host.contains(":") ? "[" + host + "]" : host) + ":" + port;
    }
}
