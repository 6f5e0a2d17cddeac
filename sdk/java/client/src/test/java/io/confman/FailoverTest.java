package io.confman;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertSame;
import static org.junit.jupiter.api.Assertions.assertThrows;

import com.sun.net.httpserver.HttpServer;
import java.io.IOException;
import java.net.InetAddress;
import java.net.InetSocketAddress;
import java.net.ProxySelector;
import java.net.ServerSocket;
import java.net.Socket;
import java.net.URI;
import java.net.http.HttpRequest;
import java.net.http.HttpResponse;
import java.nio.charset.StandardCharsets;
import java.nio.file.Files;
import java.nio.file.Path;
import java.time.Duration;
import java.util.ArrayList;
import java.util.Iterator;
import java.util.List;
import java.util.concurrent.ForkJoinPool;
import java.util.concurrent.FutureTask;
import java.util.concurrent.Semaphore;
import java.util.concurrent.atomic.AtomicInteger;
import java.util.concurrent.atomic.AtomicLong;
import java.util.function.ObjIntConsumer;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.io.TempDir;

/** Members that do not answer, or refuse. */
class FailoverTest {
    private static ServerSocket listen() throws IOException {
        return new ServerSocket(0, 0, InetAddress.getByName("127.0.0.1"));
    }

    private static Options options(ServerSocket... members) {
        return Options.from(name -> null).timeout(Duration.ofMinutes(1)).onError(error -> { })
                .endpoints(List.of(members).stream().map(m -> "127.0.0.1:" + m.getLocalPort())
                        .toArray(String[]::new));
    }

    @Test
    void anInterruptedRequestMovesToTheNextMember() throws IOException {
        try (ServerSocket one = listen(); ServerSocket other = listen()) {
            Transport transport = new Transport(options(one, other));
            String next = transport.endpoints().get(1);
            Thread.currentThread().interrupt();
            try {
                assertThrows(ConfmanException.class,
                        () -> transport.postToAny("/", Json.object(), null, transport.timeout()));
            } finally {
                Thread.interrupted();
            }
            assertEquals(next, transport.endpoints().get(0));
        }
    }

    @Test
    void aDeniedFlagIsReportedOnce() throws IOException {
        HttpServer server = HttpServer.create(new InetSocketAddress("127.0.0.1", 0), 0);
        server.createContext("/", exchange -> {
            exchange.getRequestBody().readAllBytes();
            exchange.sendResponseHeaders(403, -1);
            exchange.close();
        });
        server.start();
        List<ConfmanException.Kind> errors = new ArrayList<>();
        try (Confman confman = new Confman(options().onError(error -> errors.add(error.kind()))
                .endpoints("127.0.0.1:" + server.getAddress().getPort()))) {
            confman.postOfrep("checkout", Json.object());
            confman.postOfrep("checkout", Json.object());
            assertEquals(List.of(ConfmanException.Kind.DENIED), errors);
        } finally {
            server.stop(0);
        }
    }

    /** A login would need a quorum. */
    @Test
    void aPasswordIsSentWithoutALoginAndReadAgainIfRefused(@TempDir Path folder)
            throws IOException {
        HttpServer server = HttpServer.create(new InetSocketAddress("127.0.0.1", 0), 0);
        server.createContext("/", exchange -> {
            exchange.getRequestBody().readAllBytes();
            String header = exchange.getRequestHeaders().getFirst("Authorization");
            exchange.sendResponseHeaders("Basic YTpi".equals(header) ? 200 : 401, -1); // a:b
            exchange.close();
        });
        server.start();
        Path file = Files.writeString(folder.resolve("password"), "old");
        try (Confman confman = new Confman(options().login("a", file)
                .endpoints("127.0.0.1:" + server.getAddress().getPort()))) {
            assertEquals(401, confman.postOfrep("checkout", Json.object()).status());
            Files.writeString(file, "b\n");
            assertEquals(200, confman.postOfrep("checkout", Json.object()).status());
        } finally {
            server.stop(0);
        }
    }

    @Test
    void aRefusedPasswordIsPaused(@TempDir Path folder) throws IOException {
        AtomicInteger received = new AtomicInteger();
        HttpServer server = HttpServer.create(new InetSocketAddress("127.0.0.1", 0), 0);
        server.createContext("/", exchange -> {
            received.incrementAndGet();
            exchange.getRequestBody().readAllBytes();
            String[] path = (exchange.getRequestURI() + "/auth_failed").split("/");
            exchange.getResponseHeaders().set("Connection", "close"); // avoids delayed ACKs
            exchange.sendResponseHeaders(Integer.parseInt(path[1]), 0);
            exchange.getResponseBody().write(Json.object().put("code", path[2]).toString()
                    .getBytes(StandardCharsets.UTF_8));
            exchange.close();
        });
        String url = "http://127.0.0.1:" + server.getAddress().getPort();
        Path file = Files.writeString(folder.resolve("password"), "old");
        AtomicLong now = new AtomicLong();
        Transport transport = new Transport(options().login("a", file).endpoints(url),
                new PasswordThrottle(now::get));
        // Makes five calls, and checks how many requests reach the server.
        ObjIntConsumer<String> expect = (path, requests) -> {
            for (int i = 0; i < 5; i++) {
                transport.post(url, path, Json.object(), null, transport.timeout());
            }
            assertEquals(requests, received.getAndSet(0), path);
        };
        server.start();
        try {
            expect.accept("/403", 5);
            expect.accept("/401/auth_old_revision", 5);
            expect.accept("/401", 3);
            assertEquals(new Transport.Reply(url, 401, Json.object().put("code", "auth_failed"), 0),
                    transport.read(url, transport.get(url, "/200", null)));
            now.addAndGet(Duration.ofSeconds(10).toNanos());
            expect.accept("/503", 5);
            expect.accept("/401", 1);
            now.addAndGet(Duration.ofSeconds(10).toNanos());
            expect.accept("/200", 5);
            expect.accept("/401", 3);
            Files.writeString(file, "new");
            expect.accept("/200", 5);
        } finally {
            server.stop(0);
        }
    }

