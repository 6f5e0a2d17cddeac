package io.confman;

import com.fasterxml.jackson.annotation.JacksonAnnotation;
import com.fasterxml.jackson.annotation.JacksonAnnotationsInside;
import com.fasterxml.jackson.annotation.JsonProperty;
import com.fasterxml.jackson.databind.JavaType;
import com.fasterxml.jackson.databind.JsonMappingException;
import com.fasterxml.jackson.databind.JsonNode;
import com.fasterxml.jackson.databind.exc.InvalidDefinitionException;
import com.fasterxml.jackson.databind.exc.MismatchedInputException;
import com.fasterxml.jackson.databind.exc.ValueInstantiationException;
import com.fasterxml.jackson.databind.node.ArrayNode;
import com.fasterxml.jackson.databind.node.BinaryNode;
import com.fasterxml.jackson.databind.node.NullNode;
import com.fasterxml.jackson.databind.node.ObjectNode;
import com.fasterxml.jackson.databind.node.TextNode;
import io.confman.ConfmanException.Kind;
import java.io.IOException;
import java.lang.reflect.AnnotatedElement;
import java.lang.reflect.Method;
import java.lang.reflect.RecordComponent;
import java.nio.charset.StandardCharsets;
import java.util.ArrayList;
import java.util.Arrays;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.Objects;
import java.util.Optional;
import java.util.stream.IntStream;
import java.util.stream.Stream;

/** Binds a view to a type. Errors name the key, and do not quote the value. */
final class Binder {
    /** Jackson's annotations can make a record read other names than those of its components. */
    private static final ClassValue<Boolean> IS_PLAIN = new ClassValue<>() {
        @Override
        protected Boolean computeValue(Class<?> type) {
            List<AnnotatedElement> elements = new ArrayList<>(List.of(type.getDeclaredFields()));
            elements.add(type);
            Stream.of(type.getDeclaredConstructors(), type.getDeclaredMethods())
                    .flatMap(Arrays::stream).forEach(code -> {
                        elements.add(code);
                        elements.addAll(List.of(code.getParameters()));
                    });
            List<String> names = !type.isRecord() ? List.of()
                    : Arrays.stream(type.getRecordComponents()).map(Binder::nameOf).toList();
            return Arrays.stream(type.getInterfaces()).allMatch(this::get) && elements.stream()
                    .flatMap(element -> Arrays.stream(element.getAnnotations()))
                    .allMatch(note -> note instanceof JsonProperty property
                            ? property.value().isEmpty() || names.contains(property.value())
                            : !note.annotationType().isAnnotationPresent(JacksonAnnotation.class)
                                    && !note.annotationType()
                                            .isAnnotationPresent(JacksonAnnotationsInside.class));
        }
    };

    private Binder() { }

    /**
     * Returns the types of a record's components by folded name, with null for those that share a
     * name. Returns null if the type may read any name.
     */
    static Map<String, JavaType> componentsOf(JavaType type) {
        if (type != null && type.hasRawClass(Optional.class)) {
            return componentsOf(type.containedTypeOrUnknown(0));
        }
        if (type == null || !type.isRecordType() || !IS_PLAIN.get(type.getRawClass())) {
            return null;
        }
        Map<String, JavaType> all = new HashMap<>();
        for (RecordComponent component : type.getRawClass().getRecordComponents()) {
            String name = ConfigNode.fold(nameOf(component));
            all.put(name, all.containsKey(name) ? null : typeOf(component, type));
        }
        return all;
    }

    private static String nameOf(RecordComponent component) {
        JsonProperty renamed = component.getAccessor().getAnnotation(JsonProperty.class);
        return renamed == null || renamed.value().isEmpty() ? component.getName() : renamed.value();
    }

    private static JavaType typeOf(RecordComponent component, JavaType owner) {
        return Json.MAPPER.getTypeFactory()
                .resolveMemberType(component.getGenericType(), owner.getBindings());
    }

    static <T> T bind(View view, Class<T> type) {
        JavaType javaType = Json.MAPPER.constructType(type);
        ObjectNode tree = view.tree(javaType);
        prepareChildren(tree, javaType, view.prefix());
        try {
            return Json.MAPPER.treeToValue(tree, type);
        } catch (JsonMappingException e) {
            throw new ConfmanException(Kind.REFUSED, keyOf(view, e) + " " + problemOf(e));
        } catch (IOException e) {
            throw new ConfmanException(Kind.REFUSED,
                    view.prefix() + " cannot be bound to " + type.getSimpleName());
        }
    }

    /** Like equals, but compares arrays by content, also within records and collections. */
    static boolean sameValue(Object a, Object b) {
        if (Objects.deepEquals(a, b)) {
            return true;
        }
        if (a == null || b == null || a.getClass() != b.getClass()) {
            return false;
        }
        if (a instanceof Optional<?> first) {
            return sameValue(first.orElse(null), ((Optional<?>) b).orElse(null));
        }
        if (a instanceof Map<?, ?> first && b instanceof Map<?, ?> second) {
            return first.keySet().equals(second.keySet()) && first.keySet().stream()
                    .allMatch(key -> sameValue(first.get(key), second.get(key)));
        }
        if (a instanceof List<?> first && b instanceof List<?> second) {
            return first.size() == second.size() && IntStream.range(0, first.size())
                    .allMatch(i -> sameValue(first.get(i), second.get(i)));
        }
        return a instanceof Record && Arrays.stream(a.getClass().getRecordComponents())
                .allMatch(component -> sameComponent(component.getAccessor(), a, b));
    }

