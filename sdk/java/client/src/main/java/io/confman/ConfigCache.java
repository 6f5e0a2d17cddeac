package io.confman;

import com.fasterxml.jackson.databind.JsonNode;
import com.fasterxml.jackson.databind.node.ArrayNode;
import com.fasterxml.jackson.databind.node.ObjectNode;
import io.confman.ConfmanException.Kind;
import java.io.IOException;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.Set;
import java.util.function.Consumer;

/**
 * The last good configs of one prefix. The plain file has no secrets. With a key, an encrypted file
 * beside it has all configs; it is written or deleted first, so it is never the older one.
 *
 * @param prefix as the application has given it; the empty one stands for the project's configs
 * @param key null if secrets are not cached
 */
record ConfigCache(Path path, Owner owner, String prefix, CacheKey key) {
    /** The note says which secrets are missing, and why. It is empty if none is. */
    record Start(View view, String note) { }

    /**
     * Returns the files of a prefix. A file holds one prefix, so the others get files beside it.
     * A prefix keeps the file that it has, whatever the order in which they are loaded.
     *
     * @param isFirst whether it may take the configured name if no prefix has that yet
     */
    static ConfigCache choose(Path configured, Owner owner, String prefix, CacheKey key,
            boolean isFirst) {
        Path beside = Path.of(configured + "." + Identity.encode(prefix));
        JsonNode file = peek(configured);
        String found = file.path("prefix").textValue();
        boolean takes = found == null ? isFirst && !Files.exists(beside)
                : found.equals(Owner.prefixIn(file.path("project").asText(), prefix))
                        || found.equals(Owner.prefixIn(owner.project(), prefix))
                        || found.equals(prefix);
        return new ConfigCache(takes ? configured : beside, owner, prefix, key);
    }

    private static JsonNode peek(Path path) {
        try {
            return Json.parse(Files.readAllBytes(path));
        } catch (IOException e) {
            return Json.MAPPER.missingNode();
        }
    }

    private CacheFile plain() {
        return new CacheFile(path, owner, null);
    }

    private CacheFile secrets() {
        return new CacheFile(Path.of(path + ".secrets"), owner, key);
    }

    private boolean hasSecrets() {
        return key != null && secrets().exists();
    }

    boolean exists() {
        return plain().exists() || hasSecrets();
    }

    /** An operator seals a server to withhold its secrets, so they are not read in that case. */
    Start read(boolean isSealed) {
        String reason = null;
        try {
            if (hasSecrets() && isSealed) {
                reason = secrets().path() + " is not used: the server is sealed";
            } else if (hasSecrets()) {
                return new Start(read(secrets()), "");
            }
        } catch (ConfmanException e) {
            reason = e.getMessage();
        }
        String because = reason == null ? "" : "; " + reason;
        try {
            View view = read(plain());
            return new Start(view, view.omittedSecrets().isEmpty() ? because
                    : " (it lacks the secrets " + String.join(", ", view.omittedSecrets())
                            + (key == null ? "; set CONFMAN_CACHE_KEY_FILE to cache them" : "")
                            + because + ")");
        } catch (ConfmanException e) {
            throw new ConfmanException(Kind.CACHE, e.getMessage() + because);
        }
    }

    private View read(CacheFile cache) {
        JsonNode file = cache.read();
        String project = file.path("project").asText();
        String wanted = Owner.prefixIn(owner.projectOr(project), prefix);
        if (!wanted.equals(file.path("prefix").textValue())) {
            throw cache.unusable("is for another prefix than \"" + wanted + "\"");
        }
        if (!file.path("revision").isIntegralNumber() || file.path("revision").asLong() < 0
                || !file.path("configs").isArray()) {
            throw cache.unusable("is damaged");
        }
        for (JsonNode item : file.get("configs")) {
            boolean isOmitted = cache.key() == null && item.path("secret").asBoolean();
            if (!item.path("key").isTextual() || !item.get("key").asText().startsWith(wanted)
                    || item.has("value") == isOmitted) {
                throw cache.unusable("is damaged");
            }
        }
        owner.assumeProject(project);
        return View.empty(wanted).apply(file);
    }

    void write(View view, Consumer<ConfmanException> report) {
        boolean hasSecret = view.items().stream().anyMatch(item -> item.path("secret").asBoolean());
        if (key == null || !hasSecret
                || !succeeds(() -> secrets().replace(toJson(view, true)), report)) {
            succeeds(secrets()::delete, report);
        }
        succeeds(() -> plain().replace(toJson(view, false)), report);
    }

    /** A secret that was deleted, or that the application may no longer read, leaves the disk. */
    void forgetWithdrawn(Set<String> unresolved, Consumer<ConfmanException> report) {
        if (!hasSecrets()) {
            return;
        }
        try {
            if (read(secrets()).items().stream().anyMatch(item -> item.path("secret").asBoolean()
                    && unresolved.contains(item.path("key").asText()))) {
                succeeds(secrets()::delete, report);
            }
        } catch (ConfmanException ignored) {
            // This client would not start from the file either.
        }
    }

    private static boolean succeeds(Runnable step, Consumer<ConfmanException> report) {
        try {
            step.run();
            return true;
        } catch (ConfmanException e) {
            report.accept(e);
            return false;
        }
    }

    private static ObjectNode toJson(View view, boolean withSecrets) {
        ObjectNode file =
                Json.object().put("prefix", view.prefix()).put("revision", view.revision());
        ArrayNode configs = file.putArray("configs");
        for (JsonNode item : view.items()) {
            configs.add(withSecrets || !item.path("secret").asBoolean() ? item
                    : Json.object().put("key", item.path("key").asText()).put("secret", true));
        }
        return file;
    }
}
