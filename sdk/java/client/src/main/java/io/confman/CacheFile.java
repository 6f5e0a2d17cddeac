package io.confman;

import static java.nio.charset.StandardCharsets.UTF_8;

import com.fasterxml.jackson.databind.JsonNode;
import com.fasterxml.jackson.databind.node.ArrayNode;
import com.fasterxml.jackson.databind.node.ObjectNode;
import io.confman.ConfmanException.Kind;
import java.io.FileOutputStream;
import java.io.IOException;
import java.nio.file.Files;
import java.nio.file.Path;
import java.nio.file.StandardCopyOption;
import java.util.Objects;

/** The last good configs of one prefix without their secrets or, without a prefix, the flags. */
record CacheFile(Path path, String environment, String prefix) {
    private static final int FORMAT = 1;

    /**
     * Returns the file of a prefix. A file holds one prefix, so the others get files beside it.
     * A prefix keeps the file that it has, whatever the order in which they are loaded.
     *
     * @param isFirst whether it may take the configured name if no prefix has that yet
     */
    static CacheFile choose(Path configured, String environment, String prefix, boolean isFirst) {
        Path beside = Path.of(configured + "." + Identity.encode(prefix));
        String owner = prefixOf(configured);
        boolean takes = owner == null ? isFirst && !Files.exists(beside) : owner.equals(prefix);
        return new CacheFile(takes ? configured : beside, environment, prefix);
    }

    /** Returns null if the file is missing or cannot be parsed. */
    private static String prefixOf(Path path) {
        try {
            return Json.parse(Files.readAllBytes(path)).path("prefix").textValue();
        } catch (IOException e) {
            return null;
        }
    }

    View read() {
        JsonNode file = readChecked();
        if (!file.path("revision").isIntegralNumber() || file.path("revision").asLong() < 0
                || !file.path("configs").isArray()) {
            throw error("is damaged");
        }
        for (JsonNode item : file.get("configs")) {
            if (!item.path("key").isTextual() || !item.get("key").asText().startsWith(prefix)
                    || item.has("value") == item.path("secret").asBoolean()) {
                throw error("is damaged");
            }
        }
        return View.empty(prefix).apply(file);
    }

    /** Returns the content if the file is whole and was written for this environment and prefix. */
    JsonNode readChecked() {
        byte[] bytes;
        try {
            bytes = Files.readAllBytes(path);
        } catch (IOException e) {
            throw error("cannot be read: " + e.getClass().getSimpleName());
        }
        JsonNode file = Json.parse(bytes);
        if (file.has("sha256") && !checksumMatches(bytes) // earlier releases wrote none
                || file.path("format").asInt() != FORMAT) {
            throw error("is damaged");
        }
        String written = file.path("environment").textValue();
        // Earlier releases wrote "default" for an account whose name looks like a project's key.
        boolean older =
                prefix != null && "default".equals(written) && environment.startsWith("key:");
        if (!(environment.equals(written) || older)
                || !Objects.equals(prefix, file.path("prefix").textValue())) {
            throw error(prefix == null ? "is for another environment or key than " + environment
                    : "is for another environment or prefix than " + environment + ", " + prefix);
        }
        return file;
    }

    void write(View view) {
        ObjectNode file = Json.object().put("prefix", prefix).put("revision", view.revision());
        ArrayNode configs = file.putArray("configs");
        for (JsonNode item : view.items()) {
            configs.add(!item.path("secret").asBoolean() ? item
                    : Json.object().put("key", item.path("key").asText()).put("secret", true));
        }
        replace(file);
    }

    /** Replaces the file atomically. */
    void replace(ObjectNode content) {
        ObjectNode file = Json.object().put("format", FORMAT).put("environment", environment);
        file.setAll(content);
        try {
            Path folder = path.toAbsolutePath().getParent();
            Path temporary = Files.createTempFile(folder, ".confman", ".tmp"); // has mode 0600
            try {
                try (FileOutputStream out = new FileOutputStream(temporary.toFile())) {
                    String rest =
                            new String(Json.MAPPER.writeValueAsBytes(file), UTF_8).substring(1);
                    out.write((checksumHead(rest) + rest).getBytes(UTF_8));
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

    /** Returns the beginning of a file: a first member that has the checksum of the rest. */
    private static String checksumHead(String rest) {
        return "{\"sha256\":\"" + Hashes.sha256(rest) + "\",";
    }

    private static boolean checksumMatches(byte[] bytes) {
        String text = new String(bytes, UTF_8).replaceFirst("^\uFEFF", "").strip();
        int size = checksumHead("").length();
        return text.length() > size && text.startsWith(checksumHead(text.substring(size)));
    }

    ConfmanException error(String problem) {
        return new ConfmanException(Kind.CACHE, "the cache file " + path + " " + problem);
    }
}
