package io.confman;

import com.fasterxml.jackson.databind.JsonNode;
import io.confman.ConfmanException.Kind;
import java.io.ByteArrayInputStream;
import java.io.IOException;
import java.io.InputStream;
import java.net.ConnectException;
import java.net.URI;
import java.net.http.HttpClient;
import java.net.http.HttpConnectTimeoutException;
import java.net.http.HttpRequest;
import java.net.http.HttpResponse;
import java.net.http.HttpTimeoutException;
import java.nio.charset.StandardCharsets;
import java.nio.file.Files;
import java.nio.file.Path;
import java.time.Duration;
import java.util.ArrayList;
import java.util.Base64;
import java.util.Collections;
import java.util.List;
import java.util.Set;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.ConcurrentHashMap;
import java.util.concurrent.ExecutionException;
import java.util.concurrent.Future;
import java.util.concurrent.ScheduledThreadPoolExecutor;
import java.util.concurrent.ThreadLocalRandom;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.TimeoutException;
import java.util.function.Function;
import java.util.function.Supplier;
import javax.net.ssl.SSLHandshakeException;

/** HTTP requests to the members, with credentials and failover. */
final class Transport {
    static final long BACKOFF_MIN_MS = 100;
    private static final long BACKOFF_MAX_MS = 5000;
    private static final ScheduledThreadPoolExecutor TIMER =
            new ScheduledThreadPoolExecutor(1, task -> daemon("confman-timer", task));
    private static HttpClient sharedHttp;

    static {
        TIMER.setRemoveOnCancelPolicy(true);
    }

    private final Options options;
    private final Duration timeout;
    private final List<String> endpoints;
    private final Supplier<HttpClient> http;
    /** Null unless the token comes from a file or a callback. */
    private final TokenSource tokens;
    private final PasswordThrottle throttle;
    private final boolean needsLogin;
    private final Owner owner;
    private final Set<Subscription> unserved = ConcurrentHashMap.newKeySet();
    /** The Authorization header; null without a fixed token, until a password is read. */
    private volatile String authorization;
    private volatile String preferred;

    /** An answer whose body is still to be read, and the token of {@link #tokens} that got it. */
    record Response(int status, InputStream body, long retryAfterMs, String token) { }

    /** A request without a body is a GET. One without a time limit opens a stream. */
    private record Request(String endpoint, String path, JsonNode body, Identity identity,
            Duration limit) { }

    /** A complete answer. The body is a missing node if it is not JSON. */
    record Reply(String endpoint, int status, JsonNode body, long retryAfterMs) {
        Reply orThrow() {
            if (status / 100 != 2) {
                throw error();
            }
            return this;
        }

        ConfmanException error() {
            Kind kind = status / 100 == 4 && status != 408 && status != 429 ? Kind.INVALID
                    : Kind.UNAVAILABLE;
            String detail = body.path("detail").asText(body.path("title").asText("no detail"));
            for (JsonNode cause : body.path("errors")) {
                String text = cause.path("detail").asText();
                String where = cause.path("key").asText() + cause.path("pointer").asText();
                detail += detail.contains(text) ? ""
                        : "; " + (where.isEmpty() ? "" : where + ": ") + text;
            }
            return isDenial(status)
                    ? new ConfmanException(Kind.DENIED, endpoint + " refused the token, login or "
                            + "permission with status " + status + ": " + detail, status)
                    : new ConfmanException(kind, endpoint + " answered " + status + ": " + detail,
                            status);
        }
    }

    Transport(Options options) {
        this(options, new PasswordThrottle(System::nanoTime));
    }

    Transport(Options given, PasswordThrottle throttle) {
        this.throttle = throttle;
        needsLogin = Login.appliesTo(given);
        options = needsLogin ? new Login(given, System::getenv).completeOptions() : given;
        timeout = options.parsedTimeout();
        endpoints = options.parsedEndpoints();
        Collections.shuffle(endpoints);
        preferred = endpoints.get(0);
        tokens = TokenSource.of(options);
        owner = new Owner(options,
                () -> tokens == null ? options.get("token", "").strip() : tokens.lastOrEmpty());
        authorization = options.has("token") ? "Bearer " + options.get("token", "").strip() : null;
        if (authorization != null && !authorization.matches("Bearer [!-~]+")) {
            throw Options.invalid("token", "has characters that no token has");
        }
        if (hasUser() && !options.get("user", "").contains(":") && !options.has("password-file")) {
            throw Options.invalid("password-file", "is missing, but a user is set");
        }
        http = options.hasTlsSettings() ? new TlsClient(options) : Transport::sharedHttp;
    }

