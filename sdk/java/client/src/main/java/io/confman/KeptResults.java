package io.confman;

import com.fasterxml.jackson.databind.JsonNode;
import com.fasterxml.jackson.databind.node.ArrayNode;
import java.util.LinkedHashMap;
import java.util.Map;
import java.util.Set;

/** The server's last results, for an outage. A context is kept only as its hash. */
final class KeptResults {
    static final int MAX = 10_000;

    /** The least recently used result comes first. */
    private final Map<Key, JsonNode> results = new LinkedHashMap<>(16, 0.75f, true);

    record Key(String flag, String contextHash) { }

    synchronized JsonNode get(Key key) {
        return results.get(key);
    }

    /** Returns whether the result is news. */
    synchronized boolean put(Key key, JsonNode result) {
        JsonNode old = results.put(key, result);
        if (results.size() > MAX) {
            results.remove(results.keySet().iterator().next());
        }
        return !result.equals(old);
    }

    synchronized boolean drop(Set<String> flags) {
        return results.keySet().removeIf(key -> flags.contains(key.flag()));
    }

    synchronized void clear() {
        results.clear();
    }

    synchronized ArrayNode toJson() {
        ArrayNode all = Json.MAPPER.createArrayNode();
        results.forEach((key, result) -> all.addObject().put("flag", key.flag())
                .put("hash", key.contextHash()).set("result", result));
        return all;
    }

    void addAll(JsonNode all) {
        all.forEach(each -> put(new Key(each.path("flag").asText(), each.path("hash").asText()),
                each.path("result")));
    }
}
