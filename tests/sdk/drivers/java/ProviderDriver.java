import com.fasterxml.jackson.databind.ObjectMapper;
import com.fasterxml.jackson.databind.node.JsonNodeFactory;
import com.fasterxml.jackson.databind.node.ObjectNode;
import dev.openfeature.sdk.Client;
import dev.openfeature.sdk.FlagEvaluationDetails;
import dev.openfeature.sdk.ImmutableContext;
import dev.openfeature.sdk.MutableTrackingEventDetails;
import dev.openfeature.sdk.OpenFeatureAPI;
import dev.openfeature.sdk.ProviderEvent;
import dev.openfeature.sdk.Value;
import io.confman.Confman;
import io.confman.openfeature.ConfmanFlags;
import java.io.IOException;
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

    private static void track(Client flags, String[] words) throws IOException {
        Object fields = new ObjectMapper().readValue(words[3], Object.class);
        ImmutableContext user =
                new ImmutableContext(Value.objectToValue(fields).asStructure().asMap());
        flags.track(words[1], user, words[2].equals("-") ? new MutableTrackingEventDetails()
                : new MutableTrackingEventDetails(Double.parseDouble(words[2])));
    }

    public static void main(String[] args) throws IOException {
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
                String[] words = input.nextLine().split(" ", 4);
                if (words[0].equals("track")) {
                    track(flags, words);
                    continue;
                }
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
