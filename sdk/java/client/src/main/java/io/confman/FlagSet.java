package io.confman;

import com.fasterxml.jackson.databind.JsonNode;
import com.fasterxml.jackson.databind.node.ArrayNode;
import com.fasterxml.jackson.databind.node.ObjectNode;
import java.util.ArrayList;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.Set;
import java.util.TreeSet;
import java.util.concurrent.atomic.LongAdder;
import java.util.function.Function;

/** The compiled flags of an environment at one revision. Immutable. */
final class FlagSet {
    static final FlagSet EMPTY = new FlagSet(Json.object(), new Layered<>());
    private static final int DEPTH_MAX = 8;

    private final JsonNode shared;
    private final Layered<Flag> flags;

    private record Flag(JsonNode source, Rules.Rule rule, Evaluation[] results, LongAdder count) { }

    private FlagSet(JsonNode shared, Layered<Flag> flags) {
        this.shared = shared;
        this.flags = flags;
    }

    /** Returns the set after a message of type flags. Unchanged flags are not compiled again. */
    FlagSet apply(JsonNode message, Function<String, LongAdder> counters) {
        boolean full = message.path("full").asBoolean();
        JsonNode nextShared = !full ? shared
                : message.path("shared").isObject() ? message.get("shared") : Json.object();
        boolean sameShared = nextShared.equals(shared);
        Rules rules = new Rules(nextShared);
        Map<String, Flag> next = new HashMap<>();
        for (JsonNode source : message.path("flags")) {
            String name = source.path("name").asText();
            Flag old = flags.get(name);
            if (source.path("deleted").asBoolean()) {
                next.put(name, null);
            } else if (old != null && old.source().equals(source)
                    && (sameShared || !source.path("rule").toString().contains("\"shared\""))) {
                next.put(name, old);
            } else {
                List<Evaluation> results = new ArrayList<>();
                source.path("results").forEach(result ->
                        results.add(Evaluation.of(name, result, Evaluation.Source.LOCAL)));
                next.put(name, new Flag(source, rules.compile(source.path("rule")),
                        results.toArray(Evaluation[]::new), counters.apply(name)));
            }
        }
        return new FlagSet(nextShared, (full ? EMPTY.flags : flags).with(next));
    }

    /** Returns a message from which {@link #apply} makes this set again. */
    ObjectNode toJson() {
        ObjectNode message = Json.object().put("full", true).set("shared", shared);
        ArrayNode sources = message.putArray("flags");
        flags.forEach((name, flag) -> sources.add(flag.source()));
        return message;
    }

    /** Returns the flags that {@link #apply} has added, compiled again or deleted. */
    Set<String> differences(FlagSet before) {
        return new TreeSet<>(flags.changesSince(before.flags));
    }

    int roughSize() {
        return flags.roughSize();
    }

    boolean has(String name) {
        return flags.get(name) != null;
    }

    /** Evaluates and counts a flag. Returns null if there is none, or throws {@link GiveUp}. */
    Evaluation evaluate(String name, Map<String, ?> context) {
        Flag flag = flags.get(name);
        if (flag == null) {
            return null;
        }
        Run run = new Run(context);
        Evaluation result = run.choose(flag);
        flag.count().increment();
        if (run.prerequisites != null) {
            run.prerequisites.forEach(each -> each.count().increment());
        }
        return result;
    }

    /** One evaluation. If it gives up, the server counts the prerequisites, so they wait here. */
    private final class Run implements Rules.Scope {
        private final Map<String, ?> context;
        private List<Flag> prerequisites;
        private int depth;

        Run(Map<String, ?> context) {
            this.context = context;
        }

        Evaluation choose(Flag flag) {
            if (flag.rule().apply(context, this) instanceof Double index && index >= 0
                    && index < flag.results().length) {
                return flag.results()[index.intValue()];
            }
            throw GiveUp.INSTANCE;
        }

        @Override
        public String variantOf(String name) {
            Flag flag = flags.get(name);
            GiveUp.unless(flag != null && ++depth < DEPTH_MAX);
            Evaluation result = choose(flag);
            depth--;
            GiveUp.unless(result.errorCode() == null);
            prerequisites = prerequisites != null ? prerequisites : new ArrayList<>();
            prerequisites.add(flag);
            return result.variant();
        }
    }
}
