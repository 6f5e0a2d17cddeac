package io.confman.spring;

import io.confman.ConfmanException;
import io.confman.View;
import java.util.List;
import java.util.Set;
import java.util.stream.Collectors;
import org.springframework.boot.context.properties.source.ConfigurationPropertyName;
import org.springframework.boot.context.properties.source.ConfigurationPropertySource;
import org.springframework.boot.context.properties.source.ConfigurationPropertyState;
import org.springframework.context.ConfigurableApplicationContext;
import org.springframework.core.env.MutablePropertySources;
import org.springframework.core.env.PropertySource;

/** The bean that has the newest accepted {@code ConfigurationProperties}, each change whole. */
public final class LiveProperties {
    private final ConfigurableApplicationContext context;
    private final MutablePropertySources sources;
    private List<PropertiesBean> beans;
    private volatile Snapshot current;

    LiveProperties(ConfigurableApplicationContext context) {
        this.context = context;
        sources = context.getEnvironment().getPropertySources();
    }

    /** Returns the current instance of a class. Its values all belong to the same change. */
    public <T> T get(Class<T> type) {
        return current.get(type);
    }

    /** Returns the current instances of all classes, for reading several of them together. */
    public Snapshot snapshot() {
        return current;
    }

    /** Validates the first configs. If they are refused, the cache files take their place. */
    synchronized void initialize(List<Import> imports) {
        beans = PropertiesBean.findAll(context.getBeanFactory());
        while (current == null) {
            Snapshot first = new Snapshot(context, beans, null);
            try {
                beans.stream().filter(bean -> isOwnOrImported(bean, imports))
                        .forEach(bean -> first.get(bean.type()));
                current = first;
            } catch (ConfmanException e) {
                imports.forEach(each -> sources.replace(each.toString(), each.refuse(e)));
            }
        }
    }

    /** Spring has many such beans of its own; most have nothing to do with the imports. */
    private boolean isOwnOrImported(PropertiesBean bean, List<Import> imports) {
        return !bean.type().getName().startsWith("org.springframework.") || imports.stream()
                .anyMatch(each -> ConfigurationPropertySource.from(sources.get(each.toString()))
                        .containsDescendantOf(bean.prefix()) == ConfigurationPropertyState.PRESENT);
    }

    /** Applies a change, or throws and leaves the application with its old values. */
    synchronized void apply(Import origin, View view) {
        PropertySource<?> oldSource = sources.get(origin.toString());
        PropertySource<?> newSource = new ViewPropertySource(origin, view);
        Snapshot previous = current;
        Snapshot next = new Snapshot(context, beans, newSource);
        Set<ConfigurationPropertyName> changed = next.differences(previous);
        beans.stream().filter(bean -> bean.usesAny(changed)).forEach(bean -> next.get(bean.type()));
        boolean accepted = false;
        try {
            switchTo(newSource, next, changed);
            accepted = true;
        } finally {
            if (!accepted) {
                switchTo(oldSource, previous, changed);
            }
        }
    }

    private void switchTo(PropertySource<?> source, Snapshot next,
            Set<ConfigurationPropertyName> changed) {
        Snapshot previous = current;
        sources.replace(source.getName(), source);
        current = next;
        for (PropertiesBean bean : beans) {
            if (!bean.constructorBound() && bean.usesAny(changed)
                    && context.getBeanFactory().containsSingleton(bean.name())) {
                bean.update(context.getBean(bean.name()), previous.get(bean.type()),
                        next.get(bean.type()), changed);
            }
        }
        if (!changed.isEmpty()) {
            context.publishEvent(new ConfigChangedEvent(next, changed.stream()
                    .map(Object::toString).collect(Collectors.toUnmodifiableSet())));
        }
    }
}
