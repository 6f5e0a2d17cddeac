package io.confman;

import io.confman.ConfmanException.Kind;
import java.lang.System.Logger.Level;
import java.math.BigDecimal;
import java.net.URI;
import java.net.URISyntaxException;
import java.nio.file.Path;
import java.time.Duration;
import java.time.temporal.ChronoUnit;
import java.util.ArrayList;
import java.util.HashMap;
import java.util.LinkedHashMap;
import java.util.LinkedHashSet;
import java.util.List;
import java.util.Locale;
import java.util.Map;
import java.util.Set;
import java.util.concurrent.Callable;
import java.util.function.Consumer;
import java.util.function.UnaryOperator;
import java.util.regex.Matcher;
import java.util.regex.Pattern;

/** Immutable options of a client. Each defaults to its {@code CONFMAN_} environment variable. */
public final class Options {
    private static final List<String> NAMES = List.of("endpoint", "token", "user", "password-file",
            "cacert", "cert", "key", "insecure-skip-tls-verify", "timeout", "labels",
            "environment", "client", "instance", "cache-file", "token-file", "strict-reads",
            "project", "context", "cache-key-file");
    private static final Pattern DURATION_PART =
            Pattern.compile("\\G(\\d{1,9}(?:\\.\\d+)?)(ns|us|\u00b5s|ms|s|m|h|d)");
    private static final Map<String, ChronoUnit> UNITS = Map.of("ns", ChronoUnit.NANOS,
            "us", ChronoUnit.MICROS, "\u00b5s", ChronoUnit.MICROS, "ms", ChronoUnit.MILLIS,
            "s", ChronoUnit.SECONDS, "m", ChronoUnit.MINUTES, "h", ChronoUnit.HOURS,
            "d", ChronoUnit.DAYS);

    private final Map<String, String> values;
    private final Consumer<ConfmanException> errorListener;
    private final Callable<String> tokenCallback;
    private final Backend backend;

    private Options(Map<String, String> values, Consumer<ConfmanException> errorListener,
            Callable<String> tokenCallback, Backend backend) {
        this.tokenCallback = tokenCallback;
        this.backend = backend;
        this.values = values;
        this.errorListener = errorListener;
    }

    /** Reads the {@code CONFMAN_} environment variables. */
    public static Options fromEnvironment() {
        return from(name -> System.getenv(variable(name)));
    }

    /** Asks {@code lookup} for each option, by names such as {@code cache-file}; null is unset. */
    public static Options from(UnaryOperator<String> lookup) {
        Map<String, String> values = new HashMap<>();
        NAMES.forEach(name -> values.put(name, lookup.apply(name)));
        return new Options(values,
                error -> System.getLogger("io.confman").log(Level.WARNING, error.getMessage()),
                null, null);
    }

    /** Sets the members, each as {@code HOST:PORT} or as an {@code http} or {@code https} URL. */
    public Options endpoints(String... endpoints) {
        return with("endpoint", String.join(",", endpoints));
    }

    public Options token(String token) {
        return (token == null ? this : withoutTokens(null)).with("token", token);
    }

    /** Reads the token from a file, and again before the token expires. */
    public Options tokenFile(Path file) {
        return withoutTokens(null).with("user", null).with("token-file", file.toString());
    }

    /** Asks a callback for the token, and again before the token expires. */
    public Options tokenCallback(Callable<String> callback) {
        return withoutTokens(callback).with("user", null);
    }

    Callable<String> tokenCallback() {
        return tokenCallback;
    }

    /** A credential that is set in code replaces those of the environment. */
    private Options withoutTokens(Callable<String> callback) {
        return new Options(values, errorListener, callback, backend).with("token", null)
                .with("token-file", null);
    }

    public Options login(String user, Path passwordFile) {
        return withoutTokens(null).with("user", user)
                .with("password-file", passwordFile.toString());
    }

    /** Trusts only the certificate authorities in this PEM file. */
    public Options caCert(Path file) {
        return insecureSkipTlsVerify(false).with("cacert", file.toString());
    }

    /** Sets the client certificate and its unencrypted key, as PEM files. */
    public Options clientCert(Path certificate, Path key) {
        return with("cert", certificate.toString()).with("key", key.toString());
    }

    public Options insecureSkipTlsVerify(boolean skip) {
        return with("insecure-skip-tls-verify", Boolean.toString(skip));
    }

    /** Sets how long to wait for a member, and how long the start keeps trying. */
    public Options timeout(Duration timeout) {
        return with("timeout", timeout.toMillis() + "ms");
    }

    /** Sets the labels that select the waves of rollouts, such as {@code zone=a,tier=canary}. */
    public Options labels(String labels) {
        return with("labels", labels);
    }

    /** Names the project, which its key does by itself. Without a credential, a login is used. */
    public Options project(String project) {
        return with("project", project);
    }

    public Options environment(String environment) {
        return with("environment", environment);
    }

    /** Sets the name of this program in deliveries and rollouts. */
    public Options client(String client) {
        return with("client", client);
    }

    /** Sets the name of this process among those of its program. */
    public Options instance(String instance) {
        return with("instance", instance);
    }

    /** Keeps the last accepted configs and flags on disk, for a start without a server. */
    public Options cacheFile(Path file) {
        return with("cache-file", file.toString());
    }

    /** Also keeps secrets and service instances on disk, encrypted with the key in this file. */
    public Options cacheKeyFile(Path file) {
        return with("cache-key-file", file.toString());
    }

