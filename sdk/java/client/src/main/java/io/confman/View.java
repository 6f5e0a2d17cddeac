package io.confman;

import com.fasterxml.jackson.databind.JsonNode;
import com.fasterxml.jackson.databind.node.BinaryNode;
import com.fasterxml.jackson.databind.node.ObjectNode;
import io.confman.ConfmanException.Kind;
import java.util.ArrayList;
import java.util.Base64;
import java.util.Collection;
import java.util.Comparator;
import java.util.List;
import java.util.Locale;
import java.util.Set;
import java.util.SortedMap;
import java.util.TreeMap;
import java.util.TreeSet;
import java.util.regex.Pattern;

/** The resolved configs below a prefix at one revision. Immutable. */
public final class View {
    private static final Pattern NOT_A_WORD = Pattern.compile("[^\\p{L}\\p{N}]+");
    private static final int SECRET_WORD_MIN = 4;

    private final String prefix;
    private final long revision;
    private final SortedMap<String, JsonNode> items;

    private View(String prefix, long revision, SortedMap<String, JsonNode> items) {
        this.prefix = prefix;
        this.revision = revision;
        this.items = items;
    }

    /** Returns the view without configs, at revision 0. */
    public static View empty(String prefix) {
        boolean complete = prefix.isEmpty() || prefix.endsWith("/");
        return new View(complete ? prefix : prefix + "/", 0, new TreeMap<>());
    }

    /** Returns the state after a message of type view. */
    View apply(JsonNode message) {
        SortedMap<String, JsonNode> next =
                message.path("full").asBoolean() ? new TreeMap<>() : new TreeMap<>(items);
        for (JsonNode item : message.path("configs")) {
            if (item.path("deleted").asBoolean()) {
                next.remove(item.path("key").asText());
            } else {
                next.put(item.path("key").asText(), item);
            }
        }
        return new View(prefix, message.path("revision").asLong(), next);
    }

    /** A server may name the project, and so the prefix, only after the subscription has begun. */
    View withPrefix(String resolved) {
        return new View(resolved, revision, items);
    }

    public String prefix() {
        return prefix;
    }

    public long revision() {
        return revision;
    }

    Collection<JsonNode> items() {
        return items.values();
    }

    boolean hasSameItems(View other) {
        return items.equals(other.items);
    }

    /** Returns the keys of the configs that only one view has, or whose values differ. */
    Set<String> changedKeys(View other) {
        Set<String> keys = new TreeSet<>(items.keySet());
        keys.addAll(other.items.keySet());
        keys.removeIf(key -> items.containsKey(key) && other.items.containsKey(key)
                && items.get(key).path("value").equals(other.items.get(key).path("value")));
        return keys;
    }

    Set<String> unresolvedKeys() {
        Set<String> keys = new TreeSet<>(items.keySet());
        keys.removeIf(key -> !items.get(key).has("unresolved"));
        return keys;
    }

    /** Returns the keys of the secrets that are missing because this view is from a cache file. */
    List<String> omittedSecrets() {
        return items().stream().filter(item -> !item.has("value"))
                .map(item -> item.path("key").asText()).toList();
    }

    /**
     * Returns a new tree of the values, nested at the slashes of their keys.
     *
     * @throws ConfmanException if a config is unresolved, or a key is both a value and a folder
     */
    public ObjectNode tree() {
        ObjectNode root = Json.object();
        // A key sorts before the longer keys below it, so these win.
        items.forEach((key, item) -> {
            if (item.has("value") || item.has("unresolved")) {
                insert(root, key, valueOf(item));
            }
        });
        return root;
    }

    private void insert(ObjectNode root, String key, JsonNode value) {
        ObjectNode folder = root;
        int start = prefix.length();
        for (int slash = key.indexOf('/', start); slash >= 0; slash = key.indexOf('/', start)) {
            String name = key.substring(start, slash);
            if (folder.get(name) instanceof ObjectNode existing) {
                folder = existing;
            } else if (folder.has(name) && items.containsKey(key.substring(0, slash))) {
                throw new ConfmanException(Kind.REFUSED, key.substring(0, slash) + " is a value, "
                        + "but " + key + " makes it a folder; delete or rename one of them");
            } else {
                folder = folder.putObject(name);
            }
            start = slash + 1;
        }
        folder.set(key.substring(start), value);
    }

    static JsonNode valueOf(JsonNode item) {
        if (item.has("unresolved")) {
            throw new ConfmanException(Kind.REFUSED, item.path("key").asText()
                    + " cannot be resolved: " + item.get("unresolved").asText());
        }
        if (!item.path("type").asText().equals("bytes")) {
            return item.path("value").deepCopy();
        }
        try {
            return BinaryNode.valueOf(Base64.getDecoder().decode(item.path("value").asText()));
        } catch (IllegalArgumentException e) {
            throw new ConfmanException(Kind.REFUSED, item.path("key").asText() + " is not base64");
        }
    }

    /**
     * Replaces the values of the views' secret configs in a text. It also replaces their words,
     * and words that are part of them, because a parser may quote only a piece.
     */
    static String redact(String text, List<View> views) {
        // Longest first across all views: replacing a short secret would split a longer one.
        List<String> secrets = views.stream().distinct()
                .flatMap(view -> view.secretsFor(text).stream())
                .sorted(Comparator.comparingInt(String::length).reversed()).toList();
        String redacted = text;
        for (String secret : secrets) {
            redacted = redacted.replace(secret, "***");
        }
        return redacted;
    }

    private List<String> secretsFor(String text) {
        List<String> secrets = new ArrayList<>();
        for (JsonNode item : items()) {
            if (item.path("secret").asBoolean()) {
                collectTexts(item.path("value"), secrets);
            }
        }
        String keys = String.join("\n", items.keySet());
        String all = String.join("\n", secrets);
        String lowerCase = all.toLowerCase(Locale.ROOT);
        NOT_A_WORD.splitAsStream(text + "\n" + all)
                .filter(word -> word.length() >= SECRET_WORD_MIN && text.contains(word)
                        && lowerCase.contains(word.toLowerCase(Locale.ROOT))
                        && !keys.contains(word))
                .forEach(secrets::add);
        return secrets;
    }

    private static void collectTexts(JsonNode value, List<String> texts) {
        if (!value.asText().isBlank()) {
            texts.add(value.asText().strip());
        }
        value.forEach(child -> collectTexts(child, texts));
    }
}
