package io.confman.spring;

import io.confman.ConfmanException;
import io.confman.ConfmanException.Kind;
import java.lang.reflect.AnnotatedElement;
import java.lang.reflect.Executable;
import java.util.ArrayList;
import java.util.List;
import org.springframework.beans.TypeMismatchException;
import org.springframework.beans.factory.annotation.Autowired;
import org.springframework.beans.factory.annotation.Value;
import org.springframework.beans.factory.config.BeanDefinition;
import org.springframework.beans.factory.config.ConfigurableListableBeanFactory;
import org.springframework.beans.factory.support.RootBeanDefinition;
import org.springframework.context.ConfigurableApplicationContext;
import org.springframework.core.MethodParameter;
import org.springframework.core.annotation.AnnotatedElementUtils;
import org.springframework.core.convert.TypeDescriptor;
import org.springframework.util.ClassUtils;
import org.springframework.util.ReflectionUtils;

/**
 * A field or parameter with {@code Value}.
 *
 * @param eager whether the bean is created at the start
 */
record InjectedValue(String bean, boolean eager, String expression, TypeDescriptor type) {
    static List<InjectedValue> findAll(ConfigurableListableBeanFactory factory) {
        List<InjectedValue> values = new ArrayList<>();
        for (String name : factory.getBeanDefinitionNames()) {
            BeanDefinition definition = factory.getMergedBeanDefinition(name);
            Class<?> type = definition.isAbstract() ? null : factory.getType(name, false);
            if (type != null) {
                new Finder(values, name, definition).scan(ClassUtils.getUserClass(type));
            }
        }
        return values;
    }

    private record Finder(List<InjectedValue> values, String bean, BeanDefinition definition) {
        void scan(Class<?> type) {
            if (definition instanceof RootBeanDefinition root
                    && root.getResolvedFactoryMethod() != null) {
                addParameters(root.getResolvedFactoryMethod());
            }
            try {
                if (definition.getFactoryMethodName() == null) {
                    List.of(type.getDeclaredConstructors()).forEach(this::addParameters);
                }
                ReflectionUtils.doWithFields(type, field -> add(field, new TypeDescriptor(field)),
                        field -> field.getAnnotations().length > 0);
                ReflectionUtils.doWithMethods(type, this::addParameters,
                        method -> method.isAnnotationPresent(Autowired.class)
                                || method.isAnnotationPresent(Value.class));
            } catch (LinkageError | IllegalStateException ignored) {
                // The class mentions a library that is absent, so Spring cannot inject into it.
            }
        }

        private void addParameters(Executable method) {
            for (int i = 0; i < method.getParameterCount(); i++) {
                TypeDescriptor type = new TypeDescriptor(MethodParameter.forExecutable(method, i));
                add(method.getParameters()[i], type);
                add(method, type);
            }
        }

        private void add(AnnotatedElement element, TypeDescriptor type) {
            Value value = AnnotatedElementUtils.getMergedAnnotation(element, Value.class);
            if (value != null) {
                values.add(new InjectedValue(bean,
                        definition.isSingleton() && !definition.isLazyInit(), value.value(), type));
            }
        }
    }

    /** Throws if the application could start with the previous value, but not with the next. */
    void checkChange(ConfigurableListableBeanFactory factory, Snapshot previous, Snapshot next) {
        String before = previous.resolve(expression);
        String after = next.resolve(expression);
        if (before == null || before.equals(after)) {
            return;
        }
        if (after == null) {
            throw refusal("has no value");
        }
        if (!converts(factory, after) && converts(factory, before)) {
            throw wrongType();
        }
    }

    /** The application's converters do not exist yet, so this checks only what is sure to fail. */
    void checkFirst(ConfigurableListableBeanFactory factory, Snapshot first) {
        if (eager && ClassUtils.isPrimitiveOrWrapper(type.getType()) && !factory
                .containsBean(ConfigurableApplicationContext.CONVERSION_SERVICE_BEAN_NAME)) {
            String text = first.resolve(expression);
            if (text != null && !converts(factory, text)) {
                throw wrongType();
            }
        }
    }

    private boolean converts(ConfigurableListableBeanFactory factory, String text) {
        try {
            if (!text.contains("#{")) { // evaluating an expression may have side effects
                factory.getTypeConverter().convertIfNecessary(text, type.getType(), type);
            }
            return true;
        } catch (TypeMismatchException e) {
            return false;
        }
    }

    private ConfmanException wrongType() {
        return refusal("cannot be converted to " + type.getType().getSimpleName());
    }

    /** Quotes neither the value nor the default, since either may be a secret. */
    private ConfmanException refusal(String problem) {
        return new ConfmanException(Kind.REFUSED, "@Value " + expression.replaceAll(":[^}]*", "")
                + " of the bean " + bean + " " + problem);
    }
}
