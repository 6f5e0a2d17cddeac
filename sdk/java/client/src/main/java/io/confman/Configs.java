package io.confman;

import com.fasterxml.jackson.databind.JsonNode;
import com.fasterxml.jackson.databind.node.ArrayNode;
import com.fasterxml.jackson.databind.node.ObjectNode;
import io.confman.ConfmanException.Kind;
import java.util.List;
import java.util.Optional;

/** Reads and writes single configs. */
final class Configs {
    /** Regions cannot promise a staleness of less than a few seconds. */
    private static final long STALENESS_MIN_MS = 10_000;
    private static final long STALENESS_MAX_MS = 86_400_000;

    private final Transport transport;
    private final Options options;
    private final Identity identity;
    private final boolean strict;
    /** When the last write ended; null before the first. */
    private volatile Long writtenNanos;

    Configs(Transport transport, Options options, Identity identity) {
        this.transport = transport;
        this.options = options;
        this.identity = identity;
        strict = options.isTrue("strict-reads");
    }

    Optional<Config> get(String key) {
        if (key.isEmpty()) {
            throw new ConfmanException(Kind.INVALID, "the key of the config is empty");
        }
        Transport.Reply reply = transport.getFromAny("/v1/config/" + Identity.encode(key)
                + "?resolve=true" + options.environmentQuery("&") + consistency(), identity);
        JsonNode item = reply.body();
        if (item.path("code").asText().equals("config_not_found")) {
            return Optional.empty();
        }
        reply.orThrow();
        return Optional.of(new Config(key, View.valueOf(item),
                item.has("from") ? 0 : item.path("version").asLong()));
    }

    /** A member whose state is younger than the last write has that write, and needs no quorum. */
    private String consistency() {
        Long written = writtenNanos;
        if (written == null && !strict) {
            return "";
        }
        long ageMs = strict ? 0 : (System.nanoTime() - written) / 1_000_000;
        return ageMs < STALENESS_MIN_MS ? "&consistency=linearizable"
                : "&max_staleness_ms=" + Math.min(ageMs, STALENESS_MAX_MS);
    }

    boolean delete(String key) {
        Transport.Reply reply = write(List.of(Change.delete(key)), null);
        if (reply.status() == 412 && reply.body().at("/errors/0/version").asLong(-1) == 0) {
            return false;
        }
        check(reply, List.of());
        return true;
    }

    void transact(List<Change> changes, String changeLog) {
        check(write(changes, changeLog), changes);
    }

    private Transport.Reply write(List<Change> changes, String changeLog) {
        ObjectNode request = Json.object();
        ArrayNode list = request.putArray("changes");
        changes.forEach(change -> list.add(change.json()));
        if (changeLog != null) {
            request.put("change_log", changeLog);
        }
        try {
            return transport.postOnce("/v1/txn" + options.environmentQuery("?"), request, identity);
        } finally {
            synchronized (this) {
                writtenNanos = System.nanoTime();
            }
        }
    }

    private static void check(Transport.Reply reply, List<Change> changes) {
        if (reply.status() == 412) {
            // The server names a change by its position.
            String text = reply.error().getMessage();
            for (int i = 0; i < changes.size(); i++) {
                text = text.replace("/changes/" + i + ":",
                        changes.get(i).json().path("key").asText() + ":");
            }
            throw new ConflictException(text);
        }
        reply.orThrow();
    }
}
