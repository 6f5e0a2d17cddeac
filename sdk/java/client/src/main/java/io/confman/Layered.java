package io.confman;

import java.util.HashMap;
import java.util.HashSet;
import java.util.Map;
import java.util.Set;
import java.util.function.BiConsumer;

/**
 * An immutable map whose changed versions share most of their memory. Changes collect in a small
 * map, which is merged into a new base when its size exceeds the square root of the base's.
 */
final class Layered<V> {
    private final Map<String, V> base;
    /** Null hides an entry of the base. */
    private final Map<String, V> recent;

    Layered() {
        this(new HashMap<>(), new HashMap<>());
    }

    private Layered(Map<String, V> base, Map<String, V> recent) {
        this.base = base;
        this.recent = recent;
    }

    V get(String key) {
        return recent.containsKey(key) ? recent.get(key) : base.get(key);
    }

    /** Counts a recently changed entry twice. */
    int roughSize() {
        return base.size() + recent.size();
    }

    void forEach(BiConsumer<String, V> visit) {
        base.forEach((key, value) -> {
            if (!recent.containsKey(key)) {
                visit.accept(key, value);
            }
        });
        recent.forEach((key, value) -> {
            if (value != null) {
                visit.accept(key, value);
            }
        });
    }

    /** Returns the map after the changes, in which null deletes a key. */
    Layered<V> with(Map<String, V> changes) {
        if (changes.isEmpty()) {
            return this;
        }
        Layered<V> next = new Layered<>(base, new HashMap<>(recent));
        next.recent.putAll(changes);
        if (next.recent.size() <= Math.sqrt(base.size())) {
            return next;
        }
        Layered<V> merged = new Layered<>();
        next.forEach(merged.base::put);
        return merged;
    }

    /** Returns the keys that were added, replaced or deleted. */
    Set<String> changesSince(Layered<V> old) {
        Set<String> keys = new HashSet<>();
        BiConsumer<String, V> compare = (key, ignored) -> {
            if (get(key) != old.get(key)) {
                keys.add(key);
            }
        };
        recent.forEach(compare);
        old.recent.forEach(compare);
        if (base != old.base) {
            base.forEach(compare);
            old.base.forEach(compare);
        }
        return keys;
    }
}
