package io.confman;

import static io.confman.ConfigsTest.assertFails;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertTrue;

import java.io.IOException;
import java.nio.file.Files;
import java.nio.file.Path;
import java.time.Duration;
import java.util.List;
import java.util.Map;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.io.TempDir;

class OptionsTest {
    private static Options with(String name, String value) {
        return Options.from(Map.of(name, value)::get);
    }

    @Test
    void tlsSettingsChooseTheScheme() {
        Options options = with("endpoint", "a:1, [::1]:2,https://b/,c,c:2379");
        assertEquals(List.of("http://a:1", "http://[::1]:2", "https://b", "http://c:2379"),
                options.parsedEndpoints());
        assertEquals("https://a:1", options.caCert(Path.of("ca")).parsedEndpoints().get(0));
        assertFails("use https://",
                options.caCert(Path.of("ca")).endpoints("http://a:1")::parsedEndpoints);
    }

    @Test
    void thePasswordIsTheFirstLine(@TempDir Path folder) throws IOException {
        Path file = folder.resolve("password");
        for (String text : List.of("b", "b\n", "b\r\n", "b\r", "b\nnote\n")) {
            assertEquals("b", Transport.readPassword(Files.writeString(file, text)));
        }
        assertEquals("\uFEFFa\rb", Transport.readPassword(Files.writeString(file, "\uFEFFa\rb\n")));
        Files.writeString(file, "\nhunter2");
        assertFails("is empty", () -> Transport.readPassword(file));
    }

    @Test
    void parsesDurations() {
        assertEquals(Duration.ofSeconds(30), with("timeout", "30").parsedTimeout());
        assertEquals(Duration.ofMillis(61_500), with("timeout", "1m1.5s").parsedTimeout());
    }

    @Test
    void namesTheInvalidOptionWithoutItsValue() {
        Map.of("endpoint", "http://ann:hunter2@a:1", "timeout", "5 s", "labels", "zone",
                "token", "hunter2\nx", "insecure-skip-tls-verify", "yes", "cacert", "/dev/null")
                .forEach((name, value) ->
                        assertFails("the option " + name, () -> new Confman(with(name, value))));
        assertFails("CONFMAN_PASSWORD_FILE", () -> new Confman(with("user", "ann")));
        assertFails("CONFMAN_KEY", () -> new Confman(with("cert", "cert.pem")));
    }

    @Test
    void eachSubscriptionIsAnInstanceOfItsOwn() {
        Identity identity =
                new Identity(with("labels", "zone=a b,host=h").client("a;b").instance("i"));
        assertTrue(identity.reserve().header()
                .startsWith("a%3Bb; instance=i; zone=a%20b; host=h; boot_id="));
        assertTrue(identity.reserve().header().startsWith("a%3Bb; instance=i~2; "));
        identity.release();
        assertEquals(identity.header(), identity.reserve().header());
    }
}
