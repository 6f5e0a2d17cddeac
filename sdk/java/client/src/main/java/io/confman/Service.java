package io.confman;

import com.fasterxml.jackson.databind.JsonNode;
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
    private final Map<String, Instance> byId = new TreeMap<>();
    private final List<Consumer<List<Instance>>> listeners = new CopyOnWriteArrayList<>();
    private final Map<String, Integer> weights = new HashMap<>();
    private final Balancer balancer;
    private volatile List<Instance> instances = List.of();

    Service(String name, Options options, Set<ConfigFeed> feeds, Balancer balancer) {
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
                    "the service " + name + " has no instance that can be called");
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

    synchronized void apply(JsonNode message) {
        if (message.path("full").asBoolean()) {
            byId.clear();
        }
        message.path("down").forEach(id -> byId.remove(id.asText()));
        for (String list : List.of("up", "changed")) {
            message.path(list).forEach(item -> {
                byId.put(item.path("id").asText(), Json.MAPPER.convertValue(item, Instance.class));
                weights.put(item.path("id").asText(), item.path("weight").asInt(1));
            });
        }
        weights.keySet().retainAll(byId.keySet());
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
