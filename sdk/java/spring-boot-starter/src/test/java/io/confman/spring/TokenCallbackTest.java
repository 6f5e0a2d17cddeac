package io.confman.spring;

import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import io.confman.ConfmanException;
import java.util.Map;
import org.junit.jupiter.api.Test;
import org.springframework.boot.bootstrap.DefaultBootstrapContext;
import org.springframework.boot.context.config.ConfigDataEnvironmentPostProcessor;
import org.springframework.core.env.MapPropertySource;
import org.springframework.core.env.StandardEnvironment;

class TokenCallbackTest {
    /** Without a token, the client sends nothing. */
    @Test
    void theCallbackOfTheBootstrapRegistryReplacesOtherCredentials() {
        DefaultBootstrapContext registry = new DefaultBootstrapContext();
        registry.register(TokenCallback.class, context -> () -> "");
        StandardEnvironment environment = new StandardEnvironment();
        environment.getPropertySources().addFirst(new MapPropertySource("test",
                Map.of("spring.config.import", "confman:app/", "confman.token", "fixed",
                        "confman.endpoint", "127.0.0.1:1")));
        String error = assertThrows(ConfmanException.class,
                () -> ConfigDataEnvironmentPostProcessor.applyTo(environment, null, registry))
                .getMessage();
        assertTrue(error.endsWith("the token callback gives no token"), error);
    }
}
