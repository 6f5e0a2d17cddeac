package io.confman;

import static java.nio.charset.StandardCharsets.ISO_8859_1;
import static java.nio.charset.StandardCharsets.UTF_8;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import java.io.IOException;
import java.io.InputStream;
import java.nio.file.Files;
import java.nio.file.Path;
import java.nio.file.attribute.PosixFilePermissions;
import java.time.Duration;
import java.util.ArrayList;
import java.util.Base64;
import java.util.List;
import java.util.Set;
import org.junit.jupiter.api.Assertions;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.function.Executable;
import org.junit.jupiter.api.io.TempDir;

/** The encrypted cache, and whose files a client accepts. */
class CacheTest {
    private static final Options NONE = Options.from(name -> null);
    private static final View VIEW = View.empty("shop/").apply(Json.parse(("{'revision':7,"
            + "'configs':[{'key':'shop/a','value':1},{'key':'shop/b','value':'hunter2',"
            + "'secret':true}]}").replace('\'', '"').getBytes(UTF_8)));

    @TempDir
    private Path folder;

    private Options withKey(String content, String mode) throws IOException {
        Path file = Files.writeString(folder.resolve("key"), content);
        return NONE.cacheKeyFile(
                Files.setPosixFilePermissions(file, PosixFilePermissions.fromString(mode)));
    }

    private CacheKey key(String content) throws IOException {
        return CacheKey.of(withKey(content, "rw-------"));
    }

    private ConfigCache cache(String project, String token, CacheKey key) {
        return ConfigCache.choose(folder.resolve("cache"),
                new Owner(NONE.project(project), () -> token), "", key, true);
    }

    private static void assertHas(String part, String text) {
        assertTrue(text.contains(part), text);
    }

    private static void assertFails(String part, Executable action) {
        assertHas(part, assertThrows(ConfmanException.class, action).getMessage());
    }

    @Test
    void aKeyHasThreeFormsAndIsPrivate() throws IOException {
        String raw = "a".repeat(32);
        byte[] file = key(raw).encrypt(raw.getBytes(UTF_8));
        for (String form : List.of("61".repeat(32) + "\n",
                Base64.getEncoder().encodeToString(raw.getBytes(UTF_8)))) {
            assertEquals(raw, new String(key(form).decrypt(file), UTF_8));
        }
        assertFails("must have 32 bytes", () -> key(raw + "\n"));
        assertFails("other users can access", () -> CacheKey.of(withKey(raw, "rw----r--")));
        assertFails("cannot read the cache key", () -> new Confman(NONE.cacheKeyFile(folder)));
        assertFails("needs CONFMAN_CACHE_FILE",
                () -> new Confman(withKey(raw, "rw-------")).feed(""));
    }

    @Test
    void secretsNeedTheKeyAndAServerThatIsNotSealed() throws IOException {
        ConfigCache cache = cache("shop", "", key("a".repeat(32)));
        cache.write(VIEW, Assertions::fail);
        Path secrets = folder.resolve("cache.secrets");
        assertFalse(Files.readString(secrets, ISO_8859_1).contains("hunter2"));
        assertEquals(VIEW.tree(), cache.read(false).view().tree());
        assertEquals(List.of("shop/b"), cache.read(true).view().omittedSecrets());
        assertHas("the server is sealed", cache.read(true).note());
        assertHas("another key", cache("shop", "", key("b".repeat(32))).read(false).note());
        Files.write(secrets, new byte[5]);
        assertHas("it is damaged", cache.read(false).note());
    }

    @Test
    void outdatedSecretsLeaveTheDisk() throws IOException {
        ConfigCache cache = cache("shop", "", key("a".repeat(32)));
        Path secrets = folder.resolve("cache.secrets");
        cache.write(VIEW, Assertions::fail);
        cache.forgetWithdrawn(Set.of("shop/a"), Assertions::fail);
        assertTrue(Files.exists(secrets));
        cache.forgetWithdrawn(Set.of("shop/b"), Assertions::fail);
        assertFalse(Files.exists(secrets));
        cache.write(VIEW, Assertions::fail);
        cache("shop", "", null).write(VIEW, Assertions::fail);
        assertFalse(Files.exists(secrets));
    }

    @Test
    void aFileBelongsToAProjectAndASubject() {
        cache("shop", jwt("prod"), null).write(VIEW, Assertions::fail);
        assertFails("for project \"shop\"", () -> cache("billing", "", null).read(false));
        assertFails("the subject \"k8s prod\"", () -> cache(null, jwt("dev"), null).read(false));
        ConfigCache unnamed = cache(null, jwt("prod"), null);
        assertEquals("{\"a\":1}", unnamed.read(false).view().tree().toString());
        assertEquals("shop", unnamed.owner().project());
    }

    private static String jwt(String subject) {
        return "h." + Base64.getUrlEncoder().encodeToString(
                Json.object().put("iss", "k8s").put("sub", subject).toString().getBytes(UTF_8))
                + ".s";
    }

    @Test
    void onlyTheFirstLookupOfAnOutageWaits() {
        List<String> errors = new ArrayList<>();
        try (Confman confman = new Confman(NONE.timeout(Duration.ofMillis(50))
                .backend((uri, body) -> new Backend.Answer(503, InputStream.nullInputStream()))
                .onError(error -> errors.add(error.getMessage())))) {
            assertEquals(List.of(), confman.service("a").instances());
            assertFails("no server has answered yet", confman.service("b")::pick);
            assertHas("answered 503", errors.get(0));
            assertEquals("no server is available; the service b has no instances yet",
                    errors.get(1));
        }
    }
}
