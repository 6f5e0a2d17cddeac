package io.confman.spring;

import io.confman.ConfmanException;
import io.confman.ConfmanException.Kind;
import java.util.Arrays;
import java.util.HashMap;
import java.util.HashSet;
import java.util.List;
import java.util.Map;
import java.util.Objects;
import java.util.Set;
import java.util.concurrent.ConcurrentHashMap;
import java.util.stream.Collectors;
import java.util.stream.IntStream;
import org.springframework.beans.BeanUtils;
import org.springframework.boot.context.properties.ConfigurationPropertiesBindException;
import org.springframework.boot.context.properties.ConfigurationPropertiesBindingPostProcessor;
import org.springframework.boot.context.properties.ConstructorBound;
import org.springframework.boot.context.properties.bind.BindException;
import org.springframework.boot.context.properties.bind.PropertySourcesPlaceholdersResolver;
import org.springframework.boot.context.properties.bind.validation.BindValidationException;
import org.springframework.boot.context.properties.source.ConfigurationProperty;
import org.springframework.boot.context.properties.source.ConfigurationPropertyName;
import org.springframework.boot.context.properties.source.ConfigurationPropertyName.Form;
import org.springframework.boot.context.properties.source.ConfigurationPropertySource;
import org.springframework.boot.context.properties.source.ConfigurationPropertySources;
import org.springframework.boot.context.properties.source.IterableConfigurationPropertySource;
import org.springframework.context.ConfigurableApplicationContext;
import org.springframework.context.support.GenericApplicationContext;
import org.springframework.core.NestedExceptionUtils;
import org.springframework.core.convert.ConversionException;
import org.springframework.core.env.AbstractEnvironment;
import org.springframework.core.env.ConfigurableEnvironment;
import org.springframework.core.env.MutablePropertySources;
import org.springframework.core.env.PropertySource;
import org.springframework.validation.FieldError;
import org.springframework.validation.ObjectError;

/** All {@code ConfigurationProperties} at one moment. Later changes do not touch its objects. */
public final class Snapshot {
    /** Resolves each random placeholder to its name, so that it does not count as a change. */
    private static final PropertySource<?> NOT_RANDOM = new PropertySource<Object>("notRandom") {
        @Override
        public Object getProperty(String property) {
            return property.startsWith("random.") ? property : null;
        }
    };

    private final List<PropertiesBean> beans;
    private final ConfigurableEnvironment environment = new AbstractEnvironment() { };
    /** Binds as the application's context does, but from this snapshot's environment. */
    private final GenericApplicationContext binding = new GenericApplicationContext();
    private final Map<Class<?>, Object> bound = new ConcurrentHashMap<>();

    /** Copies the application's property sources; {@code changed} replaces that of its name. */
    Snapshot(ConfigurableApplicationContext application, List<PropertiesBean> beans,
            PropertySource<?> changed) {
        this.beans = beans;
        for (PropertySource<?> source : application.getEnvironment().getPropertySources()) {
            if (!ConfigurationPropertySources.isAttachedConfigurationPropertySource(source)) {
                environment.getPropertySources().addLast(source.equals(changed) ? changed : source);
            }
        }
        ConfigurationPropertySources.attach(environment);
        binding.setEnvironment(environment);
        binding.setClassLoader(application.getClassLoader());
        binding.refresh();
        // The parent supplies converters and validators. It is only a bean factory, and is set
        // after the refresh, so that the application gets no events and creates no other beans.
        binding.getBeanFactory().setParentBeanFactory(application.getBeanFactory());
        binding.getBeanFactory()
                .setConversionService(application.getBeanFactory().getConversionService());
        ConfigurationPropertiesBindingPostProcessor.register(binding);
    }

    /** Returns the bound and validated instance of a class. Do not modify it. */
    public <T> T get(Class<T> type) {
        Object known = bound.get(type);
        return type.cast(known != null ? known : bind(type));
    }

