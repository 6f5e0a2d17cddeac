package io.confman;

import static io.confman.ConfigsTest.assertFails;
import static java.nio.charset.StandardCharsets.UTF_8;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertNull;
import static org.junit.jupiter.api.Assertions.assertThrows;

import com.fasterxml.jackson.databind.JsonNode;
import io.confman.Evaluation.Source;
import java.io.ByteArrayInputStream;
import java.io.IOException;
import java.nio.file.Files;
import java.nio.file.Path;
import java.time.Duration;
import java.time.Instant;
import java.util.List;
import java.util.Map;
import java.util.Set;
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
    }

    @Test
    void aChangeReachesTheFlagsThatDependOnIt() {
        String[] flags =
                {flag("a", "['shared','s']"), flag("b", "['variant','a']"), flag("c", "1")};
        assertEquals(Set.of("a", "b"), set("'s':1", flags).differences(set("'s':0", flags)));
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
    void theResultsOfAnOldServerSurviveARestart(@TempDir Path folder) throws IOException {
        Path cache = folder.resolve("cache");
        try (Confman confman = new Confman(options((uri, body) -> body == null ? answer(400, "{}")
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
    void aWriteGoesToAnotherMemberOnlyIfItHadNoEffect() {
        Map.of(503, 2, 504, 1).forEach((status, expected) -> {
            AtomicInteger attempts = new AtomicInteger();
            Confman confman = new Confman(options((uri, body) -> {
                attempts.incrementAndGet();
                return answer(status, "{'code':'no_leader','detail':'no leader'}");
            }).endpoints("127.0.0.1:1", "127.0.0.1:2"));
            assertFails(status == 504 ? "may have been applied" : "no leader",
                    () -> confman.put("a", 1));
            assertEquals(expected, attempts.get());
        });
    }
}
