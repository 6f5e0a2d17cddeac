package io.confman.testing;

import static java.nio.charset.StandardCharsets.UTF_8;

import com.fasterxml.jackson.databind.JsonNode;
import com.fasterxml.jackson.databind.ObjectMapper;
import com.fasterxml.jackson.databind.node.ArrayNode;
import com.fasterxml.jackson.databind.node.ObjectNode;
import io.confman.Backend;
import io.confman.Instance;
import java.io.ByteArrayInputStream;
import java.net.URI;
import java.net.URLDecoder;
import java.util.ArrayList;
import java.util.HashMap;
import java.util.HashSet;
import java.util.LinkedHashMap;
import java.util.List;
import java.util.Map;
import java.util.Set;
import java.util.TreeMap;
import java.util.function.Supplier;

/** The part of the server's API that a client uses, in memory, with one environment. */
final class FakeServer implements Backend {
    private static final ObjectMapper JSON = new ObjectMapper();
    private static final long PING_MS = 365 * 86_400_000L;

    private final Map<String, ObjectNode> configs = new TreeMap<>();
    private final Map<String, ObjectNode> flags = new TreeMap<>();
    private final Map<String, Map<Instance, Integer>> instances = new HashMap<>();
    private final Map<String, JsonNode> registrations = new LinkedHashMap<>();
    private final List<Subscriber> subscribers = new ArrayList<>();
    private final FakeLocks locks = new FakeLocks();
    private final List<FakeConfman.Outcome> outcomes = new ArrayList<>();
    private long revision = 1;

    /** Each message has the whole state, and is sent only if that differs from the last one. */
    private record Subscriber(FakeStream stream, Supplier<ObjectNode> state, ObjectNode sent) { }

    void setFlag(String name, Object value) {
        change(() -> {
            ObjectNode flag = JSON.createObjectNode().put("name", name).put("rule", 0);
            flag.putArray("results").addObject().put("reason", "STATIC")
                    .set("value", JSON.valueToTree(value));
            return value == null ? flags.remove(name) : flags.put(name, flag);
        });
    }

    @Override
    public synchronized void track(String metric, Map<String, ?> context, double value) {
        outcomes.add(new FakeConfman.Outcome(metric, new HashMap<>(context), value));
    }

    synchronized List<FakeConfman.Outcome> tracked() {
        return List.copyOf(outcomes);
    }

    FakeLocks locks() {
        return locks;
    }

    void setInstances(String service, Map<Instance, Integer> weights) {
        change(() -> instances.put(service, new LinkedHashMap<>(weights)));
    }

    synchronized List<Instance> registered(String service) {
        return registrationsOf(service).stream().map(FakeServer::instanceOf).toList();
    }

    private List<JsonNode> registrationsOf(String service) {
        return registrations.values().stream()
                .filter(each -> each.path("service").asText().equals(service)).toList();
    }

    private static Instance instanceOf(JsonNode registration) {
        return JSON.convertValue(registration.<ObjectNode>deepCopy()
                .retain("host", "port", "zone", "tags", "metadata"), Instance.class);
    }

    @Override
    public Answer send(URI uri, JsonNode body) {
        String path = uri.getPath();
        if (path.startsWith("/v1/config/")) {
            return read(path.substring("/v1/config/".length()));
        }
        if (path.startsWith("/v1/subscribe/")) {
            return acknowledge(Integer.parseInt(path.substring("/v1/subscribe/".length())));
        }
        if (path.startsWith("/v1/locks/")) {
            String[] parts = path.substring("/v1/locks/".length()).split(":");
            Map<String, String> query = queryOf(uri);
            return answer(200, body != null ? locks.act(parts[0], parts[parts.length - 1], body)
                    : locks.read(parts[0], Long.parseLong(query.getOrDefault("token", "0")),
                            Long.parseLong(query.getOrDefault("wait_ms", "0"))));
        }
        return switch (path) {
            case "/v1/subscribe" -> subscribe(uri);
            case "/v1/txn" -> change(() -> transact(body.path("changes")));
            case "/v1/register" -> change(() -> {
                String id = body.path("service").asText() + "/" + instanceOf(body).address();
                registrations.put(id, body);
                return answer(200, JSON.createObjectNode().put("instance_id", id));
            });
            case "/v1/deregister" -> change(() -> {
                registrations.remove(body.path("instance_id").asText());
                return answer(204, "");
            });
            case "/v1/heartbeat", "/v1/flag-usage" -> answer(204, "");
            default -> problem(404, "not_found", "the test double has no route " + path);
        };
    }

    private synchronized Answer read(String key) {
        return configs.containsKey(key) ? answer(200, configs.get(key))
                : problem(404, "config_not_found", "there is no config with this key");
    }

