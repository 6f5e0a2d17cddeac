package io.confman.spring;

import static org.junit.jupiter.api.Assertions.assertEquals;

import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.UUID;
import java.util.stream.Collectors;
import java.util.stream.Stream;
import org.junit.jupiter.api.Test;
import org.springframework.boot.context.properties.source.ConfigurationPropertyName;

class PropertiesBeanTest {
    static final class Db {
        private final Map<String, String> tags = new HashMap<>();
        private String password = "old";
        private int size;

        public void setPassword(String password) {
            this.password = password;
        }

        public Map<String, String> getTags() {
            return tags;
        }

        int getSize() {
            return size;
        }

        void setSize(int size) {
            this.size = size;
        }
    }

    static final class Generated {
        private UUID id = UUID.randomUUID();
        private int idleMillis;

        void setId(UUID id) {
            this.id = id;
        }

        void setIdleMillis(int idleMillis) {
            this.idleMillis = idleMillis;
        }

        void setIdleSeconds(int seconds) {
            idleMillis = seconds * 1000;
        }
    }

    private static void update(Object bean, Object before, Object after, String... changed) {
        new PropertiesBean("db", bean.getClass(), ConfigurationPropertyName.of("db"), false)
                .update(bean, before, after, Stream.of(changed).map(ConfigurationPropertyName::of)
                        .collect(Collectors.toSet()));
    }

    @Test
    void keepsAGeneratedValueUntilItIsConfigured() {
        Generated bean = new Generated();
        UUID id = bean.id;
        Generated after = new Generated();
        after.setIdleSeconds(2);
        update(bean, new Generated(), after, "db.idle-seconds");
        assertEquals(List.of(id, 2000), List.of(bean.id, bean.idleMillis));
        update(bean, new Generated(), after, "db.id");
        assertEquals(after.id, bean.id);
    }

    @Test
    void updatesEveryKindOfPropertyThatSpringBinds() {
        Db bean = new Db();
        Db after = new Db();
        after.setPassword("new");
        after.setSize(2);
        after.getTags().put("a", "b");
        update(bean, new Db(), after, "db.password", "db.size", "db.tags.a");
        assertEquals(List.of("new", 2, Map.of("a", "b")),
                List.of(bean.password, bean.size, bean.tags));
    }
}
