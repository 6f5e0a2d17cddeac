package io.confman;

import com.fasterxml.jackson.databind.JsonNode;
import com.fasterxml.jackson.databind.node.ArrayNode;
import io.confman.ConfmanException.Kind;
import java.nio.charset.StandardCharsets;
import java.util.ArrayList;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.Set;
import java.util.concurrent.ConcurrentHashMap;
import java.util.concurrent.atomic.LongAdder;

/** Counts outcomes for the rollouts that watch them. {@link OutcomeReporter} sends the counts. */
final class Outcomes {
    private static final int EARLY_MAX = 1000;
    private static final int WARNINGS_MAX = 1000;
    private static final int BUCKETS = 64;
    private static final double VALUE_MAX = 1e15;

    private final Options options;
    private final Runnable startReporter;
    private final Set<String> warned = ConcurrentHashMap.newKeySet();
    /** The count, sum and squares since the last report. The map locks one cell at a time. */
    private final Map<Cell, double[]> cells = new ConcurrentHashMap<>();
    /** They count the outcomes that came before the first response. */
    private final List<Runnable> early = new ArrayList<>();
    /** Null until the first response. */
    private volatile Map<String, Metric> metrics;
    /** False while the server has only refused reports, so that no metric is known. */
    private volatile boolean listed;

    private record Metric(boolean isRate, List<Watch> watches) { }

    /** The flag is null for a watch of hosts, and the limit is null unless it has a share. */
    private record Watch(String id, String flagName, FlagSet flag, Double limit) { }

    private record Cell(String watch, String metric, String group, int bucket) { }

    Outcomes(Options options, Runnable startReporter) {
        this.options = options;
        this.startReporter = startReporter;
    }

    void track(String metric, Map<String, ?> context, double value) {
        try {
            if (!(Math.abs(value) <= VALUE_MAX)) {
                warn("the metric " + metric + " needs a finite value of at most 1e15 in size");
            } else if (options.backend() != null) {
                options.backend().track(metric, context == null ? Map.of() : context, value);
            } else if (metrics != null || !keep(metric, context, value)) {
                count(metric, context, value);
            }
        } catch (RuntimeException e) { // from the application's map
            warn("the metric " + metric + " was not counted: " + e.getClass().getName());
        }
    }

    /** Returns false if the first response has arrived meanwhile. */
    private synchronized boolean keep(String metric, Map<String, ?> context, double value) {
        startReporter.run();
        if (metrics == null && early.size() < EARLY_MAX) {
            Map<String, ?> copy = context == null ? null : copyOf(context);
            early.add(() -> track(metric, copy, value));
        } else if (metrics == null) {
            warn("over 1,000 outcomes came before the first response; the rest are lost");
        }
        return metrics == null;
    }

    private static Map<String, ?> copyOf(Map<String, ?> context) {
        Map<String, Object> copy = new HashMap<>();
        context.forEach((name, field) -> {
            try {
                copy.put(name, Values.sorted(field, 0));
            } catch (GiveUp e) {
                copy.put(name, Double.NaN); // A rule gives up only if it reads this field.
            }
        });
        return copy;
    }

    private void count(String name, Map<String, ?> context, double value) {
        boolean isComplete = listed; // It is written after the metrics, so it is read first.
        Metric metric = metrics.get(name);
        if (metric == null && isComplete) {
            warn("the metric " + name + " does not exist in the client's project; create it");
        } else if (metric != null && metric.isRate() && value != 0 && value != 1) {
            warn("the metric " + name + " is a rate, so its value must be 0 or 1");
        } else if (metric != null) {
            for (Watch watch : metric.watches()) {
                Cell cell = watch.flag() == null ? new Cell(watch.id(), name, null, 0)
                        : context == null ? null : place(watch, name, context);
                double x = watch.limit() == null ? value : value > watch.limit() ? 1 : 0;
                if (cell != null) {
                    cells.merge(cell, new double[] {1, x, x * x},
                            (a, b) -> new double[] {a[0] + b[0], a[1] + b[1], a[2] + b[2]});
                }
            }
        }
    }

    /** Reads the targetingKey as the flag's split does. Returns null for a user in no group. */
    private Cell place(Watch watch, String metric, Map<String, ?> context) {
        String problem = "the context has no targetingKey";
        try {
            String key = Values.text(Values.of(context.get("targetingKey")));
            if (!key.isEmpty()) {
                String group = watch.flag().evaluate(watch.flagName(), context).variant();
                return group == null || group.equals("none") ? null
                        : new Cell(watch.id(), metric, group, Math.floorMod(
                                Hashes.murmur3(key.getBytes(StandardCharsets.UTF_8), 0), BUCKETS));
            }
        } catch (GiveUp e) {
            problem = "only a server can evaluate the context";
        }
        warn("the metric " + metric + " was not counted for a flag: " + problem);
        return null;
    }

    /** Takes the metrics and watches of a response. After a refusal, it gets null. */
    void adopt(JsonNode response) {
        Map<String, Metric> next = response != null ? metricsOf(response)
                : metrics != null ? metrics : new HashMap<>();
        List<Runnable> waiting;
        synchronized (this) {
            metrics = next;
            listed |= response != null;
            waiting = List.copyOf(early);
            early.clear();
        }
        waiting.forEach(Runnable::run);
    }

    private static Map<String, Metric> metricsOf(JsonNode response) {
        Map<String, Metric> all = new HashMap<>();
        response.path("metrics").forEach(metric -> all.put(metric.path("name").asText(),
                new Metric(metric.path("kind").asText().equals("rate"), new ArrayList<>())));
        for (JsonNode watch : response.path("watches")) {
            FlagSet flag = !watch.has("flag") ? null : FlagSet.EMPTY.apply(
                    Json.MAPPER.valueToTree(Map.of("flags", List.of(watch.get("flag")))),
                    name -> new LongAdder());
            for (JsonNode metric : watch.path("metrics")) {
                all.computeIfAbsent(metric.path("name").asText(),
                        name -> new Metric(false, new ArrayList<>())).watches().add(new Watch(
                        watch.path("watch").asText(), watch.at("/flag/name").asText(), flag,
                        metric.has("limit") ? metric.get("limit").asDouble() : null));
            }
        }
        return all;
    }

    /** Returns the counts of a report, and resets them. */
    ArrayNode take() {
        ArrayNode counts = Json.MAPPER.createArrayNode();
        Map<Cell, ArrayNode> lists = new HashMap<>();
        for (Cell cell : List.copyOf(cells.keySet())) {
            double[] sums = cells.remove(cell);
            lists.computeIfAbsent(new Cell(cell.watch(), cell.metric(), cell.group(), 0), key -> {
                var count = counts.addObject().put("watch", key.watch())
                        .put("metric", key.metric());
                return (key.group() == null ? count : count.put("group", key.group()))
                        .putArray("cells");
            }).addArray().add(cell.bucket()).add((long) sums[0]).add(sums[1]).add(sums[2]);
        }
        return counts;
    }

    /** Outcomes are frequent, so each problem is reported once. */
    void warn(String problem) {
        if (warned.size() < WARNINGS_MAX && warned.add(problem)) {
            options.report(new ConfmanException(Kind.INVALID, problem));
        }
    }
}
