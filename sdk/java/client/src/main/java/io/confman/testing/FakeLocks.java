package io.confman.testing;

import com.fasterxml.jackson.databind.JsonNode;
import com.fasterxml.jackson.databind.node.JsonNodeFactory;
import com.fasterxml.jackson.databind.node.ObjectNode;
import java.util.ArrayList;
import java.util.HashMap;
import java.util.HashSet;
import java.util.List;
import java.util.Map;
import java.util.Set;
import java.util.concurrent.TimeUnit;
import java.util.function.BooleanSupplier;

/** The server's locks in memory. They never expire. */
final class FakeLocks {
    private static final long HANG_MS = 60_000;

    private final Map<String, List<Place>> queues = new HashMap<>();
    /** The IDs that are released. A request that was under way must not queue them again. */
    private final Set<String> released = new HashSet<>();
    private long lastToken;

    private record Place(String id, String value, long token) { }

    synchronized ObjectNode act(String name, String action, JsonNode body) {
        String id = body.path("id").asText();
        List<Place> queue = queueOf(name);
        BooleanSupplier holds = () -> !queue.isEmpty() && queue.get(0).id().equals(id);
        if (action.equals("release")) {
            released.add(id);
            queue.removeIf(place -> place.id().equals(id));
            notifyAll();
        } else if (action.equals("renew")) {
            await(() -> !holds.getAsBoolean(), body.path("wait_ms").asLong());
        } else if (!released.contains(id)) {
            if (queue.stream().noneMatch(place -> place.id().equals(id))) {
                queue.add(new Place(id, body.path("value").asText(), ++lastToken));
                notifyAll();
            }
            await(holds, body.path("wait_ms").asLong());
        }
        return JsonNodeFactory.instance.objectNode().put("held", holds.getAsBoolean())
                .put("token", tokenOf(name)).put("fence", name + ":" + tokenOf(name));
    }

    synchronized ObjectNode read(String name, long knownToken, long waitMs) {
        await(() -> tokenOf(name) != knownToken, waitMs);
        ObjectNode answer = JsonNodeFactory.instance.objectNode().putNull("holder");
        queueOf(name).stream().limit(1).forEach(holder -> answer.putObject("holder")
                .put("token", holder.token()).put("value", holder.value()));
        return answer;
    }

    /** A holder releases a lost lock after it has called its listeners, so this waits for that. */
    synchronized void lose(String name) {
        if (queueOf(name).isEmpty()) {
            throw new IllegalStateException("nobody holds the lock " + name);
        }
        String id = queueOf(name).remove(0).id();
        notifyAll();
        if (!await(() -> released.contains(id), HANG_MS)) {
            throw new IllegalStateException("a listener of the lock " + name + " has not returned");
        }
    }

    private List<Place> queueOf(String name) {
        return queues.computeIfAbsent(name, absent -> new ArrayList<>());
    }

    private long tokenOf(String name) {
        return queueOf(name).isEmpty() ? 0 : queueOf(name).get(0).token();
    }

    /** Returns false if the time has run out. A listener may well interrupt the test's thread. */
    private boolean await(BooleanSupplier condition, long waitMs) {
        long deadline = System.nanoTime() + TimeUnit.MILLISECONDS.toNanos(waitMs);
        try {
            while (!condition.getAsBoolean()) {
                if (deadline - System.nanoTime() <= 0) {
                    return false;
                }
                TimeUnit.NANOSECONDS.timedWait(this, deadline - System.nanoTime());
            }
        } catch (InterruptedException e) {
            Thread.currentThread().interrupt();
        }
        return true;
    }
}
