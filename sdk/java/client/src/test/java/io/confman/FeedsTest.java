package io.confman;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import com.fasterxml.jackson.databind.JsonNode;
import com.sun.net.httpserver.HttpExchange;
import com.sun.net.httpserver.HttpServer;
import java.io.IOException;
import java.io.OutputStream;
import java.net.InetSocketAddress;
import java.nio.charset.StandardCharsets;
import java.time.Duration;
import java.util.Base64;
import java.util.List;
import java.util.Map;
import java.util.concurrent.BlockingQueue;
import java.util.concurrent.ConcurrentHashMap;
import java.util.concurrent.LinkedBlockingQueue;
import org.junit.jupiter.api.AfterEach;
import org.junit.jupiter.api.BeforeEach;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.Timeout;

/** Several feeds of one client, against a scripted server. */
@Timeout(300)
class FeedsTest {
    private final BlockingQueue<String> refusals = new LinkedBlockingQueue<>();
    private final BlockingQueue<Exception> errors = new LinkedBlockingQueue<>();
    private final Map<String, OutputStream> streams = new ConcurrentHashMap<>();
    private volatile String firstValue = "b";
    private volatile String welcome = "{'type':'welcome','digest':true}";
    private HttpServer server;
    private Options options;

    @BeforeEach
    void startServer() throws IOException {
        server = HttpServer.create(new InetSocketAddress("127.0.0.1", 0), 0);
        server.createContext("/", this::answer);
        server.start();
        options = Options.from(name -> null).endpoints("127.0.0.1:" + server.getAddress().getPort())
                .timeout(Duration.ofMinutes(1)).onError(errors::add);
    }

    @AfterEach
    void stopServer() {
        server.stop(0);
    }

    private void answer(HttpExchange exchange) throws IOException {
        if (exchange.getRequestMethod().equals("POST")) {
            JsonNode message = Json.parse(exchange.getRequestBody().readAllBytes());
            message.findValuesAsText("error").forEach(refusals::add);
            exchange.sendResponseHeaders(204, -1);
            exchange.close();
        } else if (exchange.getRequestURI().getQuery().contains("topic=services")) {
            exchange.sendResponseHeaders(200, 0);
            streams.put("web", exchange.getResponseBody());
            send("web", "{'type':'welcome','digest':true}");
            send("web", "{'type':'services','full':true}");
        } else {
            boolean shared = exchange.getRequestURI().getQuery().contains("prefix=shared/");
            String prefix = shared ? "shared/" : "app/";
            exchange.sendResponseHeaders(200, 0);
            streams.put(prefix, exchange.getResponseBody());
            send(prefix, welcome);
            sendSecret(prefix, 1, shared ? "a-b-c" : firstValue);
        }
    }

    private synchronized void send(String prefix, String message) throws IOException {
        streams.get(prefix).write(
                ("data: " + message.replace('\'', '"') + "\n\n").getBytes(StandardCharsets.UTF_8));
        streams.get(prefix).flush();
    }

    private void sendSecret(String prefix, int revision, String value) throws IOException {
        send(prefix, "{'type':'view','full':true,'revision':" + revision + ",'configs':[{'key':'"
                + prefix + "key','secret':true,'value':'" + value + "'}]}");
    }

    @Test
    void aServerThatIsTooOldIsReported() throws InterruptedException {
        welcome = "{'type':'welcome'}";
        Subscription subscription = new Subscription(new Transport(options), options, null, "view",
                "app/", () -> "prefix=app/");
        subscription.follow(message -> { });
        try {
            assertTrue(errors.take().getMessage().contains("is older than release 0.5"));
        } finally {
            subscription.close();
        }
    }

    /** Each token claims to end after a second, so the subscription moves again and again. */
    @Test
    void aRenewedTokenDoesNotRepeatARefusedChange() throws InterruptedException {
        try (Confman confman = new Confman(options.tokenCallback(() -> "e30."
                + Base64.getUrlEncoder().encodeToString(
                        ("{\"exp\":" + (System.currentTimeMillis() + 1000) + "e-3}")
                                .getBytes(StandardCharsets.UTF_8)) + ".x"))) {
            ConfigFeed feed = confman.feed("app/");
            feed.open();
            firstValue = "c";
            feed.start(view -> {
                throw new IllegalArgumentException("no");
            });
            assertEquals("no no", refusals.take() + " " + refusals.take());
            assertEquals(List.of("no"), errors.stream().map(Exception::getMessage).toList());
        }
    }

    private static void fail(View view) {
        throw new IllegalArgumentException("a-b-c, hunter2, swordfish");
    }

    private void assertRefused(String message) throws InterruptedException {
        assertEquals(message, refusals.take());
        assertEquals(message, errors.take().getMessage());
    }

    @Test
    void aRefusedStartHidesTheSecretsOfAllFeeds() throws InterruptedException {
        try (Confman confman = new Confman(options)) {
            confman.feed("shared/").open();
            ConfigFeed app = confman.feed("app/");
            app.open();
            assertEquals("invalid: ***", assertThrows(ConfmanException.class,
                    () -> app.refuse(new IllegalArgumentException("invalid: a-b-c"))).getMessage());
            assertEquals("invalid: ***", refusals.take());
        }
    }

    @Test
    void aRefusedChangeHidesTheSecretsOfAllOpenFeeds() throws Exception {
        try (Confman confman = new Confman(options)) {
            ConfigFeed shared = confman.feed("shared/");
            shared.open();
            shared.start(FeedsTest::fail);
            ConfigFeed app = confman.feed("app/");
            app.open();
            app.start(FeedsTest::fail);
            sendSecret("shared/", 2, "hunter2");
            assertRefused("***, ***, swordfish");
            sendSecret("app/", 3, "swordfish");
            assertRefused("***, ***, ***");
            shared.close();
            sendSecret("app/", 4, "swordfish");
            assertRefused("a-***-c, hunter2, ***");
        }
    }

    @Test
    void aFailingServiceListenerHidesTheSecrets() throws Exception {
        try (Confman confman = new Confman(options)) {
            confman.feed("shared/").open();
            confman.service("web").subscribe(all -> all.forEach(instance -> {
                throw new IllegalStateException("a-b-c");
            }));
            send("web", "{'type':'services','up':[{'id':'1','host':'web','port':80}]}");
            assertEquals("a listener of the service web failed: "
                    + "java.lang.IllegalStateException: ***", errors.take().getMessage());
        }
    }

    @Test
    void anErrorDoesNotEndASubscription() throws InterruptedException {
        Subscription subscription = new Subscription(new Transport(options), options, null, "view",
                "app/", () -> {
                    throw new OutOfMemoryError("unable to create native thread");
                });
        try {
            subscription.follow(message -> { });
            assertEquals("cannot follow app/: a message could not be handled: "
                    + "java.lang.OutOfMemoryError", errors.take().getMessage());
        } finally {
            subscription.close();
        }
    }
}
