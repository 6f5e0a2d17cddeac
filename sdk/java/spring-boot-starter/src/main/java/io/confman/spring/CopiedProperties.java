package io.confman.spring;

import java.util.ArrayDeque;
import java.util.Arrays;
import java.util.Deque;
import java.util.HashSet;
import java.util.List;
import java.util.Map;
import java.util.Set;
import java.util.concurrent.ConcurrentHashMap;
import java.util.function.Predicate;
import java.util.stream.Stream;
import javax.sql.DataSource;
import org.springframework.aop.framework.AopProxyUtils;
import org.springframework.beans.factory.config.ConfigurableListableBeanFactory;
import org.springframework.beans.factory.config.InstantiationAwareBeanPostProcessor;
import org.springframework.boot.autoconfigure.AutoConfiguration;
import org.springframework.boot.context.properties.ConfigurationProperties;
import org.springframework.boot.context.properties.source.ConfigurationPropertyName;
import org.springframework.core.annotation.AnnotatedElementUtils;
import org.springframework.util.ReflectionUtils;

/**
 * Finds the properties that the application has copied, so that only a restart changes them. A
 * property counts as copied if it is read before the first bean is created, or during the creation
 * of a singleton. That covers conditions, {@code Value}, and the Environment in a factory method.
 */
final class CopiedProperties implements InstantiationAwareBeanPostProcessor {
    /** Spring looks below these names at the start, without asking for those that are absent. */
    private static final List<ConfigurationPropertyName> SPRINGS = names("spring", "logging");
    /** Spring reads these for its log, but an application that binds them means its own. */
    private static final List<ConfigurationPropertyName> SHARED = names("debug", "trace");

    private final ConfigurableListableBeanFactory factory;
    private final ThreadLocal<Deque<String>> creating = ThreadLocal.withInitial(ArrayDeque::new);
    /** A lazy singleton is created from a later snapshot than the others. */
    private final Map<Snapshot, Copies> copies = new ConcurrentHashMap<>();
    private final Copies first = new Copies();
    private volatile List<PropertiesBean> rebound = List.of();
    private volatile Snapshot current;

    /** The properties that were read from one snapshot, and the singletons that were created. */
    private record Copies(Set<String> properties, Set<String> beans) {
        Copies() {
            this(ConcurrentHashMap.newKeySet(), ConcurrentHashMap.newKeySet());
        }
    }

    CopiedProperties(ConfigurableListableBeanFactory factory) {
        this.factory = factory;
    }

    private static List<ConfigurationPropertyName> names(String... names) {
        return Stream.of(names).map(ConfigurationPropertyName::of).toList();
    }

    /** Takes the beans that are bound again at a change, and the properties read so far. */
    void start(Snapshot snapshot, List<PropertiesBean> beans, Set<String> earlyReads) {
        rebound = beans.stream().filter(bean -> !bean.isSprings()).toList();
        first.properties().addAll(earlyReads);
        SHARED.stream().filter(name -> rebound.stream().anyMatch(bean -> bean.binds(name)))
                .forEach(name -> first.properties().remove(name.toString()));
        copies.put(snapshot, first);
        current = snapshot;
    }

    void switchTo(Snapshot snapshot) {
        current = snapshot;
    }

    private Copies currentCopies() {
        Snapshot snapshot = current;
        return snapshot == null ? first : copies.computeIfAbsent(snapshot, key -> new Copies());
    }

    @Override
    public Object postProcessBeforeInstantiation(Class<?> type, String name) {
        if (factory.containsBeanDefinition(name)
                && factory.getMergedBeanDefinition(name).isSingleton()) {
            beanInCreation();
            creating.get().push(name);
            currentCopies().beans().add(name);
        }
        return null;
    }

    /** No callback tells of a creation that fails, so finished ones are removed here. */
    private String beanInCreation() {
        Deque<String> names = creating.get();
        while (!names.isEmpty() && !factory.isCurrentlyInCreation(names.peek())) {
            names.pop();
        }
        return names.peek();
    }

    /** Is called whenever an import is asked for a property, also for one that it lacks. */
    void onRead(String property) {
        String bean = beanInCreation();
        if (bean != null && findRebound(bean) == null) {
            currentCopies().properties().add(property);
        }
    }

    private PropertiesBean findRebound(String name) {
        return rebound.stream().filter(bean -> bean.name().equals(name)).findFirst().orElse(null);
    }

    /** Returns those of the candidates whose current values differ from a copy. */
    Set<ConfigurationPropertyName> stale(Set<ConfigurationPropertyName> candidates) {
        Set<ConfigurationPropertyName> stale = new HashSet<>();
        copies.forEach((snapshot, made) -> {
            Set<ConfigurationPropertyName> changed = current.differences(snapshot);
            changed.retainAll(candidates);
            if (!changed.isEmpty()) {
                copiesIn(made).forEach(isCopy -> changed.stream().filter(isCopy)
                        .forEach(stale::add));
            }
        });
        return stale;
    }

    private Stream<Predicate<ConfigurationPropertyName>> copiesIn(Copies made) {
        Set<ConfigurationPropertyName> read = new HashSet<>();
        made.properties().forEach(name -> read.add(ConfigurationPropertyName.adapt(name, '.')));
        Predicate<ConfigurationPropertyName> wasRead = name -> read.contains(name)
                || made == first && SPRINGS.stream().anyMatch(root -> root.isAncestorOf(name));
        return Stream.concat(Stream.of(wasRead),
                made.beans().stream().filter(factory::containsSingleton).map(this::copiesOf));
    }

    /** Returns a test for the bound properties whose changes do not reach a bean's users. */
    private Predicate<ConfigurationPropertyName> copiesOf(String name) {
        PropertiesBean bean = findRebound(name);
        if (bean == null) {
            ConfigurationProperties annotation =
                    factory.findAnnotationOnBean(name, ConfigurationProperties.class, false);
            return annotation == null ? property -> false : new PropertiesBean(name, classOf(name),
                    ConfigurationPropertyName.of(annotation.prefix()), false)::binds;
        }
        String[] users = factory.getDependentBeans(name);
        if (users.length == 0) {
            return property -> false;
        }
        boolean copied = bean.constructorBound() || Arrays.stream(users)
                .anyMatch(user -> factory.containsSingleton(user) && !follows(user, bean));
        return property -> bean.binds(property) && (copied || !bean.updates(property));
    }

    /**
     * A user without a field for the bean can only have copied its values. A configuration class
     * may have such a field, and still pass the values to the beans that it creates.
     */
    private boolean follows(String user, PropertiesBean bean) {
        Class<?> type = classOf(user);
        Set<Class<?>> fields = new HashSet<>();
        ReflectionUtils.doWithFields(type, field -> fields.add(field.getType()));
        fields.remove(Object.class);
        return fields.stream().anyMatch(field -> field.isAssignableFrom(bean.type()))
                && !AnnotatedElementUtils.hasAnnotation(type, AutoConfiguration.class)
                && Stream.concat(Stream.of(user), Arrays.stream(factory.getDependentBeans(user)))
                        .noneMatch(each -> factory.getSingleton(each) instanceof DataSource);
    }

    private Class<?> classOf(String singleton) {
        return AopProxyUtils.ultimateTargetClass(factory.getSingleton(singleton));
    }
}
