package io.confman;

import com.fasterxml.jackson.databind.JsonNode;
import io.confman.ConfmanException.Kind;

/**
 * One config, with its references and secrets resolved.
 *
 * @param version the version for a conditional write; 0 if the value is only inherited
 */
public record Config(String key, JsonNode value, long version) {
    /** Converts the value, for example to {@code Integer.class} or a record. */
    public <T> T as(Class<T> type) {
        try {
            return Json.MAPPER.convertValue(value, type);
        } catch (IllegalArgumentException e) { // its message could quote a secret
            throw new ConfmanException(Kind.REFUSED,
                    key + " cannot be converted to " + type.getSimpleName());
        }
    }

    /** Omits the value, which may be a secret. */
    @Override
    public String toString() {
        return key + " (version " + version + ")";
    }
}
