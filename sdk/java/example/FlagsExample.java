import dev.openfeature.sdk.Client;
import dev.openfeature.sdk.ImmutableContext;
import dev.openfeature.sdk.OpenFeatureAPI;
import io.confman.Confman;
import io.confman.openfeature.ConfmanFlags;

public class FlagsExample {
    public static void main(String[] args) {
        try (Confman confman = new Confman()) {
            Client flags = ConfmanFlags.install(confman);
            System.out.println("new-checkout "
                    + flags.getBooleanValue("new-checkout", false, new ImmutableContext("user-7")));
            OpenFeatureAPI.getInstance().shutdown();
        }
    }
}
