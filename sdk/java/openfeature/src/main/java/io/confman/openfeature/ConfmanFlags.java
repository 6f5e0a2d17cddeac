package io.confman.openfeature;

import dev.openfeature.sdk.Client;
import dev.openfeature.sdk.FeatureProvider;
import dev.openfeature.sdk.OpenFeatureAPI;
import io.confman.Confman;

/** The client's {@link Confman#flags flags}, through OpenFeature's API. */
public final class ConfmanFlags {
    private ConfmanFlags() { }

    /** Makes {@link #provider} OpenFeature's default provider, and returns a client of it. */
    public static Client install(Confman confman) {
        OpenFeatureAPI.getInstance().setProviderAndWait(provider(confman));
        return OpenFeatureAPI.getInstance().getClient();
    }

    /** Returns a provider of the client's flags. Its shutdown does not close the client. */
    public static FeatureProvider provider(Confman confman) {
        return new Provider(confman);
    }
}