    private static boolean sameComponent(Method accessor, Object a, Object b) {
        try {
            accessor.trySetAccessible();
            return sameValue(accessor.invoke(a), accessor.invoke(b));
        } catch (ReflectiveOperationException e) {
            return false;
        }
    }

    /**
     * Returns the node in the form that Jackson reads: each record has all of its components, under
     * their own names. Refuses values that Jackson would change silently.
     */
    private static JsonNode prepare(JsonNode node, JavaType type, String key) {
        if (type.hasRawClass(Optional.class)) {
            return node.isNull() ? node : prepare(node, type.containedTypeOrUnknown(0), key);
        }
        if (type.isJavaLangObject() || type.isTypeOrSubTypeOf(JsonNode.class)) {
            return node;
        }
        if (node.isNull()) {
            throw new ConfmanException(Kind.REFUSED, key + " must not be null");
        }
        if (type.hasRawClass(byte[].class) && node.isTextual()) {
            return BinaryNode.valueOf(node.asText().getBytes(StandardCharsets.UTF_8));
        }
        if (type.hasRawClass(byte[].class) && node.isBinary()) {
            return node;
        }
        if (!type.isRecordType() && !type.isContainerType()) {
            return Scalars.prepare(node, type.getRawClass(), key);
        }
        JsonNode parsed = node.isTextual()
                ? Json.parse(node.asText().getBytes(StandardCharsets.UTF_8)) : node;
        if (parsed.isContainerNode()) {
            prepareChildren(parsed, type, key + "/");
        }
        return parsed.isContainerNode() ? parsed : node;
    }

    private static void prepareChildren(JsonNode node, JavaType type, String folder) {
        JavaType content = type.getContentType();
        if (type.isRecordType() && node instanceof ObjectNode object) {
            for (RecordComponent component : type.getRawClass().getRecordComponents()) {
                completeComponent(object, component, type, folder);
            }
        } else if (type.isMapLikeType() && node instanceof ObjectNode object) {
            // As for a component, null means that the entry is not set.
            object.properties().removeIf(
                    field -> field.getValue().isNull() && !content.isJavaLangObject());
            object.properties().forEach(field -> field.setValue(
                    prepare(field.getValue(), content, folder + field.getKey())));
        } else if (content != null && node instanceof ArrayNode array) {
            for (int i = 0; i < array.size(); i++) {
                array.set(i, prepare(array.get(i), content, folder + i));
            }
        }
    }

    private static void completeComponent(ObjectNode object, RecordComponent component,
            JavaType owner, String folder) {
        String name = nameOf(component);
        JavaType type = typeOf(component, owner);
        JsonNode value = find(object, name, folder);
        Default fallback = component.getAnnotation(Default.class);
        if (value == null && fallback != null) {
            value = TextNode.valueOf(fallback.value());
        } else if (value == null && type.hasRawClass(Optional.class)) {
            value = NullNode.getInstance();
        } else if (value == null && type.isRecordType()) {
            value = Json.object();
        } else if (value == null) {
            throw new ConfmanException(Kind.REFUSED, folder + name + " is required, but missing");
        }
        object.set(name, prepare(value, type, folder + name));
    }

    /** The component maxSize also matches max-size and max_size. */
    private static JsonNode find(ObjectNode object, String name, String folder) {
        String found = null;
        String folded = ConfigNode.fold(name);
        for (Map.Entry<String, JsonNode> field : object.properties()) {
            if (!field.getValue().isNull() && ConfigNode.fold(field.getKey()).equals(folded)) {
                if (found != null) {
                    throw new ConfmanException(Kind.REFUSED, folder + found + " and " + folder
                            + field.getKey() + " both set " + name + "; delete one of them");
                }
                found = field.getKey();
            }
        }
        return found == null ? null : object.get(found);
    }

    private static String keyOf(View view, JsonMappingException error) {
        return view.prefix() + String.join("/", error.getPath().stream()
                .map(step -> step.getFieldName() != null ? step.getFieldName()
                        : Integer.toString(step.getIndex())).toList());
    }

    private static String problemOf(JsonMappingException error) {
        if (error instanceof InvalidDefinitionException) {
            return "cannot be bound: " + error.getOriginalMessage();
        }
        if (error instanceof MismatchedInputException wrong && wrong.getTargetType() != null) {
            return "has the wrong type: expected " + wrong.getTargetType().getSimpleName();
        }
        if (error instanceof ValueInstantiationException && error.getCause() != null) {
            return "is invalid: " + ConfmanException.describe(error.getCause());
        }
        return "has the wrong type or is out of range";
    }
}
