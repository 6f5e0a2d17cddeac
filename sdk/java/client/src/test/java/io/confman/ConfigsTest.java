package io.confman;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import com.fasterxml.jackson.annotation.JsonAlias;
import com.fasterxml.jackson.annotation.JsonProperty;
import com.fasterxml.jackson.databind.node.ObjectNode;
import java.io.IOException;
import java.nio.charset.StandardCharsets;
import java.nio.file.Files;
import java.nio.file.Path;
import java.time.Duration;
import java.util.ArrayList;
import java.util.List;
import java.util.Map;
import java.util.Optional;
import java.util.Random;
import java.util.Set;
import java.util.SortedMap;
import java.util.TreeMap;
import java.util.stream.IntStream;
import org.junit.jupiter.api.Assertions;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.function.Executable;
import org.junit.jupiter.api.io.TempDir;

/** Views, their binding, and the cache file. */
class ConfigsTest {
    record Db(String host, @Default("5432") int port) { }

    record Settings(long maxId, Db db, @Default("[]") List<Db> replicas,
            @Default("1m30s") Duration pause) { }

    record Count(int count) { }

    enum Mode { READ_ONLY }

    record Kinds(Optional<Byte> small, Optional<Float> ratio, Optional<Boolean> on,
            Optional<Mode> mode, Optional<Duration> pause, Optional<String> text,
            Optional<byte[]> data, Optional<List<Integer>> ports,
            Optional<Map<String, Integer>> limits) { }

    private static Owner owner(String environment) {
        return new Owner(Options.from(name -> null).environment(environment), () -> "");
    }

    private static Kinds kinds(String key, String value) {
        return Binder.bind(view("{'key':'app/" + key + "','value':" + value + "}"), Kinds.class);
    }

    private static View apply(View view, boolean full, String items) {
        String message = "{'revision':7,'full':" + full + ",'configs':[" + items + "]}";
        return view.apply(Json.parse(message.replace('\'', '"').getBytes(StandardCharsets.UTF_8)));
    }

    private static View view(String items) {
        return apply(View.empty("app"), true, items);
    }

    static void assertFails(String words, Executable action) {
        String message = assertThrows(ConfmanException.class, action).getMessage();
        assertTrue(message.contains(words), message);
        assertFalse(message.contains("hunter2"), message);
    }

    @Test
    void bindsNestedRecordsWithDefaults() {
        View view = view("{'key':'app/max-id','value':9007199254740993},"
                + "{'key':'app/db/host','value':'a'},{'key':'app/unused','value':1},"
                + "{'key':'app/replicas','value':[{'host':'b','port':'1'},{'host':'c'}]}");
        assertEquals(new Settings(9_007_199_254_740_993L, new Db("a", 5432),
                List.of(new Db("b", 1), new Db("c", 5432)), Duration.ofSeconds(90)),
                Binder.bind(view, Settings.class));
    }

    @Test
    void namesTheKeyThatCannotBeBound() {
        assertFails("app/db/host is required",
                () -> Binder.bind(view("{'key':'app/max_id','value':1}"), Settings.class));
        for (String value : List.of("'hunter2'", "1.5", "true", "''", "null", "[1]",
                "4294967296")) {
            assertFails("app/count ", () -> Binder.bind(
                    view("{'key':'app/count','value':" + value + "}"), Count.class));
        }
        assertFails("app/Count and app/count", () -> Binder.bind(
                view("{'key':'app/count','value':1},{'key':'app/Count','value':2}"), Count.class));
    }

    @Test
    void convertsValuesWithoutLoss() {
        assertEquals(Optional.empty(), kinds("small", "null").small());
        assertEquals((byte) -128, kinds("small", "-128.0").small().get());
        assertEquals(0.5f, kinds("ratio", "'0.5'").ratio().get());
        assertEquals(Mode.READ_ONLY, kinds("mode", "'read-only'").mode().get());
        assertEquals(Duration.ofSeconds(5), kinds("pause", "'PT5S'").pause().get());
        assertEquals("hi", kinds("text", "'aGk=','type':'bytes'").text().get());
        assertEquals(2, kinds("data", "'aGk=','type':'bytes'").data().get().length);
        assertEquals(4, kinds("data", "'aGk='").data().get().length);
        assertEquals(List.of(1), kinds("ports", "'[1]'").ports().get());
        assertEquals(Map.of("a", 1), kinds("limits", "{'a':1,'b':null}").limits().get());
    }

