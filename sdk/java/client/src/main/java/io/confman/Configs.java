package io.confman;

import com.fasterxml.jackson.databind.JsonNode;
import com.fasterxml.jackson.databind.node.ArrayNode;
import com.fasterxml.jackson.databind.node.ObjectNode;
import io.confman.ConfmanException.Kind;
import java.util.List;
import java.util.Optional;

/** Reads and writes single configs. */
final class Configs {
    private final Transport transport;
    private final Options options;
    private final Identity identity;
    /** Set by strict reads and by the first write, so that any member shows that write. */
    private volatile boolean linearizable;

    Configs(Transport transport, Options options, Identity identity) {
        this.transport = transport;
        this.options = options;
        this.identity = identity;
        linearizable = options.isTrue("strict-reads");
    }

    Optional<Config> get(String key) {
        if (key.isEmpty()) {
            throw new ConfmanException(Kind.INVALID, "the key of the config is empty");
        }
        Transport.Reply reply = transport.getFromAny("/v1/config/" + Identity.encode(key)
                + "?resolve=true" + options.environmentQuery("&")
                + (linearizable ? "&consistency=linearizable" : ""), identity);
        JsonNode item = reply.body();
        if (item.path("code").asText().equals("config_not_found")) {
            return Optional.empty();
        }
        reply.orThrow();
        return Optional.of(new Config(key, View.valueOf(item),
                item.has("from") ? 0 : item.path("version").asLong()));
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
        linearizable = true;
        return transport.postOnce("/v1/txn" + options.environmentQuery("?"), request, identity);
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
