package io.confman.spring;

import io.confman.ConfigFeed;
import java.util.LinkedHashMap;
import java.util.List;
import java.util.Map;
import java.util.Objects;
import java.util.function.Function;
import java.util.stream.Collectors;
import org.springframework.beans.factory.support.RootBeanDefinition;
import org.springframework.context.ConfigurableApplicationContext;
import org.springframework.core.env.Environment;
import org.springframework.util.ClassUtils;

/**
 * What the health indicator shows. An application that still runs on its last configs is up, so
 * that an outage of confman does not take it out of its load balancer. Only strict reads fail.
 */
record HealthReport(String status, Map<String, Object> details) {
    /** Returns null without Actuator, or if the indicator is switched off. */
    static RootBeanDefinition indicator(ConfigurableApplicationContext context,
            List<ConfigFeed> feeds) {
        Environment environment = context.getEnvironment();
        if (!environment.getProperty("management.health.confman.enabled", Boolean.class, environment
                .getProperty("management.health.defaults.enabled", Boolean.class, true))) {
            return null;
        }
        // Spring Boot 4 has moved the interface. Each class is loaded only if its own is present.
        ClassLoader loader = HealthReport.class.getClassLoader();
        if (ClassUtils.isPresent("org.springframework.boot.health.contributor.Health", loader)) {
            return new RootBeanDefinition(Boot4Health.class, () -> new Boot4Health(feeds));
        }
        return ClassUtils.isPresent("org.springframework.boot.actuate.health.Health", loader)
                ? new RootBeanDefinition(Boot3Health.class, () -> new Boot3Health(feeds)) : null;
    }

    static HealthReport of(List<ConfigFeed> feeds) {
        List<ConfigFeed.Status> all = feeds.stream().map(ConfigFeed::status).toList();
        Map<String, Object> details = new LinkedHashMap<>();
        details.put("connected", all.stream().allMatch(each -> each.endpoint() != null));
        putTexts(details, "endpoint", all, ConfigFeed.Status::endpoint);
        details.put("revision",
                all.stream().mapToLong(ConfigFeed.Status::revision).max().orElse(0));
        details.put("fromCache", all.stream().anyMatch(ConfigFeed.Status::fromCache));
        putTexts(details, "rejected", all, ConfigFeed.Status::rejected);
        putTexts(details, "needsRestart", all, ConfigFeed.Status::needsRestart);
        return new HealthReport(all.stream().allMatch(ConfigFeed.Status::readable) ? "UP" : "DOWN",
                details);
    }

    private static void putTexts(Map<String, Object> details, String name,
            List<ConfigFeed.Status> all, Function<ConfigFeed.Status, String> field) {
        String text = all.stream().map(field).filter(Objects::nonNull).distinct()
                .collect(Collectors.joining("; "));
        if (!text.isEmpty()) {
            details.put(name, text);
        }
    }
}