    @Test
    void refusesValuesThatWouldChange() {
        for (String pair : List.of("small=200", "small=''", "small='null'", "ratio=1e40",
                "ratio='NaN'", "ratio=''", "on=''", "ports=[1,null]", "ports='null'",
                "text='/w==','type':'bytes'")) {
            String[] parts = pair.split("=", 2);
            assertFails("app/" + parts[0], () -> kinds(parts[0], parts[1]));
        }
    }

    @Test
    void theLongerKeyWinsOverAnObject() {
        View view = view("{'key':'app/db/pool','value':{'max':2}},"
                + "{'key':'app/db/host','value':'b'},"
                + "{'key':'app/db','value':{'host':'a','pool':{'min':1,'max':1}}}");
        assertEquals(Map.of("db", Map.of("host", "b", "pool", Map.of("max", 2))),
                Binder.bind(view, Map.class));
        assertEquals("a", apply(view, false, "{'key':'app/db/host','deleted':true}")
                .tree().at("/db/host").asText());
    }

    record Part(Optional<Object> a, Optional<Object> b) { }

    record Whole(Optional<Object> a, Optional<Part> c, @JsonProperty("d") Optional<Part> e) { }

    record Aliased(@JsonAlias("b") Optional<Object> a) { }

    /** Nests all configs in the order of their keys. Returns null for a conflict. */
    private static ObjectNode nestAll(SortedMap<String, String> model) {
        ObjectNode root = Json.object();
        for (String key : model.keySet()) {
            ObjectNode folder = root;
            int start = "app/".length();
            for (int slash; (slash = key.indexOf('/', start)) >= 0; start = slash + 1) {
                String name = key.substring(start, slash);
                if (folder.get(name) instanceof ObjectNode existing) {
                    folder = existing;
                } else if (model.containsKey(key.substring(0, slash))) {
                    return null;
                } else {
                    folder = folder.putObject(name);
                }
            }
            folder.set(key.substring(start), Json.parse(
                    model.get(key).replace('\'', '"').getBytes(StandardCharsets.UTF_8)));
        }
        return root;
    }

    private static Object outcome(View view, Class<?> type) {
        try {
            return Binder.bind(view, type);
        } catch (ConfmanException e) {
            return e.kind();
        }
    }

    @Test
    void changesGiveTheSameAsAFullBinding() {
        List<String> names = List.of("a", "a-", "b", "c", "c", "d", "D_", "x");
        List<String> values = List.of("{}", "{'a':1}", "{'b':{'a':2},'d':3}", "{'c':{}}", "4");
        Random random = new Random(1);
        for (int round = 0; round < 60; round++) {
            View view = view("");
            SortedMap<String, String> model = new TreeMap<>();
            for (int step = 0; step < 20; step++) {
                boolean deletes = !model.isEmpty() && random.nextInt(3) == 0;
                String key = deletes ? List.copyOf(model.keySet()).get(random.nextInt(model.size()))
                        : "app/" + String.join("/", random.ints(1 + random.nextInt(3), 0,
                                names.size()).mapToObj(names::get).toList());
                String value = values.get(random.nextInt(values.size()));
                boolean differs = deletes ? model.remove(key) != null
                        : !value.equals(model.put(key, value));
                View before = view;
                view = apply(view, false,
                        "{'key':'" + key + "','deleted':" + deletes + ",'value':" + value + "}");
                assertEquals(differs ? Set.of(key) : Set.of(), view.changedKeys(before));
                ObjectNode all = nestAll(model);
                if (all == null) {
                    assertFails("makes it a folder", view::tree);
                    continue;
                }
                assertEquals(all.toString(), view.tree().toString());
                // A config's own JSON object is never pruned.
                View whole = view(String.join(",", all.properties().stream().map(field ->
                        "{'key':'app/" + field.getKey() + "','value':" + field.getValue() + "}")
                        .toList()));
                assertEquals(outcome(whole, Whole.class), outcome(view, Whole.class));
            }
        }
    }

    @Test
    void bindingReadsOnlyWhatARecordCanHold() {
        View view = view("{'key':'app/b','value':1},{'key':'app/x','value':2}");
        assertEquals("{\"b\":1}", view.tree(Json.MAPPER.constructType(Part.class)).toString());
        assertEquals(view.tree(), view.tree(Json.MAPPER.constructType(Aliased.class)));
    }

