package io.confman.spring;

import io.confman.Confman;
import io.confman.ConfmanException;
import io.confman.ConfmanException.Kind;
import io.confman.Flags;
import java.util.List;
import java.util.Objects;
import org.springframework.beans.factory.config.BeanDefinition;
import org.springframework.beans.factory.config.BeanPostProcessor;
import org.springframework.beans.factory.support.BeanDefinitionRegistry;
import org.springframework.beans.factory.support.RootBeanDefinition;
import org.springframework.boot.context.event.ApplicationEnvironmentPreparedEvent;
import org.springframework.boot.context.event.ApplicationFailedEvent;
import org.springframework.boot.context.event.ApplicationPreparedEvent;
import org.springframework.boot.context.event.ApplicationStartedEvent;
import org.springframework.boot.context.properties.bind.Binder;
import org.springframework.context.ApplicationEvent;
import org.springframework.context.ApplicationListener;
import org.springframework.context.ConfigurableApplicationContext;
import org.springframework.context.event.ContextClosedEvent;
import org.springframework.core.NestedExceptionUtils;
import org.springframework.core.env.ConfigurableEnvironment;

/** Takes the imports through the application's life: validation, acknowledgement, shutdown. */
final class StartupListener implements ApplicationListener<ApplicationEvent> {
    private List<Import> imports = List.of();
    private ConfigurableApplicationContext context;
    private LiveProperties live;
    private boolean started;

    @Override
    public void onApplicationEvent(ApplicationEvent event) {
        if (event instanceof ApplicationEnvironmentPreparedEvent prepared && imports.isEmpty()) {
            findImports(prepared.getEnvironment());
        } else if (imports.isEmpty()) {
            return;
        } else if (event instanceof ApplicationPreparedEvent prepared && context == null) {
            registerBeans(prepared.getApplicationContext());
        } else if (event instanceof ApplicationStartedEvent done
                && done.getApplicationContext() == context) {
            started = true;
            imports.forEach(each -> each.feed().start(view -> live.apply(each, view),
                    () -> live.stale(each)));
        } else if (event instanceof ApplicationFailedEvent failed && !started) {
            reportFailure(failed.getException());
            close();
        } else if (event instanceof ContextClosedEvent closed
                && closed.getApplicationContext() == context && started) {
            close();
        }
    }

    private void findImports(ConfigurableEnvironment environment) {
        imports = environment.getPropertySources().stream()
                .filter(ViewPropertySource.class::isInstance)
                .map(source -> ((ViewPropertySource) source).origin()).toList();
        if (imports.isEmpty()) {
            return;
        }
        // Spring may load a profile's file after the import, too late for the options in it.
        Binder binder = Binder.get(environment);
        imports.get(0).client().options().forEach((name, used) -> {
            String now = ImportLoader.option(binder, name);
            boolean random = !Objects.equals(now, ImportLoader.option(binder, name));
            if (!Objects.equals(used, now) && !random) {
                throw new ConfmanException(Kind.INVALID, "confman." + name + " is set in a file "
                        + "that Spring loads after " + imports.get(0) + "; move "
                        + "spring.config.import into that file, or use an environment variable");
            }
        });
    }

    private void registerBeans(ConfigurableApplicationContext application) {
        context = application;
        live = new LiveProperties(context);
        context.getBeanFactory().registerSingleton("confmanLiveProperties", live);
        Confman confman = imports.get(0).client().confman();
        context.getBeanFactory().registerSingleton("confmanClient", confman);
        BeanDefinitionRegistry registry = (BeanDefinitionRegistry) context.getBeanFactory();
        RootBeanDefinition flags = new RootBeanDefinition(Flags.class, confman::flags);
        flags.setLazyInit(true); // An application without flags does not subscribe to them.
        registry.registerBeanDefinition("confmanClientFlags", flags);
        RootBeanDefinition health =
                HealthReport.indicator(context, imports.stream().map(Import::feed).toList());
        if (health != null) {
            registry.registerBeanDefinition("confmanHealthIndicator", health);
        }
        // Post-processors are created when all beans are defined, and before the others are made.
        RootBeanDefinition validation = new RootBeanDefinition(BeanPostProcessor.class, () -> {
            live.initialize(imports);
            return new BeanPostProcessor() { };
        });
        validation.setRole(BeanDefinition.ROLE_INFRASTRUCTURE);
        registry.registerBeanDefinition("confmanValidation", validation);
    }

    /** Lets a rollout know that the application does not start with its configs. */
    private void reportFailure(Throwable failure) {
        Throwable cause = NestedExceptionUtils.getMostSpecificCause(failure);
        for (Import each : imports) {
            try {
                each.refuse(new ConfmanException(Kind.REFUSED,
                        "the application failed to start: " + cause.getClass().getName()));
            } catch (ConfmanException ignored) {
                // There is no cache file to start from, and the start has failed anyway.
            }
        }
    }

    private void close() {
        imports.get(0).client().confman().close();
        imports = List.of();
        context = null;
        started = false;
    }
}
