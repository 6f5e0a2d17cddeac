package io.confman.spring;

import static org.junit.jupiter.api.Assertions.assertEquals;

import java.util.List;
import java.util.Map;
import java.util.Set;
import org.junit.jupiter.api.Test;
import org.springframework.boot.context.properties.source.ConfigurationPropertyName;
import org.springframework.context.support.GenericApplicationContext;
import org.springframework.core.env.MapPropertySource;
import org.springframework.core.env.MutablePropertySources;

class SnapshotTest {
    @Test
    void aShorterListIsAChangeEvenIfAFileHasTheLongerOne() {
        GenericApplicationContext context = new GenericApplicationContext();
        Map<String, Object> both = Map.of("hosts[0]", "a", "hosts[1]", "b", "port", "1");
        MutablePropertySources sources = context.getEnvironment().getPropertySources();
        sources.addLast(new MapPropertySource("import", both));
        sources.addLast(new MapPropertySource("file", both));
        Snapshot shorter = new Snapshot(context, List.of(),
                new MapPropertySource("import", Map.of("hosts[0]", "a")));
        assertEquals(Set.of(ConfigurationPropertyName.of("hosts[1]")),
                shorter.differences(new Snapshot(context, List.of(), null)));
    }
}
