package io.confman;

import java.time.Duration;
import java.util.ArrayList;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.concurrent.ThreadLocalRandom;
import java.util.function.LongSupplier;
import java.util.function.Predicate;

/** Chooses among the instances of one service. */
final class Balancer {
    private final Balancing balancing;
    private final LongSupplier clock;
    /** When each avoided address was reported, in nanoseconds. */
    private final Map<String, Long> failures = new HashMap<>();
    private List<Member> members = List.of();
    private List<Member> candidates = List.of();
    /** The credits of smooth weighted round robin, one for each candidate. */
    private long[] credits = {};
    private long turn = ThreadLocalRandom.current().nextInt();

    private record Member(Instance instance, int weight) { }

    Balancer(Balancing balancing, LongSupplier clock) {
        this.balancing = balancing;
        this.clock = clock;
    }

    synchronized void update(Map<String, Instance> byId, Map<String, Integer> weights) {
        members = new ArrayList<>();
        byId.forEach((id, instance) ->
                members.add(new Member(instance, balancing.byWeight() ? weights.get(id) : 1)));
        select();
    }

    synchronized void avoid(Instance instance) {
        if (failures.put(instance.address(), clock.getAsLong()) == null) {
            select();
        }
    }

    /** Returns null if there is no instance. */
    synchronized Instance pick() {
        if (!failures.isEmpty() && failures.values().removeIf(this::hasExpired)) {
            select();
        }
        if (candidates.isEmpty()) {
            return null;
        }
        if (!balancing.byWeight()) {
            return candidates.get(Math.floorMod(turn++, candidates.size())).instance();
        }
        int best = Math.floorMod(turn, candidates.size()); // so that clients break ties differently
        long total = 0;
        for (int i = 0; i < credits.length; i++) {
            int weight = Math.max(1, candidates.get(i).weight());
            credits[i] += weight;
            total += weight;
        }
        for (int i = 0; i < credits.length; i++) {
            best = credits[i] > credits[best] ? i : best;
        }
        credits[best] -= total;
        return candidates.get(best).instance();
    }

    private boolean hasExpired(long reportedNanos) {
        return Duration.ofNanos(clock.getAsLong() - reportedNanos)
                .compareTo(balancing.avoidFor()) >= 0;
    }

    private void select() {
        List<Member> next =
                prefer(members, each -> !failures.containsKey(each.instance().address()));
        next = prefer(next, each -> each.weight() > 0);
        if (!balancing.zone().isEmpty()) {
            next = prefer(next, each -> each.instance().zone().equals(balancing.zone()));
        }
        if (!next.equals(candidates)) {
            candidates = next;
            credits = new long[next.size()];
        }
    }

    /** Returns the members that pass the test, or all if none does. */
    private static List<Member> prefer(List<Member> all, Predicate<Member> test) {
        List<Member> passing = all.stream().filter(test).toList();
        return passing.isEmpty() ? all : passing;
    }
}
