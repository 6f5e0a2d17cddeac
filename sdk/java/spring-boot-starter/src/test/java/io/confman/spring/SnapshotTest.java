package io.confman.spring;

import static org.junit.jupiter.api.Assertions.assertEquals;

import java.util.List;
import java.util.Map;
import java.util.Set;
import org.junit.jupiter.api.Test;
import org.springframework.boot.context.properties.source.ConfigurationPropertyName;
import org.springframework.boot.env.RandomValuePropertySource;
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

    @Test
    void aMapKeyThatIsRenamedByCaseIsAChange() {
        GenericApplicationContext context = new GenericApplicationContext();
        context.getEnvironment().getPropertySources()
                .addLast(new MapPropertySource("import", Map.of("limits.eu", "1")));
        Snapshot renamed = new Snapshot(context, List.of(),
                new MapPropertySource("import", Map.of("limits.EU", "1")));
        assertEquals(Set.of(ConfigurationPropertyName.of("limits.eu")),
                renamed.differences(new Snapshot(context, List.of(), null)));
    }

    @Test
    void onlyTheConfiguredPartOfARandomValueChanges() {
        GenericApplicationContext context = new GenericApplicationContext();
        MutablePropertySources sources = context.getEnvironment().getPropertySources();
        sources.addLast(new RandomValuePropertySource());
        sources.addLast(new MapPropertySource("import", Map.of("name", "a")));
        sources.addLast(new MapPropertySource("file", Map.of("id", "${random.uuid}",
                "queue", "q-${id}", "consumer", "${name}-${random.int[1,9999]}")));
        Snapshot renamed = new Snapshot(context, List.of(),
                new MapPropertySource("import", Map.of("name", "b")));
        assertEquals(List.of("consumer", "name"),
                renamed.differences(new Snapshot(context, List.of(), null)).stream()
                        .map(Object::toString).sorted().toList());
    }
}
