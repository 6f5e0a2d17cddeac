package io.confman;

import com.fasterxml.jackson.databind.JsonNode;
import java.io.IOException;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.Arrays;
import java.util.Optional;
import java.util.function.UnaryOperator;
import java.util.stream.Stream;
import java.util.stream.StreamSupport;

/** The login that {@code confman login} has saved. It serves a project without a credential. */
final class Login {
    static final String MISSING = "you are not logged in, or your login has ended; run "
            + "`confman login`, or set CONFMAN_TOKEN to a key of the project";

    private final Options options;
    private final Path file;
    private String token;

    Login(Options options, UnaryOperator<String> variables) {
        this.options = options;
        String folder = variables.apply("XDG_CONFIG_HOME");
        String home = Optional.ofNullable(variables.apply("HOME"))
                .orElse(System.getProperty("user.home"));
        file = (folder == null || folder.isEmpty() ? Path.of(home, ".config") : Path.of(folder))
                .resolve("confman/logins.json");
    }

    static boolean appliesTo(Options options) {
        return options.has("project") && options.backend() == null
                && options.tokenCallback() == null
                && Stream.of("token", "token-file", "user", "cert").noneMatch(options::has);
    }

    /** The login replaces the endpoints, so that its token goes only to its own cluster. */
    Options completeOptions() {
        JsonNode login = find().orElse(null);
        if (login == null) {
            return options;
        }
        String authority = login.path("cacert").asText();
        boolean skips = login.path("insecure_skip_tls_verify").asBoolean();
        // A login without TLS settings may rely on the variables, so it must not switch TLS off.
        Options result = authority.isEmpty() && !skips ? options
                : options.insecureSkipTlsVerify(skips).with("cacert", authority);
        for (String name : new String[] {"endpoint", "cert", "key"}) {
            result = result.with(name, login.path(name).asText());
        }
        token = login.path("token").asText();
        return token.isEmpty() ? result : result.tokenCallback(() -> reread(login.get("endpoint")));
    }

    private synchronized String reread(JsonNode endpoint) {
        token = find().filter(login -> login.get("endpoint").equals(endpoint))
                .map(login -> login.path("token").asText()).filter(text -> !text.isEmpty())
                .orElse(token);
        return token;
    }

    private Optional<JsonNode> find() {
        try {
            return items(Json.parse(Files.readAllBytes(file)).path("logins")).filter(this::fits)
                    .findFirst();
        } catch (IOException e) {
            return Optional.empty();
        }
    }

    private boolean fits(JsonNode login) {
        String address = Arrays.stream(options.get("endpoint", "").split("[,;]"))
                .map(entry -> entry.strip().replaceFirst("^https?://", ""))
                .filter(entry -> !entry.isEmpty()).findFirst().orElse(null);
        return !login.path("endpoint").asText().isEmpty()
                && login.path("context").asText().equals(options.get("context", ""))
                && (address == null || items(login.path("addresses"))
                        .anyMatch(each -> each.asText().equals(address)));
    }

    private static Stream<JsonNode> items(JsonNode list) {
        return StreamSupport.stream(list.spliterator(), false);
    }
}
