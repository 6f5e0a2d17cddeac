package io.confman;

import static io.confman.ConfigsTest.assertFails;
import static java.nio.charset.StandardCharsets.UTF_8;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertNull;
import static org.junit.jupiter.api.Assertions.assertThrows;

import com.fasterxml.jackson.databind.JsonNode;
import io.confman.Evaluation.Source;
import io.confman.testing.FakeConfman;
import java.io.ByteArrayInputStream;
import java.io.IOException;
import java.io.PipedInputStream;
import java.io.PipedOutputStream;
import java.nio.file.Files;
import java.nio.file.Path;
import java.time.Duration;
import java.time.Instant;
import java.time.LocalDate;
import java.util.ArrayList;
import java.util.Date;
import java.util.List;
import java.util.Map;
import java.util.Set;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.CopyOnWriteArrayList;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.atomic.AtomicInteger;
import java.util.concurrent.atomic.LongAdder;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.io.TempDir;

/** What the scenarios cannot make a current server do. */
class FlagsTest {
    private static final Map<String, ?> ANN = Map.of("targetingKey", "ann", "plan", "pro");

    private static JsonNode json(String text) {
        return Json.parse(text.replace('\'', '"').getBytes(UTF_8));
    }

    private static Backend.Answer answer(int status, String body) {
        return new Backend.Answer(status,
                new ByteArrayInputStream(body.replace('\'', '"').getBytes(UTF_8)));
    }

    private static String flag(String name, String rule) {
        return "{'name':'" + name + "','results':[{'value':false},{'value':true}],'rule':['if',"
                + rule + ",1,0]}";
    }

    private static FlagSet set(String shared, String... flags) {
        return FlagSet.EMPTY.apply(json("{'full':true,'shared':{" + shared + "},'flags':["
                + String.join(",", flags) + "]}"), name -> new LongAdder());
    }

    private static Options options(Backend backend) {
        return Options.from(name -> null).backend(backend).onError(error -> { });
    }

    @Test
    void whatIsUnknownGivesUpOnlyWhenItIsReached() {
        for (String rule : List.of("['later',1]", "['remote','1f']", "['shared','loop']",
                "['variant','f']", "['variant','gone']", "['version','later','1']",
                "['split','later','','a','',0,[],[1]]", "['var',['odd']]", "['/',1,0]")) {
            FlagSet set = set("'loop':['shared','loop']",
                    flag("f", "['or',['var',['staff']]," + rule + "]"));
            assertEquals(true, set.evaluate("f", Map.of("staff", true)).value(), rule);
            assertThrows(GiveUp.class, () -> set.evaluate("f", Map.of("odd", new Object())), rule);
        }
    }

    @Test
    void javaValuesCountAsTheirJson() {
        FlagSet set = set("", flag("f", "['and',['in',0.1,['var',['set']]],['===',['var',['n']],7],"
                + "['===',['time',['var',['at']]],1500],['===',['var',['enum']],'CACHE']]"));
        assertEquals(true, set.evaluate("f", Map.of("set", Set.of(0.1f), "n", 7L,
                "at", Instant.ofEpochMilli(1500), "enum", Source.CACHE)).value());
        assertEquals("2030-01-31", Values.of(LocalDate.of(2030, 1, 31)));
        assertEquals("1970-01-01T00:00:01.500Z", Values.of(new Date(1500)));
    }

    @Test
    void aChangeOfASharedRuleChangesTheFlagsThatUseOne() {
        FlagSet before = set("'s':1", flag("a", "['shared','s']"), flag("b", "1"));
        FlagSet after = before.apply(before.toJson().set("shared", json("{'s':0}")),
                name -> new LongAdder());
        assertEquals(Set.of("a"), after.differences(before));
        assertEquals(false, after.evaluate("a", ANN).value());
    }

    @Test
    void aListenerMayCloseTheClient() {
        try (FakeConfman fake = new FakeConfman().setFlag("f", 1)) {
            CompletableFuture<Void> closed = new CompletableFuture<>();
            Flags flags = fake.client().flags().onChange(names -> {
                fake.client().close();
                closed.complete(null);
            });
            fake.setFlag("f", 2.5);
            closed.join();
            assertEquals(2.5, flags.value("f", 0.0, ANN));
            assertEquals(7, flags.value("f", 7, ANN));
        }
    }

    @Test
    void aMemberThatHangsDelaysOnlyOneEvaluation() throws InterruptedException {
        Thread application = Thread.currentThread();
        AtomicInteger requests = new AtomicInteger();
        CompletableFuture<Void> resumed = new CompletableFuture<>();
        try (Confman confman = new Confman(options((uri, body) -> {
            if (body == null || !uri.getPath().startsWith("/ofrep/")) {
                return answer(403, "{}");
            }
            if (Thread.currentThread() != application) {
                resumed.join();
            } else if (requests.incrementAndGet() == 2) {
                new CompletableFuture<>().completeOnTimeout(null, 2, TimeUnit.MILLISECONDS).join();
                return answer(504, "{}");
            }
            return answer(200, "{'value':true}");
        }).timeout(Duration.ofMillis(1)))) {
            Flags flags = confman.flags();
            assertEquals(Source.SERVER, flags.evaluate("f", ANN).source());
            for (int i = 0; i < 10; i++) {
                assertEquals(Source.CACHE, flags.evaluate("f", ANN).source());
            }
            assertEquals(2, requests.get());
            resumed.complete(null);
            while (flags.evaluate("f", ANN).source() != Source.SERVER) {
                Thread.sleep(10);
            }
        }
    }

