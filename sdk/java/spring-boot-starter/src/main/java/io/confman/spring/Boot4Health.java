package io.confman.spring;

import io.confman.ConfigFeed;
import java.util.List;
import org.springframework.boot.health.contributor.Health;
import org.springframework.boot.health.contributor.HealthIndicator;

/** The health indicator for Spring Boot 4. */
record Boot4Health(List<ConfigFeed> feeds) implements HealthIndicator {
    @Override
    public Health health() {
        HealthReport report = HealthReport.of(feeds);
        return Health.status(report.status()).withDetails(report.details()).build();
    }
}
