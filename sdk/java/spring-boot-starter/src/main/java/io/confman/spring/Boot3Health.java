package io.confman.spring;

import io.confman.ConfigFeed;
import java.util.List;
import org.springframework.boot.actuate.health.Health;
import org.springframework.boot.actuate.health.HealthIndicator;

/** The health indicator for Spring Boot 3. */
record Boot3Health(List<ConfigFeed> feeds) implements HealthIndicator {
    @Override
    public Health health() {
        HealthReport report = HealthReport.of(feeds);
        return Health.status(report.status()).withDetails(report.details()).build();
    }
}
