import com.fasterxml.jackson.databind.node.JsonNodeFactory;
import com.fasterxml.jackson.databind.node.ObjectNode;
import dev.openfeature.sdk.Client;
import dev.openfeature.sdk.FlagEvaluationDetails;
import dev.openfeature.sdk.ImmutableContext;
import dev.openfeature.sdk.OpenFeatureAPI;
import dev.openfeature.sdk.ProviderEvent;
import io.confman.Confman;
import io.confman.openfeature.ConfmanFlags;
import java.io.PrintStream;
import java.nio.charset.StandardCharsets;
import java.util.List;
import java.util.Objects;
import java.util.Scanner;

/** Shows the OpenFeature provider's status; see tests/sdk/scenarios/providers.py. */
public final class ProviderDriver {
    private ProviderDriver() { }

    private static ObjectNode event(String name) {
        return JsonNodeFactory.instance.objectNode().put("event", name);
    }

    public static void main(String[] args) {
        PrintStream out = System.out;
        System.setOut(System.err); // OpenFeature logs there
        OpenFeatureAPI api = OpenFeatureAPI.getInstance();
        for (String type : List.of("READY", "STALE", "ERROR")) {
            api.on(ProviderEvent.valueOf("PROVIDER_" + type), details -> {
                if ("confman".equals(details.getProviderName())) {
                    out.println(event("provider").put("type", type)
                            .put("message", details.getMessage()));
                }
            });
        }
        try (Confman confman = new Confman();
                Scanner input = new Scanner(System.in, StandardCharsets.UTF_8)) {
            Client flags = ConfmanFlags.install(confman);
            while (input.hasNextLine()) {
                input.nextLine();
                FlagEvaluationDetails<Boolean> result = flags.getBooleanDetails("new-checkout",
                        false, new ImmutableContext("user-7"));
                out.println(event("evaluated").put("status", flags.getProviderState().name())
                        .put("value", result.getValue())
                        .put("error", Objects.toString(result.getErrorCode(), null)));
            }
            api.shutdown();
        }
    }
}
