package io.confman.spring;

import com.fasterxml.jackson.databind.JsonNode;
import io.confman.View;
import java.util.ArrayDeque;
import java.util.BitSet;
import java.util.Deque;
import java.util.LinkedHashMap;
import java.util.Map;
import java.util.regex.Pattern;
import org.springframework.core.env.MapPropertySource;

/** The properties of one view. A change replaces the whole source. */
final class ViewPropertySource extends MapPropertySource {
    /** Spring drops all other characters from a map's key, unless the key is in brackets. */
    private static final Pattern NEEDS_NO_BRACKETS = Pattern.compile("[\\w.-]*|.*[\\[\\]].*");

    private final Import origin;
    /** The same values under names without brackets, for placeholders and the Environment. */
    private final Map<String, Object> plain;

    ViewPropertySource(Import origin, View view) {
        super(origin.toString(), flatten(view.tree(), true));
        this.origin = origin;
        plain = flatten(view.tree(), false);
    }

    Import origin() {
        return origin;
    }

    @Override
    public Object getProperty(String name) {
        origin.onRead(name);
        return source.getOrDefault(name, plain.get(name));
    }

    @Override
    public boolean containsProperty(String name) {
        return getProperty(name) != null;
    }

    static Map<String, Object> flatten(JsonNode tree, boolean brackets) {
        Map<String, Object> properties = new LinkedHashMap<>();
        tree.properties()
                .forEach(field -> add(properties, field.getKey(), field.getValue(), brackets));
        return properties;
    }

    private static void add(Map<String, Object> properties, String name, JsonNode value,
            boolean brackets) {
        if (value.isObject()) {
            for (Map.Entry<String, JsonNode> field : value.properties()) {
                String key = field.getKey();
                boolean enclose = brackets && !NEEDS_NO_BRACKETS.matcher(key).matches();
                add(properties, name + (enclose ? "[" + key + "]" : "." + key), field.getValue(),
                        brackets);
            }
        } else if (value.isArray() && !value.isEmpty()) {
            for (int i = 0; i < value.size(); i++) {
                add(properties, name + "[" + i + "]", value.get(i), brackets);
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
