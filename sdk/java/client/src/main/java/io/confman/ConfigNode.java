package io.confman;

import com.fasterxml.jackson.databind.JavaType;
import com.fasterxml.jackson.databind.JsonNode;
import com.fasterxml.jackson.databind.node.ObjectNode;
import io.confman.ConfmanException.Kind;
import java.util.ArrayList;
import java.util.Comparator;
import java.util.HashMap;
import java.util.HashSet;
import java.util.List;
import java.util.Map;
import java.util.Set;
import java.util.function.BiConsumer;
import java.util.function.Consumer;

/**
 * An immutable tree of configs, which branches at the slashes of their keys. A change copies only
 * the path to its key.
 */
final class ConfigNode {
    static final ConfigNode EMPTY = new ConfigNode(null, new Layered<>(), 0, 0, 0);

    /** Null for a mere folder. */
    private final JsonNode item;
    /** By folded name and then by name, so that a component finds its configs without a scan. */
    private final Layered<Map<String, ConfigNode>> children;
    private final int sizeBelow;
    /** A cache file leaves out the values of secrets. */
    private final int valuesBelow;
    private final int faultsBelow;
    private final boolean isFaulty;

    private ConfigNode(JsonNode item, Layered<Map<String, ConfigNode>> children, int sizeBelow,
            int valuesBelow, int faultsBelow) {
        this.item = item;
        this.children = children;
        this.sizeBelow = sizeBelow;
        this.valuesBelow = valuesBelow;
        this.faultsBelow = faultsBelow;
        isFaulty = hasValue() && !isUsable(item, valuesBelow > 0);
    }

    private static boolean isUsable(JsonNode item, boolean isFolder) {
        try {
            return View.valueOf(item).isObject() || !isFolder;
        } catch (ConfmanException e) {
            return false;
        }
    }

    /** Returns the same text for names that differ only in case, "_" and "-". */
    static String fold(String name) {
        StringBuilder folded = new StringBuilder(name.length());
        for (int i = 0; i < name.length(); i = name.offsetByCodePoints(i, 1)) {
            int c = name.codePointAt(i);
            if (c != '_' && c != '-') {
                folded.appendCodePoint(Character.toLowerCase(Character.toUpperCase(c)));
            }
        }
        return folded.toString();
    }

    static String keyOf(JsonNode item) {
        return item.path("key").asText();
    }

    private boolean hasValue() {
        return item != null && (item.has("value") || item.has("unresolved"));
    }

    int size() {
        return sizeBelow + (item != null ? 1 : 0);
    }

    private int values() {
        return valuesBelow + (hasValue() ? 1 : 0);
    }

    /** Counts the configs that are unresolved, invalid, or a folder too. */
    int faults() {
        return faultsBelow + (isFaulty ? 1 : 0);
    }

    private Map<String, ConfigNode> spellings(String folded) {
        Map<String, ConfigNode> found = children.get(folded);
        return found != null ? found : Map.of();
    }

    ConfigNode at(String key) {
        ConfigNode node = this;
        for (String name : key.split("/", -1)) {
            node = node.spellings(fold(name)).getOrDefault(name, EMPTY);
        }
        return node;
    }

