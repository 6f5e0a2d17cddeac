package io.confman;

import com.fasterxml.jackson.databind.JsonNode;
import com.fasterxml.jackson.databind.node.ArrayNode;
import com.fasterxml.jackson.databind.node.ObjectNode;
import io.confman.ConfmanException.Kind;
import java.io.FileOutputStream;
import java.io.IOException;
import java.nio.file.Files;
import java.nio.file.Path;
import java.nio.file.StandardCopyOption;

/** The last known good configs of one prefix, without their secrets. */
record CacheFile(Path path, String environment, String prefix) {
    private static final int FORMAT = 1;

    View read() {
        JsonNode file;
        try {
            file = Json.parse(Files.readAllBytes(path));
        } catch (IOException e) {
            throw error("cannot be read: " + e.getClass().getSimpleName());
        }
        if (file.path("format").asInt() != FORMAT || !file.path("revision").isIntegralNumber()
                || file.path("revision").asLong() < 0 || !file.path("configs").isArray()) {
            throw error("is damaged");
        }
        if (!environment.equals(file.path("environment").textValue())
                || !prefix.equals(file.path("prefix").textValue())) {
            throw error("is for another environment or prefix than " + environment + ", " + prefix);
        }
        for (JsonNode item : file.get("configs")) {
            if (!item.path("key").isTextual() || !item.get("key").asText().startsWith(prefix)
                    || item.has("value") == item.path("secret").asBoolean()) {
                throw error("is damaged");
            }
        }
        return View.empty(prefix).apply(file);
    }

    void write(View view) {
        ObjectNode file = Json.object().put("format", FORMAT).put("environment", environment)
                .put("prefix", prefix).put("revision", view.revision());
        ArrayNode configs = file.putArray("configs");
        for (JsonNode item : view.items()) {
            configs.add(!item.path("secret").asBoolean() ? item
                    : Json.object().put("key", item.path("key").asText()).put("secret", true));
        }
        try {
            Path folder = path.toAbsolutePath().getParent();
            Path temporary = Files.createTempFile(folder, ".confman", ".tmp"); // has mode 0600
            try {
                try (FileOutputStream out = new FileOutputStream(temporary.toFile())) {
                    out.write(Json.MAPPER.writeValueAsBytes(file));
                    out.getFD().sync();
                }
                Files.move(temporary, path, StandardCopyOption.ATOMIC_MOVE);
            } finally {
                Files.deleteIfExists(temporary);
            }
        } catch (IOException e) {
            throw error("cannot be written: " + e);
        }
    }

    ConfmanException error(String problem) {
        return new ConfmanException(Kind.CACHE, "the cache file " + path + " " + problem);
    }
}