    private Answer transact(JsonNode changes) {
        Set<String> keys = new HashSet<>();
        for (JsonNode change : changes) {
            String key = change.path("key").asText();
            long version = versionOf(key);
            if (key.isEmpty() || !keys.add(key)) {
                return problem(400, "bad_request", "the key \"" + key + "\" is empty or repeated");
            }
            if (change.path("if_version").asLong(version) != version
                    || change.has("op") && version == 0) {
                ObjectNode conflict = JSON.createObjectNode().put("code", "precondition")
                        .put("detail", key + (version == 0 ? " does not exist" : " has changed"));
                conflict.putArray("errors").addObject().put("version", version);
                return answer(412, conflict);
            }
        }
        for (JsonNode change : changes) {
            String key = change.path("key").asText();
            if (change.has("op")) {
                configs.remove(key);
            } else if (versionOf(key) == 0
                    || !configs.get(key).path("value").equals(change.path("value"))) {
                configs.put(key, change.<ObjectNode>deepCopy().retain("key", "value", "type")
                        .put("version", versionOf(key) + 1));
            }
        }
        return answer(200, "{}");
    }

    private long versionOf(String key) {
        return configs.containsKey(key) ? configs.get(key).path("version").asLong() : 0;
    }

    private static Map<String, String> queryOf(URI uri) {
        Map<String, String> query = new HashMap<>();
        if (uri.getRawQuery() != null) {
            for (String pair : uri.getRawQuery().split("&")) {
                String[] parts = pair.split("=", 2);
                query.put(parts[0], URLDecoder.decode(parts[1], UTF_8));
            }
        }
        return query;
    }

    private synchronized Answer subscribe(URI uri) {
        Map<String, String> query = queryOf(uri);
        FakeStream stream = new FakeStream();
        stream.add(JSON.createObjectNode().put("type", "welcome").put("resolve", true)
                .put("restart", true).put("flags", true).put("digest", true)
                .put("ping_ms", PING_MS)
                .put("stream", subscribers.size()));
        if (query.containsKey("topic")) {
            stream.start(); // A feed of configs starts with its first acknowledgement.
        }
        subscribers.add(new Subscriber(stream, () -> stateFor(query), JSON.createObjectNode()));
        publish();
        return new Answer(200, stream);
    }

    private synchronized Answer acknowledge(int stream) {
        subscribers.get(stream).stream().start();
        return answer(204, "");
    }

    private ObjectNode stateFor(Map<String, String> query) {
        String type = query.getOrDefault("topic", "view");
        ObjectNode message = JSON.createObjectNode().put("type", type).put("full", true);
        if (type.equals("flags")) {
            message.putArray("flags").addAll(flags.values());
        } else if (type.equals("services")) {
            Map<Instance, Integer> all =
                    new LinkedHashMap<>(instances.getOrDefault(query.get("service"), Map.of()));
            registrationsOf(query.get("service")).forEach(each ->
                    all.put(instanceOf(each), each.at("/weights/passing").asInt(1)));
            ArrayNode up = message.putArray("up");
            all.forEach((instance, weight) -> up.add(JSON.<ObjectNode>valueToTree(instance)
                    .put("id", instance.address()).put("weight", weight)));
        } else {
            message.putArray("configs").addAll(configs.values().stream()
                    .filter(item -> item.path("key").asText().startsWith(query.get("prefix")))
                    .toList());
        }
        return message;
    }

    private void publish() {
        for (Subscriber each : subscribers) {
            ObjectNode state = each.stream().isClosed() ? each.sent() : each.state().get();
            if (!state.equals(each.sent())) {
                each.sent().setAll(state);
                each.stream().add(state.put("revision", revision));
            }
        }
    }

    /** Makes a change, and waits until the listeners have handled it and their own changes. */
    private <T> T change(Supplier<T> action) {
        T result;
        List<FakeStream> streams;
        synchronized (this) {
            result = action.get();
            revision++;
            publish();
            streams = subscribers.stream().map(Subscriber::stream).toList();
        }
        // A listener that writes cannot wait for itself.
        boolean busy = streams.stream().noneMatch(s -> s.isFollowedBy(Thread.currentThread()));
        try {
            while (busy) {
                long before = revision();
                for (FakeStream stream : streams) {
                    stream.awaitHandled();
                }
                busy = revision() != before;
            }
        } catch (InterruptedException e) {
            Thread.currentThread().interrupt();
        }
        return result;
    }

    private synchronized long revision() {
        return revision;
    }

    private static Answer problem(int status, String code, String detail) {
        return answer(status, JSON.createObjectNode().put("code", code).put("detail", detail));
    }

    private static Answer answer(int status, Object body) {
        return new Answer(status, new ByteArrayInputStream(body.toString().getBytes(UTF_8)));
    }
}
