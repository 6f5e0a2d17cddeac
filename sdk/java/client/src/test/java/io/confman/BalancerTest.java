package io.confman;

import static org.junit.jupiter.api.Assertions.assertEquals;

import java.time.Duration;
import java.util.Map;
import java.util.stream.Collectors;
import java.util.stream.Stream;
import org.junit.jupiter.api.Test;

class BalancerTest {
    private static final Map<String, Instance> ALL = Map.of(
            "a", new Instance("a", 1, "east", null, null),
            "b", new Instance("b", 1, "east", null, null),
            "c", new Instance("c", 1, "west", null, null));

    private long nowNanos;

    private Balancer balancer(Balancing balancing, int a, int b, int c) {
        Balancer balancer = new Balancer(balancing, () -> nowNanos);
        balancer.update(ALL, Map.of("a", a, "b", b, "c", c));
        return balancer;
    }

    private static String picks(Balancer balancer) {
        return Stream.generate(balancer::pick).limit(6).map(Instance::host).sorted()
                .collect(Collectors.joining());
    }

    @Test
    void weightsCountOnlyByOption() {
        assertEquals("aabbcc", picks(balancer(Balancing.roundRobin(), 5, 1, 0)));
        assertEquals("aaaaab", picks(balancer(Balancing.weighted(), 5, 1, 0)));
        assertEquals("aabbcc", picks(balancer(Balancing.weighted(), 0, 0, 0)));
        assertEquals("aaaaab", picks(balancer(Balancing.weighted().zone("west"), 5, 1, 0)));
    }

    @Test
    void aFailingInstanceIsAvoidedForAWhile() {
        Balancer balancer = balancer(Balancing.roundRobin().zone("west"), 1, 1, 1);
        assertEquals("cccccc", picks(balancer));
        balancer.avoid(ALL.get("c"));
        nowNanos = Duration.ofSeconds(29).toNanos();
        assertEquals("aaabbb", picks(balancer));
        nowNanos = Duration.ofSeconds(30).toNanos();
        assertEquals("cccccc", picks(balancer));
        ALL.values().forEach(balancer::avoid);
        assertEquals("cccccc", picks(balancer));
    }
}
