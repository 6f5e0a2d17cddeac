package io.confman.spring;

import java.util.ArrayList;
import java.util.Collection;
import java.util.List;
import java.util.Map;
import java.util.Objects;
import java.util.Set;
import org.springframework.beans.factory.config.BeanDefinition;
import org.springframework.beans.factory.config.ConfigurableListableBeanFactory;
import org.springframework.boot.context.properties.ConfigurationProperties;
import org.springframework.boot.context.properties.bind.BindMethod;
import org.springframework.boot.context.properties.source.ConfigurationPropertyName;
import org.springframework.core.annotation.AnnotatedElementUtils;
import org.springframework.util.ClassUtils;

/** A bean of a {@code ConfigurationProperties} class of which further instances can be made. */
record PropertiesBean(String name, Class<?> type, ConfigurationPropertyName prefix,
        boolean constructorBound) {
    private static final int NESTING_MAX = 8; // getters may form a cycle

    /** Leaves out the beans of factory methods, which may be pools or connections. */
    static List<PropertiesBean> findAll(ConfigurableListableBeanFactory factory) {
        List<PropertiesBean> beans = new ArrayList<>();
        for (String name : factory.getBeanDefinitionNames()) {
            BeanDefinition definition = factory.getBeanDefinition(name);
            Class<?> found = definition.isAbstract() || definition.getFactoryMethodName() != null
                    ? null : factory.getType(name, false);
            Class<?> type = found == null ? Object.class : ClassUtils.getUserClass(found);
            ConfigurationProperties annotation =
                    AnnotatedElementUtils.findMergedAnnotation(type, ConfigurationProperties.class);
            boolean constructorBound =
                    definition.getAttribute(BindMethod.class.getName()) == BindMethod.VALUE_OBJECT;
            if (annotation != null && (constructorBound || hasPlainConstructor(type))) {
                beans.add(new PropertiesBean(name, type,
                        ConfigurationPropertyName.of(annotation.prefix()), constructorBound));
            }
        }
        return beans;
    }

    private static boolean hasPlainConstructor(Class<?> type) {
        return List.of(type.getDeclaredConstructors()).stream()
                .anyMatch(constructor -> constructor.getParameterCount() == 0);
    }

    /** Spring copies the values of its own beans into servers, pools and so on. */
    boolean isSprings() {
        return type.getName().startsWith("org.springframework.");
    }

    boolean binds(ConfigurationPropertyName property) {
        return prefix.isAncestorOf(property) && (Map.class.isAssignableFrom(type)
                || Collection.class.isAssignableFrom(type)
                || isAmong(BeanProperty.namesOf(type), property));
    }

    /** Returns whether {@link #update} can pass on a change of a property that the bean binds. */
    boolean updates(ConfigurationPropertyName property) {
        return Map.class.isAssignableFrom(type) || Collection.class.isAssignableFrom(type)
                || isAmong(BeanProperty.allOf(type), property);
    }

    private boolean isAmong(List<BeanProperty> all, ConfigurationPropertyName property) {
        List<ConfigurationPropertyName> rest =
                List.of(property.subName(prefix.getNumberOfElements()));
        return all.stream().anyMatch(each -> !each.below(rest).isEmpty());
    }

    boolean usesAny(Set<ConfigurationPropertyName> properties) {
        return properties.stream().anyMatch(prefix::isAncestorOf);
    }

    /**
     * Copies to the bean what differs between two newly bound instances. Unlike binding to the
     * bean again, this restores the default of a deleted property.
     */
    void update(Object bean, Object before, Object after, Set<ConfigurationPropertyName> changed) {
        update(bean, before, after, changed.stream().filter(prefix::isAncestorOf)
                .map(each -> each.subName(prefix.getNumberOfElements())).toList(), 0);
    }

    @SuppressWarnings("unchecked")
    private static void update(Object target, Object before, Object after,
            List<ConfigurationPropertyName> changed, int depth) {
        if (target == null || before == null || after == null || depth > NESTING_MAX) {
            return;
        }
        if (target instanceof Map<?, ?> map) {
            map.keySet().retainAll(((Map<?, ?>) after).keySet());
            ((Map<Object, Object>) map).putAll((Map<?, ?>) after);
        } else if (target instanceof Collection<?> collection) {
            collection.clear();
            ((Collection<Object>) collection).addAll((Collection<?>) after);
        } else if (!after.getClass().getName().startsWith("java.")) {
            for (BeanProperty property : BeanProperty.allOf(after.getClass())) {
                updateProperty(property, target, before, after, property.below(changed), depth);
            }
        }
    }

    private static void updateProperty(BeanProperty property, Object target, Object before,
            Object after, List<ConfigurationPropertyName> changed, int depth) {
        Object oldValue = property.read(before);
        Object newValue = property.read(after);
        if (Objects.deepEquals(oldValue, newValue)) {
            return;
        }
        // Without a changed config, a value may differ because each instance generates its own.
        // One that another setter derives is the same in the bean as in the older instance.
        if (changed.isEmpty() && !Objects.deepEquals(oldValue, property.read(target))) {
            return;
        }
        if (property.setter() != null) {
            property.write(target, newValue);
        } else {
            update(property.read(target), oldValue, newValue, changed, depth + 1);
        }
    }
}
