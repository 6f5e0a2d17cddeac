package io.confman.spring;

import io.confman.Confman;
import io.confman.Options;
import java.lang.reflect.Method;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import org.springframework.boot.context.config.ConfigData;
import org.springframework.boot.context.config.ConfigDataLoader;
import org.springframework.boot.context.config.ConfigDataLoaderContext;
import org.springframework.boot.context.config.ConfigDataLocation;
import org.springframework.boot.context.config.ConfigDataLocationResolver;
import org.springframework.boot.context.config.ConfigDataLocationResolverContext;
import org.springframework.boot.context.config.Profiles;
import org.springframework.boot.context.properties.bind.Binder;

/** Resolves and loads the locations {@code confman:PREFIX}, and {@code confman:} for a project. */
final class ImportLoader implements ConfigDataLocationResolver<Import>, ConfigDataLoader<Import> {
    static final String SCHEME = "confman:";

    private Import.Client client;

    @Override
    public boolean isResolvable(ConfigDataLocationResolverContext context,
            ConfigDataLocation location) {
        return location.hasPrefix(SCHEME);
    }

    /** Waits until the profiles are known, since the client's options may depend on them. */
    @Override
    public List<Import> resolve(ConfigDataLocationResolverContext context,
            ConfigDataLocation location) {
        return List.of();
    }

    @Override
    public List<Import> resolveProfileSpecific(ConfigDataLocationResolverContext context,
            ConfigDataLocation location, Profiles profiles) {
        if (client == null) {
            Binder binder = context.getBinder();
            Map<String, String> used = new HashMap<>();
            Options options = Options.from(name -> {
                used.put(name, option(binder, name));
                return used.get(name);
            });
            if (used.get("client") == null) {
                options = options.client(
                        binder.bind("spring.application.name", String.class).orElse(null));
            }
            TokenCallback callback = tokenCallback(context);
            options = callback == null ? options : options.tokenCallback(callback);
            client = new Import.Client(new Confman(options), used);
        }
        return List.of(
                new Import(client, location.getNonPrefixedValue(SCHEME), location.isOptional()));
    }

    /** Uses reflection, because Spring Boot 3 and 4 have the registry in different packages. */
    private static TokenCallback tokenCallback(ConfigDataLocationResolverContext context) {
        try {
            Method getter =
                    ConfigDataLocationResolverContext.class.getMethod("getBootstrapContext");
            return (TokenCallback) getter.getReturnType()
                    .getMethod("getOrElse", Class.class, Object.class)
                    .invoke(getter.invoke(context), TokenCallback.class, null);
        } catch (ReflectiveOperationException e) {
            throw new IllegalStateException("cannot get the TokenCallback", e);
        }
    }

    /** Reads the property {@code confman.NAME}, which Spring also finds in CONFMAN_NAME. */
    static String option(Binder binder, String name) {
        // A list in YAML would not bind to a text.
        return binder.bind("confman." + name, String.class).orElseGet(() -> binder
                .bind("confman." + name, String[].class).map(all -> String.join(",", all))
                .orElse(null));
    }

    @Override
    public ConfigData load(ConfigDataLoaderContext context, Import resource) {
        return new ConfigData(List.of(resource.open()));
    }
}
