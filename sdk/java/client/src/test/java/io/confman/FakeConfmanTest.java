package io.confman;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import io.confman.testing.FakeConfman;
import java.util.ArrayList;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.Set;
import org.junit.jupiter.api.AfterEach;
import org.junit.jupiter.api.Test;

class FakeConfmanTest {
    private final FakeConfman fake = new FakeConfman();
    private final Confman confman = fake.client();

    record Count(int count) { }

    @AfterEach
    void close() {
        fake.close();
    }

    @Test
    void namesMayLeaveOutTheProject() {
        try (FakeConfman shop = new FakeConfman("shop").setConfig("count", 3).setFlag("on", true)) {
            assertEquals(new Count(3), shop.client().load(Count.class).get());
            assertTrue(shop.client().flags().enabled("shop.on", Map.of()));
            Evaluation result = shop.client().flags().evaluate("on", Map.of());
            assertEquals(List.of("shop.on", true), List.of(result.flag(), result.value()));
        }
        assertThrows(ConfmanException.class, () -> new FakeConfman("Shop"));
    }

    @Test
    void outcomesAreRecorded() {
        Map<String, String> user = new HashMap<>(Map.of("targetingKey", "ann"));
        confman.flags().track("failed", user, 1);
        user.put("targetingKey", "bob");
        fake.setConfig("count", 1).client().load(Count.class).track("latency", 12.5);
        confman.track("latency", 1e16);
        confman.track("latency", Double.NaN);
        assertEquals(List.of(new FakeConfman.Outcome("failed", Map.of("targetingKey", "ann"), 1),
                new FakeConfman.Outcome("latency", Map.of(), 12.5)), fake.tracked());
        assertEquals(1, fake.errors().size());
        confman.close();
        confman.track("latency", 1);
        assertTrue(fake.errors().get(1).getMessage().contains("closed"));
    }

    @Test
    void aChangeIsAppliedOrRefusedBeforeTheSetterReturns() {
        fake.setConfig("app/count", 0);
        List<Integer> seen = new ArrayList<>();
        LiveConfig<Count> live = confman.load("app/", Count.class, each -> seen.add(each.count()));
        for (int i = 1; i <= 50; i++) {
            fake.setConfig("app/count", i);
            assertEquals(i, seen.get(i));
        }
        fake.setConfig("app/count", "many");
        assertEquals(new Count(50), live.get());
        assertEquals(ConfmanException.Kind.REFUSED, fake.errors().get(0).kind());
    }

    @Test
    void aListenerMayWrite() {
        fake.setConfig("app/count", 1);
        confman.load("app/", Count.class, each -> confman.put("copy/count", each.count()));
        LiveConfig<Count> copy = confman.load("copy/", Count.class);
        fake.setConfig("app/count", 2);
        assertEquals(new Count(2), copy.get());
    }

    @Test
    void writesAreConditionalAndAtomic() {
        confman.put("a b/+", new Count(1), 0);
        Config first = confman.get("a b/+").orElseThrow();
        assertEquals(new Count(1), first.as(Count.class));
        assertThrows(ConflictException.class, () -> confman.transact(
                List.of(Change.put("other", 1), Change.put("a b/+", 2).ifVersion(0))));
        assertTrue(confman.get("other").isEmpty());
        confman.delete("a b/+", first.version());
        assertFalse(confman.delete("a b/+"));
    }

    @Test
    void flagsHaveTypesListenersAndHooks() {
        List<Set<String>> changes = new ArrayList<>();
        Flags flags = confman.flags().onChange(changes::add);
        fake.setFlag("on", true).setFlag("size", 2.0).setFlag("limits", Map.of("count", 3));
        assertEquals(List.of(Set.of("on"), Set.of("size"), Set.of("limits")), changes);
        assertEquals(2, flags.value("size", 0, null));
        assertEquals(2L, flags.value("size", 0L, null));
        assertEquals(new Count(3), flags.value("limits", new Count(0), null));
        assertEquals(Map.of("count", 3), flags.value("limits", Map.of(), null));
        assertEquals("none", flags.value("size", "none", null));
        assertEquals("TYPE_MISMATCH", flags.evaluate("on", Integer.class, null).errorCode());

        flags.onEvaluation((result, context) -> {
            throw new IllegalStateException(result.flag());
        });
        for (int i = 0; i < 2; i++) {
            assertTrue(flags.enabled("on", Map.of()));
            assertTrue(flags.enabled("typo", Map.of(), true));
        }
        assertEquals(List.of(
                "an evaluation hook of the flags failed: java.lang.IllegalStateException: on",
                "the flag typo does not exist in default, or may not be read"),
                fake.errors().stream().map(Exception::getMessage).toList());
    }

    @Test
    void instancesAreSetOrRegistered() {
        Service web = confman.service("web");
        Instance set = new Instance("a", 1);
        fake.setInstances("web", set);
        assertEquals(set, web.pick());
        Registration registration = confman.register("web", "b", 2);
        assertEquals(List.of(new Instance("b", 2)), fake.registered("web"));
        assertEquals(2, web.instances().size());
        registration.close();
        assertEquals(List.of(set), web.instances());
    }
}
