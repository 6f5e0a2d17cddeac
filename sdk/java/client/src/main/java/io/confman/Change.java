package io.confman;

import com.fasterxml.jackson.databind.node.ObjectNode;
import io.confman.ConfmanException.Kind;

/** One write of a {@link Confman#transact transaction}. Immutable. */
public final class Change {
    private final ObjectNode json;

    private Change(ObjectNode json) {
        this.json = json;
    }

    /** Sets a config to anything that Jackson can write as JSON, or to a {@code byte[]}. */
    public static Change put(String key, Object value) {
        ObjectNode json = Json.object().put("key", key);
        try {
            json.set("value", Json.MAPPER.valueToTree(value));
        } catch (IllegalArgumentException e) {
            throw new ConfmanException(Kind.INVALID, "the value of " + key + ", a "
                    + value.getClass().getName() + ", cannot be written as JSON");
        }
        if (json.get("value").isBinary()) {
            json.put("type", "bytes");
        }
        return new Change(json);
    }

    public static Change delete(String key) {
        return new Change(Json.object().put("op", "delete").put("key", key));
    }

    /** Requires the config to have this version. With the version 0, it must not exist. */
    public Change ifVersion(long version) {
        return new Change(json.deepCopy().put("if_version", version));
    }

    ObjectNode json() {
        return json;
    }
}