    @Test
    void registrationAndDeregistrationAreRetried() throws IOException {
        Iterator<Integer> statuses = List.of(503, 200, 429, 200, 403).iterator();
        HttpServer server = HttpServer.create(new InetSocketAddress("127.0.0.1", 0), 0);
        server.createContext("/", exchange -> {
            exchange.getRequestBody().readAllBytes();
            exchange.sendResponseHeaders(statuses.next(), -1);
            exchange.close();
        });
        server.start();
        try (Confman confman =
                new Confman(options().endpoints("127.0.0.1:" + server.getAddress().getPort()))) {
            confman.register("web", new Instance("127.0.0.1", 80), Duration.ofHours(1)).close();
            assertEquals(ConfmanException.Kind.DENIED, assertThrows(ConfmanException.class,
                    () -> confman.register("web", "127.0.0.1", 80)).kind());
        } finally {
            server.stop(0);
        }
    }

    @Test
    void anEmptyServiceNameIsRefused() throws IOException {
        HttpServer server = serve(200);
        try (Confman confman =
                new Confman(options().endpoints("127.0.0.1:" + server.getAddress().getPort()))) {
            assertThrows(ConfmanException.class, () -> confman.service(""));
        } finally {
            server.stop(0);
        }
    }

    /** Answers each request with an empty list of instances. */
    private static HttpServer serve(int status) throws IOException {
        HttpServer server = HttpServer.create(new InetSocketAddress("127.0.0.1", 0), 0);
        server.createContext("/", exchange -> {
            exchange.sendResponseHeaders(status, 0);
            exchange.getResponseBody()
                    .write("data: {\"type\": \"services\"}\n\n".getBytes(StandardCharsets.UTF_8));
            exchange.close();
        });
        server.start();
        return server;
    }

    @Test
    void aStreamOpensWhileTheCommonPoolIsBusy() throws IOException {
        HttpServer server = serve(200);
        int workers = ForkJoinPool.getCommonPoolParallelism();
        Semaphore busy = new Semaphore(0);
        Semaphore done = new Semaphore(0);
        for (int i = 0; i < workers; i++) {
            ForkJoinPool.commonPool().execute(() -> {
                busy.release();
                done.acquireUninterruptibly();
            });
        }
        busy.acquireUninterruptibly(workers);
        try (Confman confman =
                new Confman(options().endpoints("127.0.0.1:" + server.getAddress().getPort()))) {
            assertEquals(List.of(), confman.service("web").instances());
        } finally {
            done.release(workers);
            server.stop(0);
        }
    }

    @Test
    void credentialsDoNotGoToTheProxyOfTheJvm() throws IOException, InterruptedException {
        HttpServer member = serve(200);
        HttpServer proxy = serve(404);
        ProxySelector original = ProxySelector.getDefault();
        ProxySelector.setDefault(ProxySelector.of(proxy.getAddress()));
        try {
            HttpRequest request = HttpRequest.newBuilder(
                    URI.create("http://127.0.0.1:" + member.getAddress().getPort())).build();
            assertEquals(200, Transport.httpBuilder().build()
                    .send(request, HttpResponse.BodyHandlers.discarding()).statusCode());
        } finally {
            ProxySelector.setDefault(original);
            member.stop(0);
            proxy.stop(0);
        }
    }

    private static FutureTask<Service> lookUp(Confman confman, String name) {
        FutureTask<Service> lookup = new FutureTask<>(() -> confman.service(name));
        Transport.daemon("lookup", lookup).start();
        return lookup;
    }

    @Test
    void aLookupDoesNotDelayALiveService() throws Exception {
        try (ServerSocket member = listen(); Confman confman = new Confman(options(member))) {
            FutureTask<Service> first = lookUp(confman, "web");
            try (Socket stream = member.accept()) {
                stream.getOutputStream().write(
                        "HTTP/1.1 200 OK\r\n\r\ndata: {\"type\": \"services\"}\n\n"
                                .getBytes(StandardCharsets.UTF_8));
                Service web = first.get();
                FutureTask<Service> waiting = lookUp(confman, "billing");
                Socket silent = member.accept();
                try (silent) {
                    assertSame(web, confman.service("web"));
                    assertFalse(waiting.isDone());
                }
            }
        }
    }
}