    /** Applies changes whose keys continue below this node at the index {@code start}. */
    ConfigNode with(Iterable<JsonNode> changes, int start) {
        JsonNode own = item;
        Map<String, List<JsonNode>> below = new HashMap<>();
        for (JsonNode change : changes) {
            String key = keyOf(change);
            if (start > key.length()) {
                own = change.path("deleted").asBoolean() ? null : change;
            } else {
                int slash = key.indexOf('/', start);
                below.computeIfAbsent(key.substring(start, slash < 0 ? key.length() : slash),
                        name -> new ArrayList<>()).add(change);
            }
        }
        Map<String, Map<String, ConfigNode>> next = new HashMap<>();
        int size = sizeBelow;
        int values = valuesBelow;
        int faults = faultsBelow;
        for (Map.Entry<String, List<JsonNode>> group : below.entrySet()) {
            String name = group.getKey();
            Map<String, ConfigNode> all =
                    next.computeIfAbsent(fold(name), folded -> new HashMap<>(spellings(folded)));
            ConfigNode old = all.getOrDefault(name, EMPTY);
            ConfigNode child = old.with(group.getValue(), start + name.length() + 1);
            all.compute(name, (key, ignored) -> child.size() > 0 ? child : null);
            size += child.size() - old.size();
            values += child.values() - old.values();
            faults += child.faults() - old.faults();
        }
        next.replaceAll((folded, all) -> all.isEmpty() ? null : Map.copyOf(all));
        return new ConfigNode(own, children.with(next), size, values, faults);
    }

    private void walk(Consumer<ConfigNode> visit) {
        if (item != null) {
            visit.accept(this);
        }
        children.forEach((folded, all) -> all.values().forEach(child -> child.walk(visit)));
    }

    private List<ConfigNode> sorted() {
        List<ConfigNode> nodes = new ArrayList<>(size());
        walk(nodes::add);
        nodes.sort(Comparator.comparing(node -> keyOf(node.item)));
        return nodes;
    }

    /** Returns the configs, sorted by key. */
    List<JsonNode> items() {
        return sorted().stream().map(node -> node.item).toList();
    }

    /** Visits the pairs of configs that may differ. A missing one is null. */
    void compare(ConfigNode other, BiConsumer<JsonNode, JsonNode> visit) {
        if (item != other.item) {
            visit.accept(item, other.item);
        }
        for (String folded : children.changesSince(other.children)) {
            Map<String, ConfigNode> ours = spellings(folded);
            Map<String, ConfigNode> theirs = other.spellings(folded);
            Set<String> names = new HashSet<>(ours.keySet());
            names.addAll(theirs.keySet());
            names.forEach(name -> ours.getOrDefault(name, EMPTY)
                    .compare(theirs.getOrDefault(name, EMPTY), visit));
        }
    }

    /** Throws the error of the first faulty config. */
    void check() {
        if (faults() == 0) {
            return;
        }
        ConfigNode first = sorted().stream().filter(node -> node.isFaulty).findFirst().get();
        View.valueOf(first.item);
        ConfigNode below = first.sorted().stream().skip(1).filter(ConfigNode::hasValue)
                .findFirst().get();
        throw new ConfmanException(Kind.REFUSED, keyOf(first.item) + " is a value, but "
                + keyOf(below.item) + " makes it a folder; delete or rename one of them");
    }

    /**
     * Merges longer keys into the JSON object of a shorter one, whose part for this node is
     * {@code inherited}. Leaves out what the type cannot read; null takes everything.
     */
    JsonNode value(JsonNode inherited, JavaType type) {
        JsonNode own = hasValue() ? View.valueOf(item) : inherited;
        if (valuesBelow == 0) {
            return own;
        }
        ObjectNode folder = own instanceof ObjectNode object ? object : Json.object();
        Map<String, JavaType> wanted = Binder.componentsOf(type);
        List<Map.Entry<String, ConfigNode>> chosen = new ArrayList<>();
        if (wanted == null) {
            children.forEach((folded, all) -> chosen.addAll(all.entrySet()));
        } else {
            wanted.keySet().forEach(folded -> chosen.addAll(spellings(folded).entrySet()));
        }
        // Maps get their entries in the order of the keys.
        chosen.sort(Comparator.comparing(
                child -> child.getValue().hasValue() ? child.getKey() : child.getKey() + "/"));
        for (Map.Entry<String, ConfigNode> child : chosen) {
            JsonNode value = child.getValue().value(folder.get(child.getKey()),
                    wanted == null ? null : wanted.get(fold(child.getKey())));
            if (value != null) {
                folder.set(child.getKey(), value);
            }
        }
        return folder;
    }
}