    @Test
    void combinesTheWritesOfALargeCache() {
        Saver saver = new Saver(new Owner(Options.from(name -> null), () -> ""));
        List<Integer> written = new ArrayList<>();
        IntStream.range(0, 100).forEach(i -> saver.submit(10_000, () -> written.add(i)));
        saver.close();
        assertTrue(written.size() < 10 && written.contains(0) && written.contains(99));
    }

    @Test
    void anotherPrefixGivesOtherValues() {
        View view = view("{'key':'app/b','value':1}");
        assertTrue(view.hasSameValues(view) && !view.hasSameValues(view.withPrefix("")));
    }

    @Test
    void refusesConflictsAndUnresolvedConfigs() {
        assertFails("app/db is a value, but app/db/host",
                view("{'key':'app/db','value':1},{'key':'app/db/host','value':2}")::tree);
        assertFails("app/url cannot be resolved: gone",
                view("{'key':'app/url','value':'x','unresolved':'gone'}")::tree);
    }

    @Test
    void redactsSecrets() {
        View view = view("{'key':'app/db','value':{'a':'hunter2','b':['hunter22']},'secret':true},"
                + "{'key':'app/name','value':'shop'}");
        assertEquals("shop: *** ***", View.redact("shop: hunter2 hunter22", List.of(view)));
        assertEquals("bad ***...", View.redact("bad HUNTE...", List.of(view)));
        assertEquals("weak: ***", View.redact("weak: hunter2",
                List.of(view("{'key':'app/url','value':'pg://u:hunter2@h','secret':true}"))));
    }

    @Test
    void aPrefixKeepsItsCacheFileInAnyOrder(@TempDir Path folder) {
        Path path = folder.resolve("cache");
        Owner prod = owner("prod");
        ConfigCache app = ConfigCache.choose(path, prod, "app/", null, true);
        ConfigCache web = ConfigCache.choose(path, prod, "web/", null, false);
        assertEquals(path, app.path());
        web.write(View.empty("web/"), Assertions::fail);
        assertEquals(web, ConfigCache.choose(path, prod, "web/", null, true));
        app.write(View.empty("app/"), Assertions::fail);
        assertEquals(web, ConfigCache.choose(path, prod, "web/", null, true));
        assertEquals(app, ConfigCache.choose(path, prod, "app/", null, false));
    }

    @Test
    void comparesBytesByContent() {
        assertTrue(Binder.sameValue(kinds("data", "'a'"), kinds("data", "'a'")));
        assertFalse(Binder.sameValue(kinds("data", "'a'"), kinds("data", "'b'")));
        assertFalse(Binder.sameValue(kinds("ports", "[1]"), kinds("ports", "[1, 2]")));
    }

    @Test
    void keepsFractionsOfAMillisecond() {
        assertEquals(Duration.ofNanos(1_400_250),
                kinds("pause", "'0.4ms1000us250ns'").pause().get());
    }

    @Test
    void keepsTheCaseOfMapKeys() {
        assertEquals(Map.of("Eu-West", 1, "eu_west", 2),
                kinds("limits", "{'Eu-West':1,'eu_west':2}").limits().get());
    }

    @Test
    void theCacheFileHasNoSecretsAndFitsOnePrefix(@TempDir Path folder) throws IOException {
        Path path = folder.resolve("cache");
        ConfigCache cache = new ConfigCache(path, owner("prod"), "app/", null);
        cache.write(view("{'key':'app/a','value':0.10},"
                + "{'key':'app/b','value':'hunter2','secret':true}"), Assertions::fail);
        assertFalse(Files.readString(path).contains("hunter2"));
        assertEquals("{\"a\":0.10}", cache.read(false).view().tree().toString());
        assertEquals(List.of("app/b"), cache.read(false).view().omittedSecrets());
        assertEquals(7, cache.read(false).view().revision());
        assertFails("another environment",
                () -> new ConfigCache(path, owner("test"), "app/", null).read(false));
        assertFails("another prefix",
                () -> new ConfigCache(path, owner("prod"), "web/", null).read(false));
        String good = Files.readString(path);
        String earlier = good.replaceFirst("\"sha256\":\"\\w+\",", "");
        Files.writeString(path, earlier);
        assertEquals(7, cache.read(false).view().revision());
        for (String damaged : List.of("", good + "x", good.replace("0.10", "0.11"),
                earlier.replace("app/a", "a"), earlier.replace("value", "velue"))) {
            Files.writeString(path, damaged);
            assertFails(path + " is damaged", () -> cache.read(false));
        }
    }
}
