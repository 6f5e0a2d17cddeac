package io.confman;

import com.fasterxml.jackson.annotation.JsonProperty;
import com.fasterxml.jackson.databind.JavaType;
import com.fasterxml.jackson.databind.JsonMappingException;
import com.fasterxml.jackson.databind.JsonNode;
import com.fasterxml.jackson.databind.exc.InvalidDefinitionException;
import com.fasterxml.jackson.databind.exc.MismatchedInputException;
import com.fasterxml.jackson.databind.exc.ValueInstantiationException;
import com.fasterxml.jackson.databind.node.ObjectNode;
import com.fasterxml.jackson.databind.node.TextNode;
import io.confman.ConfmanException.Kind;
import java.io.IOException;
import java.lang.reflect.RecordComponent;
import java.nio.charset.StandardCharsets;
import java.util.Map;

/** Binds a view to a type. Errors name the key, and do not quote the value. */
final class Binder {
    private Binder() { }

    static <T> T bind(View view, Class<T> type) {
        ObjectNode tree = view.tree();
        complete(tree, Json.MAPPER.constructType(type), view.prefix());
        try {
            return Json.MAPPER.treeToValue(tree, type);
        } catch (JsonMappingException e) {
            throw new ConfmanException(Kind.REFUSED, keyOf(view, e) + " " + problemOf(e));
        } catch (IOException e) {
            throw new ConfmanException(Kind.REFUSED,
                    view.prefix() + " cannot be bound to " + type.getSimpleName());
        }
    }

    /** Gives each record in the tree all of its components, under the names that Jackson reads. */
    private static void complete(JsonNode node, JavaType type, String folder) {
        if (type.isRecordType() && node instanceof ObjectNode object) {
            for (RecordComponent component : type.getRawClass().getRecordComponents()) {
                completeComponent(object, component, type, folder);
            }
        } else if (type.isContainerType()) {
            for (int i = 0; node.isArray() && i < node.size(); i++) {
                complete(node.get(i), type.getContentType(), folder + i + "/");
            }
            node.properties().forEach(field -> complete(field.getValue(), type.getContentType(),
                    folder + field.getKey() + "/"));
        }
    }

    private static void completeComponent(ObjectNode object, RecordComponent component,
            JavaType owner, String folder) {
        JsonProperty renamed = component.getAccessor().getAnnotation(JsonProperty.class);
        String name = renamed == null || renamed.value().isEmpty() ? component.getName()
                : renamed.value();
        JavaType type = Json.MAPPER.getTypeFactory()
                .resolveMemberType(component.getGenericType(), owner.getBindings());
        JsonNode value = find(object, name, folder);
        Default fallback = component.getAnnotation(Default.class);
        if (value == null && fallback != null) {
            value = type.isContainerType() || type.isRecordType()
                    ? Json.parse(fallback.value().getBytes(StandardCharsets.UTF_8))
                    : TextNode.valueOf(fallback.value());
        } else if (value == null && type.isRecordType()) {
            value = Json.object();
        } else if (value == null) {
            throw new ConfmanException(Kind.REFUSED, folder + name + " is required, but missing");
        }
        object.set(name, value);
        complete(value, type, folder + name + "/");
    }

    /** The component maxSize also matches max-size and max_size. */
    private static JsonNode find(ObjectNode object, String name, String folder) {
        String found = null;
        for (Map.Entry<String, JsonNode> field : object.properties()) {
            if (!field.getValue().isNull() && bare(field.getKey()).equalsIgnoreCase(bare(name))) {
                if (found != null) {
                    throw new ConfmanException(Kind.REFUSED, folder + found + " and " + folder
                            + field.getKey() + " both set " + name + "; delete one of them");
                }
                found = field.getKey();
            }
        }
        return found == null ? null : object.get(found);
    }

    private static String bare(String name) {
        return name.replace("-", "").replace("_", "");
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
