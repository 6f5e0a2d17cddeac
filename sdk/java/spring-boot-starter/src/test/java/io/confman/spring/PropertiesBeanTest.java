package io.confman.spring;

import static org.junit.jupiter.api.Assertions.assertEquals;

import java.util.HashMap;
import java.util.List;
import java.util.Map;
import org.junit.jupiter.api.Test;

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

    @Test
    void updatesEveryKindOfPropertyThatSpringBinds() {
        Db bean = new Db();
        Db after = new Db();
        after.setPassword("new");
        after.setSize(2);
        after.getTags().put("a", "b");
        PropertiesBean.update(bean, new Db(), after);
        assertEquals(List.of("new", 2, Map.of("a", "b")),
                List.of(bean.password, bean.size, bean.tags));
    }
}
