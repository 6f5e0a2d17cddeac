package io.confman;

import com.fasterxml.jackson.databind.JavaType;
import com.fasterxml.jackson.databind.JsonNode;
import com.fasterxml.jackson.databind.node.BinaryNode;
import com.fasterxml.jackson.databind.node.ObjectNode;
import io.confman.ConfmanException.Kind;
import java.util.ArrayList;
import java.util.Base64;
import java.util.Collections;
import java.util.Comparator;
import java.util.List;
import java.util.Locale;
import java.util.Set;
import java.util.TreeSet;
import java.util.function.Function;
import java.util.regex.Pattern;
import java.util.stream.Collectors;

/** The resolved configs below a prefix at one revision. Immutable. */
public final class View {
    private static final Pattern NOT_A_WORD = Pattern.compile("[^\\p{L}\\p{N}]+");
    private static final int SECRET_WORD_MIN = 4;

    private final String prefix;
    private final long revision;
    private final ConfigNode root;

    private View(String prefix, long revision, ConfigNode root) {
        this.prefix = prefix;
        this.revision = revision;
        this.root = root;
    }

    /** Returns the view without configs, at revision 0. */
    public static View empty(String prefix) {
        boolean complete = prefix.isEmpty() || prefix.endsWith("/");
        return new View(complete ? prefix : prefix + "/", 0, ConfigNode.EMPTY);
    }

    /** Returns the state after a message of type view. */
    View apply(JsonNode message) {
        ConfigNode old = message.path("full").asBoolean() ? ConfigNode.EMPTY : root;
        return new View(prefix, message.path("revision").asLong(),
                old.with(message.path("configs"), 0));
    }

    /** A server may name the project, and so the prefix, only after the subscription has begun. */
    View withPrefix(String resolved) {
        return new View(resolved, revision, root);
    }

    public String prefix() {
        return prefix;
    }

    public long revision() {
        return revision;
    }

    int size() {
        return root.size();
    }

    List<JsonNode> items() {
        return root.items();
    }

    /** Returns the keys of the configs that only one view has, or whose given part differs. */
    private Set<String> differences(View other, Function<JsonNode, Object> part) {
        Set<String> keys = new TreeSet<>();
        root.compare(other.root, (ours, theirs) -> {
            if (ours == null || theirs == null || !part.apply(ours).equals(part.apply(theirs))) {
                keys.add(ConfigNode.keyOf(ours != null ? ours : theirs));
            }
        });
        return keys;
    }

    boolean hasSameItems(View other) {
        return differences(other, item -> item).isEmpty();
    }

    /** Throws as {@link #tree} does. */
    boolean hasSameValues(View other) {
        root.check();
        return (size() == 0 || prefix.equals(other.prefix))
                && differences(other, item -> item.has("value") ? valueOf(item) : item).isEmpty();
    }

    boolean hasSameSecrets(View other) {
        List<JsonNode> changed = new ArrayList<>();
        root.compare(other.root, (ours, theirs) -> Collections.addAll(changed, ours, theirs));
        return changed.stream().noneMatch(item -> item != null && item.path("secret").asBoolean());
    }

    Set<String> changedKeys(View other) {
        return differences(other, item -> item.path("value"));
    }

    Set<String> unresolvedKeys() {
        return root.faults() == 0 ? Set.of() : items().stream()
                .filter(item -> item.has("unresolved")).map(ConfigNode::keyOf)
                .collect(Collectors.toSet());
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
        return tree(null);
    }

    /** Leaves out the configs that the type cannot read. */
    ObjectNode tree(JavaType type) {
        root.check();
        ConfigNode top = prefix.isEmpty() ? root
                : root.at(prefix.substring(0, prefix.length() - 1));
        return (ObjectNode) top.value(Json.object(), type);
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
        List<JsonNode> items = items();
        for (JsonNode item : items) {
            if (item.path("secret").asBoolean()) {
                collectTexts(item.path("value"), secrets);
            }
        }
        String keys = items.stream().map(ConfigNode::keyOf).collect(Collectors.joining("\n"));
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
