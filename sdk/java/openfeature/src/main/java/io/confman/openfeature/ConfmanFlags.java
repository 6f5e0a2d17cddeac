package io.confman.openfeature;

import dev.openfeature.sdk.Client;
import dev.openfeature.sdk.FeatureProvider;
import dev.openfeature.sdk.OpenFeatureAPI;
import dev.openfeature.sdk.exceptions.ProviderNotReadyError;
import io.confman.Confman;

/** The client's {@link Confman#flags flags}, through OpenFeature's API. */
public final class ConfmanFlags {
    private ConfmanFlags() { }

    /**
     * Makes {@link #provider} OpenFeature's default provider, and returns a client of it. It does
     * not fail without flags; the provider's state is ERROR then.
     */
    public static Client install(Confman confman) {
        Provider provider = new Provider(confman);
        try {
            OpenFeatureAPI.getInstance().setProviderAndWait(provider);
        } catch (ProviderNotReadyError ignored) {
            // The client has reported the cause, and keeps trying.
        }
        provider.awaitStatus();
        return OpenFeatureAPI.getInstance().getClient();
    }

    /**
     * Returns a provider of the client's flags. Its initialization fails if there are none, and it
     * becomes READY when they arrive. It is STALE while no server keeps them current. Its shutdown
     * does not close the client.
     */
    public static FeatureProvider provider(Confman confman) {
        return new Provider(confman);
    }
}
