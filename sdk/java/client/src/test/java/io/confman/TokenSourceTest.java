package io.confman;

import static io.confman.ConfigsTest.assertFails;
import static java.nio.charset.StandardCharsets.UTF_16;
import static java.nio.charset.StandardCharsets.UTF_8;
import static org.junit.jupiter.api.Assertions.assertEquals;

import java.io.IOException;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.Base64;
import java.util.List;
import java.util.Map;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.io.TempDir;

class TokenSourceTest {
    private long nowMs;
    private int calls;
    private String offered;
    private final TokenSource tokens = new TokenSource(() -> {
        calls++;
        if (offered == null) {
            throw new IOException("hunter2");
        }
        return offered;
    }, "the token callback", () -> nowMs);

    private static String jwt(int expirySeconds) {
        return "e30." + Base64.getUrlEncoder().withoutPadding()
                .encodeToString(("{\"exp\":" + expirySeconds + "}").getBytes(UTF_8)) + ".x";
    }

    private void assertAt(int seconds, String token, int callsSoFar) {
        nowMs = seconds * 1000L;
        assertEquals(token, tokens.current());
        assertEquals(callsSoFar, calls);
    }

    @Test
    void aJwtIsRenewedFromHalfOfItsLifeOn() {
        offered = jwt(1000);
        assertAt(0, jwt(1000), 1);
        assertAt(499, jwt(1000), 1);
        assertAt(500, jwt(1000), 2);
        offered = jwt(2000);
        assertAt(504, jwt(1000), 2);
        assertAt(505, jwt(2000), 3);
        offered = null;
        assertAt(1999, jwt(2000), 4);
        nowMs = 2_000_000;
        assertFails("the token callback failed with java.io.IOException", tokens::current);
    }

    @Test
    void anotherTokenIsRenewedAfterAMinuteOrARefusal() {
        offered = "a";
        assertAt(0, "a", 1);
        offered = "b";
        assertAt(59, "a", 1);
        assertAt(60, "b", 2);
        offered = "c";
        assertEquals("b", tokens.afterRefusal("a"));
        assertEquals("c", tokens.afterRefusal("b"));
    }

    @Test
    void aFileIsUtf8(@TempDir Path folder) throws IOException {
        Path file = folder.resolve("token");
        Options options = Options.from(name -> null).tokenFile(file);
        for (byte[] bytes : List.of("cmk_shop--prod_x".getBytes(UTF_8),
                "\uFEFFcmk_shop--prod_x\r\n".getBytes(UTF_8))) {
            Files.write(file, bytes);
            assertEquals("cmk_shop--prod_x", TokenSource.of(options).current());
            assertEquals("key:shop--prod", new Transport(options).owner().environmentLabel());
        }
        Files.writeString(file, "cmk_shop--prod_x", UTF_16);
        assertFails("is not UTF-8", () -> TokenSource.of(options).current());
        assertFails("cannot be combined", () ->
                new Confman(Options.from(Map.of("token", "hunter2", "token-file", "f")::get)));
    }
}
