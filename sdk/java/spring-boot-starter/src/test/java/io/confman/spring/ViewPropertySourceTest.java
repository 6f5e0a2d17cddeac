package io.confman.spring;

import static org.junit.jupiter.api.Assertions.assertEquals;

import com.fasterxml.jackson.databind.ObjectMapper;
import java.io.IOException;
import java.util.List;
import java.util.Map;
import org.junit.jupiter.api.Test;
import org.springframework.util.PropertyPlaceholderHelper;

class ViewPropertySourceTest {
    private static final PropertyPlaceholderHelper SPRING =
            new PropertyPlaceholderHelper("${", "}", ":", '\\', false);

    @Test
    void flattensObjectsAndLists() throws IOException {
        assertEquals(Map.of("db.hosts[0].name", "a", "db.hosts[1]", "2", "none", ""),
                ViewPropertySource.flatten(new ObjectMapper().readTree("""
                        {"db": {"hosts": [{"name": "a"}, 2]}, "none": [], "unset": null}""")));
    }

    @Test
    void everyShortTextSurvivesSpringsPlaceholders() {
        checkExtensions("", 5);
    }

    private static void checkExtensions(String text, int more) {
        String escaped = ViewPropertySource.escapePlaceholders(text);
        assertEquals(text, SPRING.replacePlaceholders(escaped, name -> "replaced"));
        assertEquals(text, SPRING.replacePlaceholders("${key}",
                name -> name.equals("key") ? escaped : "replaced"));
        if (more > 0) {
            List.of("${", "{", "}", "\\", "$", "a")
                    .forEach(part -> checkExtensions(text + part, more - 1));
        }
    }
}
