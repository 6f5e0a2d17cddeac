package io.confman;

import static java.nio.charset.StandardCharsets.UTF_8;

import com.fasterxml.jackson.databind.JsonNode;
import com.fasterxml.jackson.databind.node.ObjectNode;
import io.confman.ConfmanException.Kind;
import java.io.FileOutputStream;
import java.io.IOException;
import java.nio.file.Files;
import java.nio.file.Path;
import java.nio.file.StandardCopyOption;

/** A file of configs, flags or instances that names its owner. With a key, it is encrypted. */
record CacheFile(Path path, Owner owner, CacheKey key) {
    private static final int FORMAT = 1;

    boolean exists() {
        return Files.exists(path);
    }

    /** Returns the content if the file is whole and was written for this owner. */
    JsonNode read() {
        byte[] bytes;
        try {
            bytes = Files.readAllBytes(path);
        } catch (IOException e) {
            throw unusable("cannot be read: " + e.getClass().getSimpleName());
        }
        bytes = key == null ? bytes : key.decrypt(bytes);
        if (bytes == null) {
            throw unusable("is damaged, or was written with another key");
        }
        JsonNode file = Json.parse(bytes);
        if (file.has("sha256") && !checksumMatches(bytes) // earlier releases wrote none
                || file.path("format").asInt() != FORMAT) {
            throw unusable("is damaged");
        }
        checkOwner(file);
        return file;
    }

    private void checkOwner(JsonNode file) {
        String project = file.path("project").asText();
        if (differ(project, owner.project())) {
            throw unusable("is for project \"" + project + "\"");
        }
        String subject = file.path("subject").asText();
        if (differ(subject, owner.subject())) {
            throw unusable("is for the subject \"" + subject + "\"");
        }
        String written = file.path("environment").asText();
        String wanted = owner.environmentLabel();
        // Earlier releases wrote "default" for an account whose name looks like a project's key.
        boolean older = key == null && file.has("prefix") && "default".equals(written)
                && wanted.startsWith("key:");
        if (!wanted.equals(written) && !older) {
            throw unusable("is for another environment: " + written + ", not " + wanted);
        }
    }

    /** A file of an earlier release names no project, and a client may not know its own yet. */
    private static boolean differ(String one, String other) {
        return !one.isEmpty() && !other.isEmpty() && !one.equals(other);
    }

    /** Replaces the file atomically. */
    void replace(ObjectNode content) {
        ObjectNode file =
                Json.object().put("format", FORMAT).put("environment", owner.environmentLabel());
        if (!owner.project().isEmpty()) {
            file.put("project", owner.project());
        }
        if (!owner.subject().isEmpty()) {
            file.put("subject", owner.subject());
        }
        file.setAll(content);
        try {
            String rest = new String(Json.MAPPER.writeValueAsBytes(file), UTF_8).substring(1);
            byte[] bytes = (checksumHead(rest) + rest).getBytes(UTF_8);
            Path folder = path.toAbsolutePath().getParent();
            Path temporary = Files.createTempFile(folder, ".confman", ".tmp"); // has mode 0600
            try {
                try (FileOutputStream out = new FileOutputStream(temporary.toFile())) {
                    out.write(key == null ? bytes : key.encrypt(bytes));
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

    void delete() {
        try {
            Files.deleteIfExists(path);
        } catch (IOException e) {
            throw error("is outdated, but cannot be deleted: " + e);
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

    /** A start goes on without an encrypted file, so its message says that it is left out. */
    ConfmanException unusable(String problem) {
        return error(key == null ? problem : "is not used: it " + problem);
    }

    private ConfmanException error(String problem) {
        return new ConfmanException(Kind.CACHE, "the cache file " + path + " " + problem);
    }
}