    @Test
    void requestsStayAtAMemberThatOnlyRefusesTheSubscription() {
        Options options = options((uri, body) -> answer(400, "{}"))
                .endpoints("127.0.0.1:1", "127.0.0.1:2");
        Transport transport = new Transport(options);
        List<String> before = transport.endpoints();
        assertFails("400",
                new Subscription(transport, options, null, "flags", "", () -> "")::first);
        assertEquals(before, transport.endpoints());
    }

    @Test
    void aDenialIsReportedAndEndsTheKeptResults() {
        List<ConfmanException> errors = new CopyOnWriteArrayList<>();
        AtomicInteger status = new AtomicInteger();
        try (Confman confman = new Confman(options((uri, body) -> body == null ? answer(403, "{}")
                : answer(status.get(), "{'value':true}")).onError(errors::add)
                .timeout(Duration.ofMinutes(1)))) {
            Flags flags = confman.flags();
            assertEquals(ConfmanException.Kind.DENIED, errors.get(0).kind());
            List<String> results = new ArrayList<>();
            for (int next : List.of(200, 401, 403, 401)) {
                status.set(next);
                results.add(flags.enabled("f", ANN) + " " + flags.evaluate("f", ANN).source());
            }
            assertEquals(List.of("true SERVER", "true CACHE", "false SERVER", "false LOCAL"),
                    results);
        }
    }

    @Test
    void aDelayedWriteDoesNotNameALaterKey(@TempDir Path folder) throws IOException {
        PipedOutputStream stream = new PipedOutputStream();
        Backend.Answer subscribed = new Backend.Answer(200, new PipedInputStream(stream));
        for (String message : List.of("{'type':'welcome','stream':'s','digest':true,'flags':true}",
                "{'type':'flags','full':true,'flags':[" + flag("f", "['remote','1f']") + "]}")) {
            stream.write(("data: " + json(message) + "\n\n").getBytes(UTF_8));
        }
        AtomicInteger asked = new AtomicInteger();
        try (stream; Confman confman = new Confman(options((uri, body) -> body == null ? subscribed
                : answer(asked.incrementAndGet() == 1 ? 401 : 200, "{'value':true}"))
                .tokenCallback(() -> asked.get() == 0 ? "cmk_app--staging_x" : "cmk_app--prod_x")
                .cacheFile(folder.resolve("cache")))) {
            // The refusal brings the other key, and the kept result makes a write due.
            assertEquals(Source.SERVER, confman.flags().evaluate("f", ANN).source());
        }
        assertEquals("key:app--staging", Json.parse(Files.readAllBytes(
                folder.resolve("cache.flags"))).path("environment").asText());
    }

    @Test
    void theLeastRecentlyUsedResultIsDropped() {
        KeptResults kept = new KeptResults();
        for (int i = 0; i <= KeptResults.MAX; i++) {
            kept.put(new KeptResults.Key("f", "h" + i), Json.object());
            assertEquals(Json.object(), kept.get(new KeptResults.Key("f", "h0")));
        }
        assertNull(kept.get(new KeptResults.Key("f", "h1")));
    }

    @Test
    void theServersResultsSurviveARestart(@TempDir Path folder) throws IOException {
        Path cache = folder.resolve("cache");
        try (Confman confman = new Confman(options((uri, body) -> body == null ? answer(403, "{}")
                : answer(200, "{'value':true,'reason':'SPLIT'}")).cacheFile(cache))) {
            assertEquals(Source.SERVER, confman.flags().evaluate("f", ANN).source());
        }
        assertFalse(Files.readString(folder.resolve("cache.flags")).contains("ann"));

        Options down = options((uri, body) -> answer(503, "")).cacheFile(cache)
                .timeout(Duration.ofMillis(1));
        try (Confman confman = new Confman(down);
                Confman other = new Confman(down.environment("prod"));
                Confman refused = new Confman(down.timeout(Duration.ofMinutes(1))
                        .backend((uri, body) -> answer(401, "")))) {
            assertEquals(
                    new Evaluation("f", true, null, "SPLIT", Map.of(), null, null, Source.CACHE),
                    confman.flags().evaluate("f", ANN));
            assertEquals("GENERAL", confman.flags().evaluate("f", Map.of()).errorCode());
            assertEquals("PROVIDER_NOT_READY", other.flags().evaluate("f", ANN).errorCode());
            assertEquals("PROVIDER_NOT_READY", refused.flags().evaluate("f", ANN).errorCode());
        }
    }

    @Test
    void aWriteIsRepeatedOnlyIfItHadNoEffect() {
        for (int status : List.of(503, 504)) {
            AtomicInteger attempts = new AtomicInteger();
            Confman confman = new Confman(options((uri, body) -> answer(
                    attempts.incrementAndGet() < 3 ? status : 200, "{'code':'no_leader'}"))
                    .endpoints("127.0.0.1:1", "127.0.0.1:2").timeout(Duration.ofMinutes(1)));
            if (status == 503) {
                confman.put("a", 1);
            } else {
                assertThrows(OutcomeUnknownException.class, () -> confman.put("a", 1));
            }
            assertEquals(status == 503 ? 3 : 1, attempts.get());
        }
    }

    @Test
    void readsAreLinearizableFromTheFirstWriteOn() {
        List<Boolean> linearizable = new ArrayList<>();
        Confman confman = new Confman(options((uri, body) -> {
            linearizable.add(uri.toString().contains("consistency=linearizable"));
            return answer(200, "{'value':1}");
        }));
        confman.get("a");
        confman.put("a", 1);
        confman.get("a");
        assertEquals(List.of(false, false, true), linearizable);
    }
}
