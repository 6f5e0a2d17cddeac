package io.confman.spring;

import io.confman.ConfmanException;
import io.confman.View;
import java.util.HashMap;
import java.util.HashSet;
import java.util.List;
import java.util.Map;
import java.util.Set;
import java.util.TreeSet;
import java.util.concurrent.ConcurrentHashMap;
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
    private final CopiedProperties copied;
    /** The properties that each import has changed since the start. */
    private final Map<Import, Set<ConfigurationPropertyName>> touched = new HashMap<>();
    private final Set<ConfigurationPropertyName> selfApplied = ConcurrentHashMap.newKeySet();
    private List<PropertiesBean> beans;
    private volatile Snapshot current;
    private volatile List<Import> origins = List.of();

    LiveProperties(ConfigurableApplicationContext context) {
        this.context = context;
        sources = context.getEnvironment().getPropertySources();
        copied = new CopiedProperties(context.getBeanFactory());
        context.getBeanFactory().addBeanPostProcessor(copied);
    }

    /** Returns the current instance of a class. Its values all belong to the same change. */
    public <T> T get(Class<T> type) {
        return snapshot().get(type);
    }

    /**
     * Returns the current instances of all classes, for reading several of them together.
     *
     * @throws ConfmanException only with strict reads, if no server has answered for the timeout
     */
    public Snapshot snapshot() {
        for (Import each : origins) {
            each.feed().checkReadable();
        }
        return current;
    }

    /**
     * Declares that the application itself applies the changes of a property and of those below it,
     * for example in a listener that rebuilds a pool. They then need no restart.
     */
    public void appliedByApplication(String property) {
        selfApplied.add(ConfigurationPropertyName.adapt(property, '.'));
    }

    /** Returns the properties of an import that have changed, but not in all beans. */
    synchronized Set<String> stale(Import origin) {
        return copied.stale(touched.getOrDefault(origin, Set.of())).stream()
                .filter(name -> selfApplied.stream()
                        .noneMatch(root -> root.equals(name) || root.isAncestorOf(name)))
                .map(Object::toString).collect(Collectors.toCollection(TreeSet::new));
    }

    /** Validates the first configs. If they are refused, the cache files take their place. */
    synchronized void initialize(List<Import> imports) {
        origins = imports;
        beans = PropertiesBean.findAll(context.getBeanFactory());
        List<InjectedValue> values = InjectedValue.findAll(context.getBeanFactory());
        // The reads of the validation are no copies.
        Set<String> earlyReads = new HashSet<>();
        imports.forEach(each -> earlyReads.addAll(each.watchReads(property -> { })));
        while (current == null) {
            Snapshot first = new Snapshot(context, beans, null);
            try {
                beans.stream().filter(bean -> isOwnOrImported(bean, imports))
                        .forEach(bean -> first.get(bean.type()));
                values.forEach(value -> value.checkFirst(context.getBeanFactory(), first));
                current = first;
            } catch (ConfmanException e) {
                imports.forEach(each -> sources.replace(each.toString(), each.refuse(e)));
            }
        }
        copied.start(current, beans, earlyReads);
        imports.forEach(each -> each.watchReads(copied::onRead));
    }

    /** Spring has many such beans of its own; most have nothing to do with the imports. */
    private boolean isOwnOrImported(PropertiesBean bean, List<Import> imports) {
        return !bean.isSprings() || imports.stream()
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
        InjectedValue.findAll(context.getBeanFactory())
                .forEach(value -> value.checkChange(context.getBeanFactory(), previous, next));
        touched.computeIfAbsent(origin, key -> new HashSet<>()).addAll(changed);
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
        copied.switchTo(next);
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
