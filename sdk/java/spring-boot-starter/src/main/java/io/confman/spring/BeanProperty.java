package io.confman.spring;

import java.lang.reflect.Field;
import java.lang.reflect.Method;
import java.lang.reflect.Modifier;
import java.util.ArrayList;
import java.util.List;
import java.util.Locale;
import java.util.Map;
import java.util.TreeMap;
import org.springframework.boot.context.properties.bind.Name;
import org.springframework.boot.context.properties.source.ConfigurationPropertyName;
import org.springframework.boot.context.properties.source.ConfigurationPropertyName.Form;
import org.springframework.util.ClassUtils;
import org.springframework.util.ReflectionUtils;
import org.springframework.util.StringUtils;

/**
 * A property as Spring Boot binds it. Unlike in JavaBeans, its methods may be package-private.
 * Without a getter, as is common for passwords, it is read from its field.
 */
record BeanProperty(String name, Method getter, Method setter, Field field) {
    static List<BeanProperty> allOf(Class<?> type) {
        Map<String, Method> getters = new TreeMap<>();
        List<Method> setters = new ArrayList<>();
        for (Method method : ReflectionUtils.getUniqueDeclaredMethods(type, BeanProperty::binds)) {
            if (method.getName().matches("(get|is).+") && method.getParameterCount() == 0) {
                getters.putIfAbsent(nameOf(method), method);
            } else if (method.getName().matches("set.+") && method.getParameterCount() == 1) {
                setters.add(method);
            }
        }
        Map<String, BeanProperty> properties = new TreeMap<>();
        getters.forEach((name, getter) -> {
            // A getter without a setter or a field of its name computes its value.
            if (fieldOf(type, name) != null) {
                properties.put(name, new BeanProperty(boundName(type, name), getter, null, null));
            }
        });
        for (Method setter : setters) {
            String name = nameOf(setter);
            Class<?> accepted = setter.getParameterTypes()[0];
            Method getter = getters.get(name);
            Field field = fieldOf(type, name);
            if (getter != null && ClassUtils.isAssignable(accepted, getter.getReturnType())) {
                properties.put(name, new BeanProperty(boundName(type, name), getter, setter, null));
            } else if (field != null && ClassUtils.isAssignable(accepted, field.getType())) {
                properties.put(name, new BeanProperty(boundName(type, name), null, setter, field));
            }
        }
        return List.copyOf(properties.values());
    }

    /** Returns all that Spring may bind, by a constructor too. Only their names are set. */
    static List<BeanProperty> namesOf(Class<?> type) {
        List<String> names = new ArrayList<>();
        ReflectionUtils.doWithFields(type, field -> names.add(field.getName()),
                field -> !Modifier.isStatic(field.getModifiers()));
        ReflectionUtils.doWithMethods(type, method -> names.add(nameOf(method)),
                method -> binds(method) && method.getName().matches("set.+"));
        return names.stream().map(name -> new BeanProperty(boundName(type, name), null, null, null))
                .toList();
    }

    private static boolean binds(Method method) {
        int hidden = Modifier.PRIVATE | Modifier.PROTECTED | Modifier.STATIC;
        return (method.getModifiers() & hidden) == 0 && !method.isBridge()
                && !method.getDeclaringClass().getName().startsWith("java.");
    }

    private static String nameOf(Method method) {
        return method.getName().replaceFirst("get|is|set", "");
    }

    /** Returns the name in Spring's uniform form: only lowercase letters and digits. */
    private static String boundName(Class<?> type, String name) {
        Field field = fieldOf(type, name);
        Name renamed = field == null ? null : field.getAnnotation(Name.class);
        return (renamed == null ? name : renamed.value()).toLowerCase(Locale.ROOT)
                .replaceAll("[^a-z0-9]", "");
    }

    /** Returns what follows this property in each of the names that begin with it. */
    List<ConfigurationPropertyName> below(List<ConfigurationPropertyName> names) {
        List<ConfigurationPropertyName> rests = new ArrayList<>();
        for (ConfigurationPropertyName each : names) {
            // A name may span several elements, as in the environment variable MAX_SIZE.
            StringBuilder start = new StringBuilder();
            for (int i = 0; i < each.getNumberOfElements(); i++) {
                if (name.contentEquals(start.append(each.getElement(i, Form.UNIFORM)))) {
                    rests.add(each.subName(i + 1));
                }
            }
        }
        return rests;
    }

    private static Field fieldOf(Class<?> type, String name) {
        Field field = ReflectionUtils.findField(type, StringUtils.uncapitalize(name));
        return field != null ? field : ReflectionUtils.findField(type, name);
    }

    Object read(Object owner) {
        if (getter == null) {
            ReflectionUtils.makeAccessible(field);
            return ReflectionUtils.getField(field, owner);
        }
        ReflectionUtils.makeAccessible(getter);
        return ReflectionUtils.invokeMethod(getter, owner);
    }

    void write(Object owner, Object value) {
        ReflectionUtils.makeAccessible(setter);
        ReflectionUtils.invokeMethod(setter, owner, new Object[] {value});
    }
}
