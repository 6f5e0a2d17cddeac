package io.confman;

import com.fasterxml.jackson.databind.JsonNode;
import java.util.concurrent.atomic.AtomicReference;
import java.util.function.Supplier;

/** Whose client this is: its project, its environment and the subject of its token. */
final class Owner {
    private static final String KEY_LABEL = "key:";

    private final Options options;
    private final Supplier<String> token;
    /** Null until an option, a server or a cache file has told; empty if there is no project. */
    private final AtomicReference<String> project;

    /** What a cache file says about its owner. */
    record Name(String environment, String subject, String project) {
        /** A project that was learned meanwhile does not make another owner. */
        boolean isStill(Name later) {
            return environment.equals(later.environment) && subject.equals(later.subject)
                    && (project.isEmpty() || project.equals(later.project));
        }
    }

    Owner(Options options, Supplier<String> token) {
        this.options = options;
        this.token = token;
        project = new AtomicReference<>(options.get("project", null));
        if (!options.get("project", "none").matches("[a-z0-9-]{1,32}")) {
            throw Options.invalid("project", "must have 1 to 32 of the characters a-z, 0-9 and -");
        }
    }

    Name name() {
        return new Name(environmentLabel(), subject(), project());
    }

    /** Returns "" if the client has no project, or does not know it yet. */
    String project() {
        return projectOr("");
    }

    /** Returns the guess while the client does not know whether it has a project. */
    String projectOr(String guess) {
        String known = project.get();
        return known != null ? known : guess;
    }

    /** Takes the project that a server has found for the credential. */
    void learnProject(String name) {
        project.set(options.get("project", name));
    }

    /** Takes the project of a cache file, until a server answers. */
    void assumeProject(String name) {
        project.compareAndSet(null, name.isEmpty() ? null : name);
    }

    /** Returns the prefix to load. The empty one stands for the configs of the project. */
    static String prefixIn(String project, String requested) {
        return requested.isEmpty() && !project.isEmpty() ? project + "/" : requested;
    }

    /**
     * Returns the environment for cache files. If the server chooses it, this names a project's
     * key, so that no application starts with the file of another key.
     */
    String environmentLabel() {
        String[] parts = token.get().split("_");
        boolean isKey = parts.length > 2 && "cmk".equals(parts[0]) && parts[1].contains("--");
        return options.get("environment", isKey ? KEY_LABEL + parts[1] : "default");
    }

    /** Returns the environment for messages. A key may have any name, which does not show it. */
    String environmentName() {
        if (!options.has("environment") && !subject().isEmpty()) {
            return "the token's environment";
        }
        String label = environmentLabel();
        return label.startsWith(KEY_LABEL) ? "the key's environment" : label;
    }

    /** Returns the issuer and subject of a JWT, which shows no environment, or else "". */
    String subject() {
        JsonNode claims = TokenSource.claims(token.get());
        return claims.isObject() ? claims.path("iss").asText() + " " + claims.path("sub").asText()
                : "";
    }
}
