package io.confman;

import com.fasterxml.jackson.databind.JsonNode;
import java.util.ArrayList;
import java.util.Collections;
import java.util.LinkedHashMap;
import java.util.List;
import java.util.Map;

/**
 * The result of evaluating a flag. Reasons and error codes are those of OpenFeature.
 *
 * @param value a Boolean, String, Number, List or Map; null if the caller's default applies
 * @param errorCode such as {@code FLAG_NOT_FOUND}; null if there is no error
 */
public record Evaluation(String flag, Object value, String variant, String reason,
        Map<String, Object> metadata, String errorCode, String errorMessage, Source source) {
    /** Where a result comes from. */
    public enum Source {
        /** The flag was evaluated in this process. */
        LOCAL,
        /** The server has evaluated the flag. */
        SERVER,
        /** No server answers, so this is its last result for the same context. */
        CACHE
    }

    /** Reads a response of OFREP, or a result of a compiled flag. */
    static Evaluation of(String flag, JsonNode result, Source source) {
        if (result.has("errorCode")) {
            return error(flag, result.get("errorCode").asText(),
                    result.path("errorDetails").asText("the last evaluation by a server failed"),
                    source);
        }
        return new Evaluation(flag, toJava(result.path("value")),
                result.path("variant").textValue(), result.path("reason").textValue(),
                toMap(result.path("metadata")), null, null, source);
    }

    static Evaluation error(String flag, String code, String message, Source source) {
        return new Evaluation(flag, null, null, "ERROR", Map.of(), code, message, source);
    }

    /** Lists and maps cannot be modified, because all callers get the same result. */
    static Object toJava(JsonNode json) {
        if (json.isArray()) {
            List<Object> items = new ArrayList<>();
            json.forEach(item -> items.add(toJava(item)));
            return Collections.unmodifiableList(items);
        }
        if (json.isNumber()) {
            return json.isIntegralNumber() ? json.numberValue() : (Object) json.doubleValue();
        }
        if (json.isObject()) {
            return toMap(json);
        }
        return json.isBoolean() ? (Object) json.booleanValue() : json.textValue();
    }

    private static Map<String, Object> toMap(JsonNode json) {
        Map<String, Object> fields = new LinkedHashMap<>();
        json.properties().forEach(field -> fields.put(field.getKey(), toJava(field.getValue())));
        return Collections.unmodifiableMap(fields);
    }
}
