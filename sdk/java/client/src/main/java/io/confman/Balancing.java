package io.confman;

import io.confman.ConfmanException.Kind;
import java.time.Duration;

/**
 * How {@link Service#pick} chooses an instance.
 *
 * @param byWeight whether each instance gets a share in proportion to its weight
 * @param zone the zone whose instances are used while it has a usable one; empty for none
 * @param avoidFor how long an instance is avoided after {@link Service#reportFailure}
 */
public record Balancing(boolean byWeight, String zone, Duration avoidFor) {
    private static final Duration AVOID_FOR = Duration.ofSeconds(30);

    public Balancing {
        zone = zone == null ? "" : zone;
        if (avoidFor.isNegative()) {
            throw new ConfmanException(Kind.INVALID, "avoidFor must not be negative");
        }
    }

    /** Takes the instances in turn. */
    public static Balancing roundRobin() {
        return new Balancing(false, "", AVOID_FOR);
    }

    /** Takes the instances by their weights. The weight 0 is chosen only if all have it. */
    public static Balancing weighted() {
        return new Balancing(true, "", AVOID_FOR);
    }

    public Balancing zone(String preferred) {
        return new Balancing(byWeight, preferred, avoidFor);
    }

    public Balancing avoidFor(Duration duration) {
        return new Balancing(byWeight, zone, duration);
    }
}