    private synchronized Object bind(Class<?> type) {
        PropertiesBean bean = beans.stream().filter(b -> b.type() == type).findFirst()
                .orElseThrow(() -> new ConfmanException(Kind.INVALID, type.getName()
                        + " is not a registered @ConfigurationProperties class that is bound by "
                        + "its constructor or has one without parameters"));
        try {
            return bound.computeIfAbsent(type, key -> bean.constructorBound()
                    ? ConstructorBound.from(binding, bean.name(), type)
                    : binding.getBean(ConfigurationPropertiesBindingPostProcessor.class)
                            .postProcessBeforeInitialization(BeanUtils.instantiateClass(type),
                                    bean.name()));
        } catch (ConfigurationPropertiesBindException e) {
            throw new ConfmanException(Kind.REFUSED, type.getSimpleName() + ": " + describe(e));
        }
    }

    /** Spring's own messages quote the value, which may be a secret. */
    private static String describe(Throwable error) {
        String property = "";
        for (Throwable cause = error; cause != null; cause = cause.getCause()) {
            if (cause instanceof BindException failed) {
                property = failed.getName() + " ";
            } else if (cause instanceof ConversionException) {
                return property + "has the wrong type or is out of range";
            } else if (cause instanceof BindValidationException invalid) {
                return invalid.getValidationErrors().getAllErrors().stream()
                        .map(Snapshot::describe).sorted().collect(Collectors.joining("; "));
            }
        }
        return property.stripLeading() + "is invalid: "
                + NestedExceptionUtils.getMostSpecificCause(error).getMessage();
    }

    private static String describe(ObjectError error) {
        String name = error.getObjectName();
        if (error instanceof FieldError field) {
            name = (name.isEmpty() ? "" : name + ".") + field.getField();
        }
        return name + " " + Objects.requireNonNullElse(error.getDefaultMessage(), "is invalid");
    }

    /** Replaces the placeholders in a text. Returns null if one has no value. */
    String resolve(String text) {
        try {
            return environment.resolveRequiredPlaceholders(text);
        } catch (IllegalArgumentException e) {
            return null;
        }
    }

    /** Returns the properties whose values differ, also through a placeholder in another source. */
    Set<ConfigurationPropertyName> differences(Snapshot other) {
        Map<ConfigurationPropertyName, Object> ours = values();
        Map<ConfigurationPropertyName, Object> theirs = other.values();
        Set<ConfigurationPropertyName> names = new HashSet<>(ours.keySet());
        names.addAll(theirs.keySet());
        names.removeIf(name -> Objects.equals(ours.get(name), theirs.get(name)));
        return names;
    }

    private Map<ConfigurationPropertyName, Object> values() {
        Map<ConfigurationPropertyName, Object> values = new HashMap<>();
        for (ConfigurationPropertySource source : ConfigurationPropertySources.get(environment)) {
            if (source instanceof IterableConfigurationPropertySource names) {
                names.forEach(name -> values.computeIfAbsent(name,
                        key -> comparable(source, key)));
            }
        }
        return values;
    }

    /**
     * Spring takes a whole list from one source, so an element that moves changes the list. Names
     * are equal regardless of their spelling, but a map's keys are not.
     */
    private Object comparable(ConfigurationPropertySource source, ConfigurationPropertyName name) {
        Object value = resolve(source.getConfigurationProperty(name));
        boolean inList = IntStream.range(0, name.getNumberOfElements())
                .anyMatch(name::isNumericIndex);
        List<String> spelling = IntStream.range(0, name.getNumberOfElements())
                .mapToObj(i -> name.getElement(i, Form.ORIGINAL)).toList();
        return inList && source.getUnderlyingSource() instanceof PropertySource<?> origin
                ? Arrays.asList(spelling, value, origin.getName()) : Arrays.asList(spelling, value);
    }

    private Object resolve(ConfigurationProperty property) {
        Object value = property == null ? null : property.getValue();
        if (value instanceof String text && text.contains("${")) {
            MutablePropertySources sources =
                    new MutablePropertySources(environment.getPropertySources());
            sources.addFirst(NOT_RANDOM);
            try {
                return new PropertySourcesPlaceholdersResolver(sources).resolvePlaceholders(text);
            } catch (IllegalArgumentException circular) {
                return text;
            }
        }
        return value;
    }
}
