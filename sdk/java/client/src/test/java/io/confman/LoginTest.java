package io.confman;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertNull;
import static org.junit.jupiter.api.Assertions.assertTrue;

import java.io.IOException;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.List;
import java.util.Map;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.io.TempDir;

class LoginTest {
    private static final Options SHOP = Options.from(name -> null).project("shop");

    @TempDir
    private Path home;

    private void logIn(String endpoint, String token) throws IOException {
        Files.writeString(Files.createDirectories(home.resolve(".config/confman"))
                .resolve("logins.json"), ("{'logins':[{'context':'','addresses':['a:1'],"
                        + "'endpoint':'" + endpoint + "','token':'" + token + "'}]}")
                        .replace('\'', '"'));
    }

    private Options complete(Options options) {
        return new Login(options, Map.of("HOME", home.toString())::get).completeOptions();
    }

    @Test
    void aTokenGoesOnlyToItsOwnCluster() throws Exception {
        assertNull(complete(SHOP).tokenCallback());
        logIn("https://a:1", "first");
        assertNull(complete(SHOP.endpoints("b:1", "a:1")).tokenCallback());
        assertNull(complete(SHOP.with("context", "staging")).tokenCallback());
        Options options = complete(SHOP.endpoints("http://a:1", "b:1"));
        assertEquals(List.of("https://a:1"), options.parsedEndpoints());
        assertEquals("first", options.tokenCallback().call());
        logIn("https://a:1", "second");
        assertEquals("second", options.tokenCallback().call());
        logIn("https://b:1", "other");
        assertEquals("second", options.tokenCallback().call());
    }

    @Test
    void itDoesNotSwitchTlsOff() throws Exception {
        logIn("a:1", "first");
        assertEquals(List.of("https://a:1"),
                complete(SHOP.with("cacert", "ca.pem")).parsedEndpoints());
    }

    @Test
    void messagesDoNotGuessTheEnvironmentOfAToken() {
        assertEquals("the token's environment",
                new Owner(SHOP, () -> "e30.eyJzdWIiOiJhIn0.x").environmentName());
    }

    @Test
    void itNeedsAProjectAndNoOtherCredential() {
        assertTrue(Login.appliesTo(SHOP));
        assertFalse(Login.appliesTo(SHOP.project(null)));
        assertFalse(Login.appliesTo(SHOP.token("key")));
        assertFalse(Login.appliesTo(SHOP.clientCert(home, home)));
    }
}
