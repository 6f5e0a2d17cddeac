package io.confman.spring;

import com.fasterxml.jackson.databind.JsonNode;
import io.confman.View;
import java.util.ArrayDeque;
import java.util.BitSet;
import java.util.Deque;
import java.util.LinkedHashMap;
import java.util.Map;
import org.springframework.core.env.MapPropertySource;

/** The properties of one view. A change replaces the whole source. */
final class ViewPropertySource extends MapPropertySource {
    private final Import origin;

    ViewPropertySource(Import origin, View view) {
        super(origin.toString(), flatten(view.tree()));
        this.origin = origin;
    }

    Import origin() {
        return origin;
    }

    static Map<String, Object> flatten(JsonNode tree) {
        Map<String, Object> properties = new LinkedHashMap<>();
        tree.properties().forEach(field -> add(properties, field.getKey(), field.getValue()));
        return properties;
    }

    private static void add(Map<String, Object> properties, String name, JsonNode value) {
        if (value.isObject()) {
            value.properties().forEach(
                    field -> add(properties, name + "." + field.getKey(), field.getValue()));
        } else if (value.isArray() && !value.isEmpty()) {
            for (int i = 0; i < value.size(); i++) {
                add(properties, name + "[" + i + "]", value.get(i));
            }
        } else if (!value.isNull()) {
            properties.put(name, escapePlaceholders(value.asText()));
        }
    }

    /**
     * The server has resolved the value, so Spring must not. Spring removes a backslash before a
     * placeholder only if its braces are balanced, and takes any other as text.
     */
    static String escapePlaceholders(String text) {
        BitSet placeholders = new BitSet();
        Deque<Integer> openBraces = new ArrayDeque<>();
        for (int i = 0; i < text.length(); i++) {
            if (text.charAt(i) == '{') {
                openBraces.push(i);
            } else if (text.charAt(i) == '}' && !openBraces.isEmpty()) {
                int start = openBraces.pop() - 1;
                if (text.startsWith("$", start)) {
                    placeholders.set(start);
                }
            }
        }
        StringBuilder escaped = new StringBuilder();
        for (int i = 0; i < text.length(); i++) {
            escaped.append(placeholders.get(i) ? "\\" : "").append(text.charAt(i));
        }
        return escaped.toString();
    }
}