    static HttpClient.Builder httpBuilder() {
        return HttpClient.newBuilder().version(HttpClient.Version.HTTP_1_1)
                .followRedirects(HttpClient.Redirect.NEVER).proxy(HttpClient.Builder.NO_PROXY);
    }

    /** An HttpClient of Java 17 has a thread and cannot be closed, so clients share one. */
    private static synchronized HttpClient sharedHttp() {
        if (sharedHttp == null) {
            sharedHttp = httpBuilder().build();
        }
        return sharedHttp;
    }

    Duration timeout() {
        return timeout;
    }

    TokenSource tokens() {
        return tokens;
    }

    Owner owner() {
        return owner;
    }

    /** Returns the subscriptions whose start has found no server, since one last answered. */
    Set<Subscription> unserved() {
        return unserved;
    }

    /** Returns the URLs of all members, starting with the one to try first. */
    List<String> endpoints() {
        List<String> ordered = new ArrayList<>(endpoints);
        Collections.rotate(ordered, -endpoints.indexOf(preferred));
        return ordered;
    }

    /** Moves a member to the front of {@link #endpoints()}. */
    void prefer(String endpoint) {
        preferred = endpoint;
    }

    /** Moves a member that failed to the end of {@link #endpoints()}. */
    void avoid(String endpoint) {
        if (endpoint.equals(preferred)) {
            preferred = endpoints.get((endpoints.indexOf(endpoint) + 1) % endpoints.size());
        }
    }

    /** Unlike a login, Basic authentication also works at a member without a quorum. */
    private String basicAuthorization() {
        String user = options.get("user", null);
        String pair = user.contains(":") ? user
                : user + ":" + readPassword(Path.of(options.get("password-file", null)));
        return "Basic " + Base64.getEncoder().encodeToString(pair.getBytes(StandardCharsets.UTF_8));
    }

    boolean hasUser() {
        return !options.has("token") && options.has("user");
    }

    /** Returns the first line of the file. As on the command line, a byte order mark is kept. */
    static String readPassword(Path file) {
        try {
            String line = (Files.readString(file) + "\n").split("\r?\n", 2)[0];
            if (line.isEmpty()) {
                throw Options.invalid("password-file", "names a file whose first line is empty");
            }
            return line;
        } catch (IOException e) {
            throw Options.invalid("password-file", "names a file that cannot be read: " + e);
        }
    }

    /** Posts to one member after the other until one answers without a fault of its own. */
    Reply postToAny(String path, JsonNode body, Identity identity, Duration limit) {
        return askAny(endpoint -> post(endpoint, path, body, identity, limit));
    }

    Reply getFromAny(String path, Identity identity) {
        return retry(() -> askAny(endpoint -> post(endpoint, path, null, identity, timeout)));
    }

    /**
     * Posts a write that must not be applied twice. The server keeps no idempotency keys for most
     * configs, so the write goes to another member only if it has certainly had no effect.
     */
    Reply postOnce(String path, JsonNode body, Identity identity) {
        return retry(() -> askAny(endpoint -> {
            ConfmanException failure;
            try {
                Reply reply = post(endpoint, path, body, identity, timeout);
                // A proxy may answer 503 after it has passed the request on, but it sends no code.
                // A member that is stopping may have proposed the write.
                if (reply.status() < 500 || reply.status() == 503
                        && !reply.body().path("code").asText("stopped").equals("stopped")) {
                    return reply;
                }
                failure = reply.error();
            } catch (ConfmanException e) {
                if (e.kind() != Kind.UNAVAILABLE || e.status() == ConfmanException.NOT_SENT) {
                    throw e;
                }
                failure = e;
            }
            avoid(endpoint);
            throw new OutcomeUnknownException(failure.getMessage()
                    + "; the write may have been applied, so read before you repeat it");
        }));
    }

    private static boolean mayRepeat(ConfmanException error) {
        return error.kind() == Kind.UNAVAILABLE && !(error instanceof OutcomeUnknownException);
    }

