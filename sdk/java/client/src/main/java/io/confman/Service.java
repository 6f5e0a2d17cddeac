package io.confman;

import com.fasterxml.jackson.databind.JsonNode;
import com.fasterxml.jackson.databind.node.ObjectNode;
import io.confman.ConfmanException.Kind;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.Set;
import java.util.TreeMap;
import java.util.concurrent.CopyOnWriteArrayList;
import java.util.function.Consumer;

/** The live list of a service's callable instances. It stays as it is while no server answers. */
public final class Service {
    private final String name;
    private final Options options;
    private final Set<ConfigFeed> feeds;
    private final Map<String, JsonNode> items = new TreeMap<>();
    private final List<Consumer<List<Instance>>> listeners = new CopyOnWriteArrayList<>();
    private final Balancer balancer;
    /** Null without a cache key. */
    private final CacheFile cache;
    private volatile boolean answered;
    private boolean saveFailed;
    private volatile List<Instance> instances = List.of();

    Service(String name, Options options, Set<ConfigFeed> feeds, Balancer balancer,
            CacheFile cache) {
        this.cache = cache;
        this.balancer = balancer;
        this.name = name;
        this.options = options;
        this.feeds = feeds;
    }

    public List<Instance> instances() {
        return instances;
    }

    /** Returns the next instance, by the service's {@link Balancing}. Throws if there is none. */
    public Instance pick() {
        Instance next = balancer.pick();
        if (next == null) {
            throw new ConfmanException(Kind.UNAVAILABLE,
                    "the service " + name + " has no instance that can be called"
                            + (answered ? "" : ": no server has answered yet"));
        }
        return next;
    }

    /** Makes {@link #pick} avoid an instance for a while, unless all instances are avoided. */
    public void reportFailure(Instance instance) {
        balancer.avoid(instance);
    }

    /** Calls the listener with the current list, and then at each change. */
    public synchronized Service subscribe(Consumer<List<Instance>> listener) {
        listener.accept(instances);
        listeners.add(listener);
        return this;
    }

    /** Takes the cached instances, if there are any. Returns what to tell the application. */
    synchronized String startWithoutServer() {
        String empty = "the service " + name + " has no instances yet";
        try {
            if (cache == null || !cache.exists()) {
                return empty;
            }
            JsonNode file = cache.read();
            if (!file.path("service").asText().equals(name)) {
                throw cache.unusable("is for another service");
            }
            file.path("instances").forEach(this::put);
            publish();
            return "the service " + name + " started from cache file " + cache.path();
        } catch (ConfmanException e) {
            return empty + "; " + e.getMessage();
        }
    }

    synchronized void apply(JsonNode message) {
        if (message.path("full").asBoolean()) {
            items.clear();
        }
        message.path("down").forEach(id -> items.remove(id.asText()));
        message.path("up").forEach(this::put);
        message.path("changed").forEach(this::put);
        answered = true;
        if (cache != null) {
            save();
        }
        publish();
    }

    private void put(JsonNode item) {
        items.put(item.path("id").asText(), item);
    }

    private void save() {
        ObjectNode content = Json.object().put("service", name).put("namespace", "");
        content.putArray("instances").addAll(items.values());
        try {
            cache.replace(content);
            saveFailed = false;
        } catch (ConfmanException e) {
            if (!saveFailed) {
                options.report(e);
            }
            saveFailed = true;
        }
    }

    private void publish() {
        Map<String, Instance> byId = new TreeMap<>();
        Map<String, Integer> weights = new HashMap<>();
        items.forEach((id, item) -> {
            byId.put(id, Json.MAPPER.convertValue(item, Instance.class));
            weights.put(id, item.path("weight").asInt(1));
        });
        balancer.update(byId, weights);
        List<Instance> next = List.copyOf(byId.values());
        if (next.equals(instances)) {
            return;
        }
        instances = next;
        for (Consumer<List<Instance>> listener : listeners) {
            try {
                listener.accept(next);
            } catch (Exception | Error e) {
                options.report(new ConfmanException(Kind.REFUSED,
                        "a listener of the service " + name + " failed: "
                                + View.redact(e.toString(), ConfigFeed.viewsOf(feeds))));
            }
        }
    }
}
