package io.confman.openfeature;

import com.fasterxml.jackson.core.JsonProcessingException;
import com.fasterxml.jackson.databind.DeserializationFeature;
import com.fasterxml.jackson.databind.ObjectMapper;
import com.fasterxml.jackson.databind.SerializationFeature;
import com.fasterxml.jackson.datatype.jsr310.JavaTimeModule;
import com.google.common.collect.ImmutableList;
import com.google.common.collect.ImmutableMap;
import dev.openfeature.contrib.providers.ofrep.OfrepProvider;
import dev.openfeature.contrib.providers.ofrep.internal.OfrepApi;
import dev.openfeature.contrib.providers.ofrep.internal.OfrepRequest;
import dev.openfeature.contrib.providers.ofrep.internal.OfrepResponse;
import dev.openfeature.contrib.providers.ofrep.internal.Resolution;
import dev.openfeature.sdk.Client;
import dev.openfeature.sdk.FeatureProvider;
import dev.openfeature.sdk.OpenFeatureAPI;
import dev.openfeature.sdk.exceptions.GeneralError;
import io.confman.Confman;
import io.confman.ConfmanException;
import java.lang.reflect.Field;
import java.net.ProxySelector;
import java.net.http.HttpHeaders;
import java.time.Duration;
import java.util.Map;

/** Feature flags through OpenFeature's OFREP provider. Each evaluation is a request. */
public final class ConfmanFlags {
    private ConfmanFlags() { }

    /** Makes {@link #provider} OpenFeature's default provider, and returns a client of it. */
    public static Client install(Confman confman) {
        OpenFeatureAPI.getInstance().setProviderAndWait(provider(confman));
        return OpenFeatureAPI.getInstance().getClient();
    }

    /** Returns a provider that uses the client's endpoints, TLS, credentials and environment. */
    public static FeatureProvider provider(Confman confman) {
        // The provider's options have no TLS settings, one endpoint and a fixed token, so the
        // object that sends its requests is replaced.
        OfrepProvider provider = OfrepProvider.constructProvider();
        try {
            Object resolver = field(provider, "ofrepResolver").get(provider);
            field(resolver, "ofrepApi").set(resolver, new Requests(confman));
        } catch (ReflectiveOperationException | LinkageError e) {
            throw new ConfmanException(ConfmanException.Kind.INVALID, "this version of the OFREP "
                    + "provider is not supported; use that of confman-openfeature: " + e);
        }
        return provider;
    }

    private static Field field(Object owner, String name) throws NoSuchFieldException {
        Field field = owner.getClass().getDeclaredField(name);
        field.setAccessible(true);
        return field;
    }

    private static final class Requests extends OfrepApi {
        private static final Duration UNUSED_TIMEOUT = Duration.ofSeconds(1);
        private static final HttpHeaders NO_HEADERS = HttpHeaders.of(Map.of(), (k, v) -> true);
        private static final ObjectMapper JSON = new ObjectMapper()
                .registerModule(new JavaTimeModule())
                .disable(SerializationFeature.WRITE_DATES_AS_TIMESTAMPS)
                .disable(DeserializationFeature.FAIL_ON_UNKNOWN_PROPERTIES);

        private final Confman confman;

        Requests(Confman confman) {
            super(UNUSED_TIMEOUT, UNUSED_TIMEOUT, ProxySelector.of(null), Runnable::run);
            this.confman = confman;
        }

        @Override
        public Resolution resolve(String baseUrl,
                ImmutableMap<String, ImmutableList<String>> headers, String flag,
                OfrepRequest request) {
            try {
                Confman.OfrepAnswer answer = confman.postOfrep(flag, JSON.valueToTree(request));
                OfrepResponse body = !answer.body().isObject() ? new OfrepResponse()
                        : JSON.treeToValue(answer.body(), OfrepResponse.class);
                if (!answer.body().has("metadata")) {
                    body.setMetadata(Map.of()); // optional in OFREP, but the provider needs it
                }
                return new Resolution(answer.status(), NO_HEADERS, body);
            } catch (ConfmanException | JsonProcessingException e) {
                throw new GeneralError(e.getMessage());
            }
        }
    }
}
