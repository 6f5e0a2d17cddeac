package io.confman.openfeature;

import static org.junit.jupiter.api.Assertions.assertEquals;

import dev.openfeature.sdk.Client;
import dev.openfeature.sdk.ErrorCode;
import dev.openfeature.sdk.ImmutableContext;
import dev.openfeature.sdk.MutableTrackingEventDetails;
import dev.openfeature.sdk.OpenFeatureAPI;
import dev.openfeature.sdk.Value;
import io.confman.testing.FakeConfman;
import java.util.ArrayList;
import java.util.List;
import java.util.Map;
import java.util.concurrent.CompletableFuture;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.Timeout;

class ProviderTest {
    @Test
    @Timeout(300)
    void translatesContextsResultsAndChanges() throws Exception {
        try (FakeConfman fake = new FakeConfman("shop")) {
            fake.setFlag("limits", Map.of("a", List.of(1)));
            Client client = ConfmanFlags.install(fake.client());
            CompletableFuture<List<String>> changed = new CompletableFuture<>();
            client.onProviderConfigurationChanged(
                    event -> changed.complete(event.getFlagsChanged()));
            fake.setFlag("size", 2);
            assertEquals(List.of("shop.size", "size"), changed.get());

            List<Map<String, ?>> contexts = new ArrayList<>();
            fake.client().flags().onEvaluation((result, context) -> contexts.add(context));
            assertEquals(2.0, client.getDoubleValue("size", 0.0,
                    new ImmutableContext("ann", Map.of("plan", new Value("pro")))));
            assertEquals(List.of(Map.of("targetingKey", "ann", "plan", "pro")), contexts);
            assertEquals(Map.of("a", List.of(1)),
                    client.getObjectValue("limits", new Value()).asStructure().asObjectMap());
            assertEquals(ErrorCode.TYPE_MISMATCH,
                    client.getBooleanDetails("size", true).getErrorCode());
            assertEquals(ErrorCode.FLAG_NOT_FOUND,
                    client.getStringDetails("typo", "").getErrorCode());

            client.track("latency", new ImmutableContext("ann"),
                    new MutableTrackingEventDetails(2));
            client.track("latency", new ImmutableContext("without a value"));
            assertEquals(
                    List.of(new FakeConfman.Outcome("latency", Map.of("targetingKey", "ann"), 2)),
                    fake.tracked());
        } finally {
            OpenFeatureAPI.getInstance().shutdown();
        }
    }
}