    private Reply askAny(Function<String, Reply> request) {
        ConfmanException last = null;
        for (String endpoint : endpoints()) {
            // All further attempts would fail too, and make a member that hangs the first again.
            if (last != null && Thread.currentThread().isInterrupted()) {
                break;
            }
            try {
                Reply reply = request.apply(endpoint);
                if (reply.status() / 100 == 2 || reply.error().kind() != Kind.UNAVAILABLE) {
                    return reply;
                }
                last = reply.error();
            } catch (ConfmanException e) {
                if (!mayRepeat(e)) {
                    throw e;
                }
                last = e;
            }
            avoid(endpoint);
        }
        throw last;
    }

    Reply postWithRetries(String path, JsonNode body, Identity identity) {
        return retry(() -> postToAny(path, body, identity, timeout));
    }

    /** Retries until the timeout while the cluster is unavailable or limits the rate. */
    <T> T retry(Supplier<T> request) {
        long deadline = System.nanoTime() + timeout.toNanos();
        for (int failures = 0;; failures++) {
            try {
                return request.get();
            } catch (ConfmanException e) {
                long leftMs = (deadline - System.nanoTime()) / 1_000_000;
                if (!mayRepeat(e) || leftMs <= 0) {
                    throw e;
                }
                try {
                    Thread.sleep(Math.min(backoffMs(failures), leftMs));
                } catch (InterruptedException interrupted) {
                    Thread.currentThread().interrupt();
                    throw e;
                }
            }
        }
    }

    /** Returns a random delay below a limit that doubles with each earlier failure. */
    static long backoffMs(int failures) {
        return ThreadLocalRandom.current()
                .nextLong(Math.min(BACKOFF_MAX_MS, BACKOFF_MIN_MS << Math.min(failures, 10)));
    }

    Reply post(String endpoint, String path, JsonNode body, Identity identity, Duration limit) {
        return read(endpoint, sendAs(new Request(endpoint, path, body, identity, limit)));
    }

    /** Opens a stream. It has no request timeout, which from JDK 26 on would cover the body. */
    Response get(String endpoint, String path, Identity identity) {
        return sendAs(new Request(endpoint, path, null, identity, null));
    }

    private Response sendAs(Request request) {
        Response response = sendWithCredentials(request);
        if (needsLogin && response.status() == 401) {
            close(response.body());
            throw new ConfmanException(Kind.DENIED, Login.MISSING, 401);
        }
        return response;
    }

    /** If the credentials are refused, retries once if their source has others. */
    private Response sendWithCredentials(Request request) {
        if (tokens != null) {
            return sendWithToken(request);
        }
        for (boolean again = false;; again = true) {
            if (hasUser() && (again || authorization == null)) {
                authorization = basicAuthorization();
            }
            String sent = authorization;
            Response response =
                    hasUser() ? sendThrottled(request, sent) : send(request, sent, null);
            if (response.status() != 401 || again || !hasUser()
                    || basicAuthorization().equals(sent)) {
                return response;
            }
            close(response.body());
        }
    }

    private Response sendWithToken(Request request) {
        String token = tokens.current();
        Response response = send(request, "Bearer " + token, token);
        String other = response.status() == 401 ? tokens.afterRefusal(token) : token;
        if (other.equals(token)) {
            return response;
        }
        close(response.body());
        return send(request, "Bearer " + other, other);
    }

    /** During a pause, repeats the server's last refusal instead of sending the request. */
    private Response sendThrottled(Request request, String header) {
        byte[] refusal = throttle.check(header);
        if (refusal == null) {
            int status = 0;
            try {
                Response response = send(request, header, null);
                status = response.status();
                if (status != 401) {
                    return response;
                }
                refusal = readBody(request.endpoint(), response);
            } finally {
                throttle.record(header, status, refusal);
            }
        }
        return new Response(401, new ByteArrayInputStream(refusal), 0, null);
    }