    /** Makes reading a config fail if the value could be stale. */
    public Options strictReads(boolean strict) {
        return with("strict-reads", Boolean.toString(strict));
    }

    /** Replaces the network. Tests use {@link io.confman.testing.FakeConfman}, which calls this. */
    public Options backend(Backend replacement) {
        return new Options(values, errorListener, tokenCallback, replacement);
    }

    Backend backend() {
        return backend;
    }

    /** Sets the listener for errors that no call can throw. By default they are logged. */
    public Options onError(Consumer<ConfmanException> listener) {
        return new Options(values, listener, tokenCallback, backend);
    }

    Options with(String name, String value) {
        Map<String, String> changed = new HashMap<>(values);
        changed.put(name, value);
        return new Options(changed, errorListener, tokenCallback, backend);
    }

    String get(String name, String fallback) {
        String value = values.get(name);
        return value == null || value.isEmpty() ? fallback : value;
    }

    /** Returns true also for an empty value, which switches an option off. */
    boolean isGiven(String name) {
        return values.get(name) != null;
    }

    boolean has(String name) {
        return get(name, null) != null;
    }

    /** Returns the separator and the query parameter, or "" if the server chooses. */
    String environmentQuery(String separator) {
        return has("environment")
                ? separator + "environment=" + Identity.encode(get("environment", "")) : "";
    }

    void report(ConfmanException error) {
        try {
            errorListener.accept(error);
        } catch (Exception | Error e) {
            System.getLogger("io.confman").log(Level.WARNING, "the error listener failed", e);
        }
    }

    boolean skipsVerification() {
        return isTrue("insecure-skip-tls-verify");
    }

    boolean isTrue(String name) {
        return switch (get(name, "false").strip().toLowerCase(Locale.ROOT)) {
            case "true", "1" -> true;
            case "false", "0" -> false;
            default -> throw invalid(name, "must be true or false");
        };
    }

    boolean hasTlsSettings() {
        return skipsVerification() || has("cacert") || has("cert") || has("key");
    }

    Duration parsedTimeout() {
        Duration timeout = parseDuration(get("timeout", "5s"));
        if (timeout == null || timeout.toMillis() == 0) {
            throw invalid("timeout", "must be a positive duration such as 500ms or 30s");
        }
        return timeout;
    }

    /** Parses {@code 500ms}, {@code 1m30s} or a number of seconds. Returns null for other text. */
    static Duration parseDuration(String text) {
        String withUnit = text.matches("\\d+") ? text + "s" : text.toLowerCase(Locale.ROOT);
        Matcher part = DURATION_PART.matcher(withUnit);
        Duration sum = Duration.ZERO;
        int end = -1;
        while (part.find()) {
            BigDecimal number = new BigDecimal(part.group(1));
            Duration unit = UNITS.get(part.group(2)).getDuration();
            BigDecimal nanos = number.remainder(BigDecimal.ONE)
                    .multiply(BigDecimal.valueOf(unit.toNanos()));
            sum = sum.plus(unit.multipliedBy(number.longValue())).plusNanos(nanos.longValue());
            end = part.end();
        }
        return end == withUnit.length() ? sum : null;
    }

    List<String> parsedEndpoints() {
        Set<String> urls = new LinkedHashSet<>();
        for (String entry : get("endpoint", "127.0.0.1:2379").split("[,;]")) {
            if (!entry.isBlank()) {
                urls.add(parseEndpoint(entry.strip()));
            }
        }
        if (urls.isEmpty()) {
            throw invalid("endpoint", "names no server");
        }
        return new ArrayList<>(urls);
    }

    private String parseEndpoint(String entry) {
        boolean hasScheme = entry.contains("://");
        String url = hasScheme ? entry : (hasTlsSettings() ? "https://" : "http://") + entry;
        if (url.startsWith("http://") && hasTlsSettings()) {
            throw invalid("endpoint", "has an http:// URL, but TLS options are set; use https://");
        }
        // The entry is not quoted in the error, since a URL may contain a password.
        String expected = "must be a list of HOST:PORT or http(s)://HOST:PORT";
        try {
            URI uri = new URI(url);
            if (!url.matches("https?://[^/?#@]+/?") || uri.getHost() == null
                    || uri.getPort() > 65_535) {
                throw invalid("endpoint", expected);
            }
            return uri.getScheme() + "://" + uri.getAuthority()
                    + (hasScheme || uri.getPort() >= 0 ? "" : ":2379");
        } catch (URISyntaxException e) {
            throw invalid("endpoint", expected);
        }
    }

    Map<String, String> parsedLabels() {
        Map<String, String> labels = new LinkedHashMap<>();
        for (String label : get("labels", "").split("[,\r\n]")) {
            String[] parts = label.split("=", 2);
            if (parts.length == 2 && parts[0].strip().matches("[\\w.~/-]+")) {
                labels.putIfAbsent(parts[0].strip(), parts[1].strip());
            } else if (!label.isBlank()) {
                throw invalid("labels", "must be NAME=VALUE,... with names of a-z, 0-9, ._~/-");
            }
        }
        return labels;
    }

    static ConfmanException invalid(String name, String problem) {
        return new ConfmanException(Kind.INVALID,
                "the option " + name + " (" + variable(name) + ") " + problem);
    }

    private static String variable(String name) {
        return "CONFMAN_" + name.toUpperCase(Locale.ROOT).replace('-', '_');
    }
}
