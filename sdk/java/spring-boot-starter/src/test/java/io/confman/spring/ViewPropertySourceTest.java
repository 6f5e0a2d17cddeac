package io.confman.spring;

import static org.junit.jupiter.api.Assertions.assertEquals;

import com.fasterxml.jackson.databind.ObjectMapper;
import java.io.IOException;
import java.util.List;
import java.util.Map;
import org.junit.jupiter.api.Test;
import org.springframework.boot.context.properties.bind.Bindable;
import org.springframework.boot.context.properties.bind.Binder;
import org.springframework.boot.context.properties.source.MapConfigurationPropertySource;
import org.springframework.util.PropertyPlaceholderHelper;

class ViewPropertySourceTest {
    private static final PropertyPlaceholderHelper SPRING =
            new PropertyPlaceholderHelper("${", "}", ":", '\\', false);

    @Test
    void flattensObjectsAndLists() throws IOException {
        assertEquals(Map.of("db.hosts[0].name", "a", "db.hosts[1]", "2", "none", ""),
                ViewPropertySource.flatten(new ObjectMapper().readTree("""
                        {"db": {"hosts": [{"name": "a"}, 2]}, "none": [], "unset": null}"""),
                        true));
    }

    @Test
    void theKeysOfAMapKeepAllTheirCharacters() throws IOException {
        Map<String, String> keys = Map.of("/api/**", "1", "gr\u00f6\u00dfe", "2", "a b", "3",
                "a.b", "4", "A_b-c", "5", "ann@example.com", "6");
        Map<String, Object> properties = ViewPropertySource
                .flatten(new ObjectMapper().valueToTree(Map.of("map", keys)), true);
        assertEquals(keys, new Binder(new MapConfigurationPropertySource(properties))
                .bind("map", Bindable.mapOf(String.class, String.class)).get());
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
