package io.confman;

import static org.junit.jupiter.api.Assertions.assertEquals;

import com.sun.net.httpserver.HttpExchange;
import com.sun.net.httpserver.HttpServer;
import java.io.IOException;
import java.io.OutputStream;
import java.net.InetSocketAddress;
import java.nio.charset.StandardCharsets;
import java.nio.file.Path;
import java.time.Duration;
import java.util.concurrent.BlockingQueue;
import java.util.concurrent.LinkedBlockingQueue;
import org.junit.jupiter.api.Assertions;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.Timeout;
import org.junit.jupiter.api.io.TempDir;

/** Listeners that fail, against a scripted server. */
class ListenersTest {
    private final BlockingQueue<String> acknowledgements = new LinkedBlockingQueue<>();
    private volatile OutputStream events;

    record Count(int count) { }

    private static void listen(Count snapshot) {
        if (snapshot.count() == 2) {
            throw new IllegalArgumentException("two");
        } else if (snapshot.count() == 3) {
            throw new StackOverflowError("three");
        } else if (snapshot.count() == 4) {
            Thread.currentThread().interrupt();
        }
    }

    private static String view(int count) {
        return ("{'type':'view','full':true,'revision':" + count + ",'configs':[{'key':'app/count',"
                + "'value':" + count + "}]}").replace('\'', '"');
    }

    private void send(String message) throws IOException {
        events.write(("data: " + message + "\n\n").getBytes(StandardCharsets.UTF_8));
        events.flush();
    }

    private void answer(HttpExchange exchange) throws IOException {
        if (exchange.getRequestMethod().equals("POST")) {
            acknowledgements.add(Json.parse(exchange.getRequestBody().readAllBytes())
                    .path("error").asText("accepted"));
            exchange.sendResponseHeaders(204, -1);
            exchange.close();
        } else {
            exchange.sendResponseHeaders(200, 0);
            events = exchange.getResponseBody();
            send("{\"type\":\"welcome\",\"digest\":true}");
            send(view(2));
        }
    }

    @Test
    @Timeout(300)
    void aFailingListenerKeepsTheCacheFileAndTheUpdates(@TempDir Path folder) throws Exception {
        ConfigCache cache = new ConfigCache(folder.resolve("cache"),
                new Owner(Options.from(name -> null), () -> ""), "app/", null);
        String secret = ",{\"key\":\"app/password\",\"value\":\"hunter2\",\"secret\":true}]";
        cache.write(View.empty("app/").apply(Json.MAPPER.readTree(view(1).replace("]", secret))),
                Assertions::fail);
        BlockingQueue<Exception> errors = new LinkedBlockingQueue<>();
        HttpServer server = HttpServer.create(new InetSocketAddress("127.0.0.1", 0), 0);
        server.createContext("/", this::answer);
        server.start();
        try (Confman confman = new Confman(Options.from(name -> null).cacheFile(cache.path())
                .endpoints("127.0.0.1:" + server.getAddress().getPort())
                .timeout(Duration.ofMinutes(1)).onError(errors::add))) {
            LiveConfig<Count> config = confman.load("app/", Count.class, ListenersTest::listen);
            assertEquals("two", acknowledgements.take());
            assertEquals("two; starting from the cache file " + cache.path()
                    + " (it lacks the secrets app/password; set CONFMAN_CACHE_KEY_FILE to cache "
                    + "them)", errors.take().getMessage());
            send(view(3));
            assertEquals("three", acknowledgements.take());
            assertEquals(1, config.get().count());
            assertEquals(1, cache.read(false).view().revision());
            send(view(4));
            assertEquals("accepted", acknowledgements.take());
            assertEquals(4, config.get().count());
        } finally {
            server.stop(0);
        }
    }
}