    private Response send(Request request, String header, String token) {
        URI uri = URI.create(request.endpoint() + request.path());
        if (options.backend() != null) {
            Backend.Answer answer = options.backend().send(uri, request.body());
            return new Response(answer.status(), answer.body(), 0, token);
        }
        HttpRequest.Builder builder = HttpRequest.newBuilder(uri);
        if (request.body() != null) {
            builder.header("Content-Type", "application/json")
                    .POST(HttpRequest.BodyPublishers.ofString(request.body().toString()));
        }
        if (request.identity() != null) {
            builder.header(Identity.HEADER, request.identity().header());
            builder.header("X-Confman-Acks", "applied");
        }
        if (options.has("project")) {
            builder.header("X-Confman-Project", options.get("project", ""));
            if (options.has("environment")) {
                builder.header("X-Confman-Environment",
                        Identity.encode(options.get("environment", "")));
            }
        }
        if (header != null) {
            builder.header("Authorization", header);
        }
        try {
            HttpResponse<InputStream> response = request.limit() == null
                    ? awaitHeaders(http.get(), builder.build())
                    : http.get().send(builder.timeout(request.limit()).build(),
                            HttpResponse.BodyHandlers.ofInputStream());
            long retryAfterMs = response.headers().firstValue("Retry-After")
                    .filter(seconds -> seconds.matches("\\d{1,5}")).map(Long::parseLong).orElse(0L)
                    * 1000;
            return new Response(response.statusCode(), response.body(), retryAfterMs, token);
        } catch (IOException e) {
            throw unreachable(request.endpoint(), e);
        } catch (InterruptedException e) {
            Thread.currentThread().interrupt();
            throw unreachable(request.endpoint(), e);
        }
    }

    /** Uses a thread, since sendAsync needs the common pool, which the application may fill. */
    private HttpResponse<InputStream> awaitHeaders(HttpClient client, HttpRequest request)
            throws IOException, InterruptedException {
        CompletableFuture<HttpResponse<InputStream>> pending = new CompletableFuture<>();
        Thread sender = daemon("confman-connect", () -> {
            try {
                pending.complete(client.send(request, HttpResponse.BodyHandlers.ofInputStream()));
            } catch (IOException | InterruptedException | RuntimeException e) {
                pending.completeExceptionally(e);
            }
        });
        try {
            sender.start();
        } catch (OutOfMemoryError e) { // the limit of threads; the caller reports and tries again
            throw new IOException("cannot start a thread: " + e.getMessage(), e);
        }
        try {
            return pending.get(timeout.toMillis(), TimeUnit.MILLISECONDS);
        } catch (ExecutionException e) {
            throw e.getCause() instanceof IOException cause ? cause : new IOException(e.getCause());
        } catch (TimeoutException e) {
            abandon(sender, pending);
            throw new HttpTimeoutException("request timed out");
        } catch (InterruptedException e) {
            abandon(sender, pending);
            throw e;
        }
    }

    private static void abandon(Thread sender,
            CompletableFuture<HttpResponse<InputStream>> pending) {
        sender.interrupt();
        pending.thenAccept(late -> close(late.body()));
    }

    Reply read(String endpoint, Response response) {
        return new Reply(endpoint, response.status(), Json.parse(readBody(endpoint, response)),
                response.retryAfterMs());
    }

    private byte[] readBody(String endpoint, Response response) {
        Future<?> watchdog = closeAfter(response.body(), timeout.toMillis());
        try (InputStream body = response.body()) {
            return body.readAllBytes();
        } catch (IOException e) {
            throw unreachable(endpoint, e);
        } finally {
            watchdog.cancel(false);
        }
    }

    /** Reads of a response body have no timeout; closing the body ends a blocked read. */
    static Future<?> closeAfter(InputStream body, long millis) {
        return TIMER.schedule(() -> close(body), millis, TimeUnit.MILLISECONDS);
    }

    static void close(InputStream body) {
        try {
            body.close();
        } catch (IOException ignored) {
            // The connection is not used again.
        }
    }

    static ConfmanException unreachable(String endpoint, Exception cause) {
        boolean notSent = cause instanceof ConnectException
                || cause instanceof HttpConnectTimeoutException
                || cause instanceof SSLHandshakeException;
        return new ConfmanException(Kind.UNAVAILABLE, "no server answers at " + endpoint + ": "
                + (cause instanceof ConnectException ? "cannot connect"
                        : ConfmanException.describe(cause)),
                notSent ? ConfmanException.NOT_SENT : 0);
    }

    static Thread daemon(String name, Runnable task) {
        Thread thread = new Thread(task, name);
        thread.setDaemon(true);
        return thread;
    }

    static boolean isDenial(int status) {
        return status == 401 || status == 403;
    }
}
