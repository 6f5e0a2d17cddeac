package io.confman;

import com.fasterxml.jackson.databind.JsonNode;
import com.fasterxml.jackson.databind.node.BigIntegerNode;
import com.fasterxml.jackson.databind.node.BinaryNode;
import com.fasterxml.jackson.databind.node.TextNode;
import io.confman.ConfmanException.Kind;
import java.lang.invoke.MethodType;
import java.math.BigInteger;
import java.nio.ByteBuffer;
import java.nio.charset.CharacterCodingException;
import java.nio.charset.StandardCharsets;
import java.util.Map;

/** Checks single values, since Jackson reads 200 as the byte -56, and "" as a null Integer. */
final class Scalars {
    private static final Map<Class<?>, Integer> INTEGER_BITS = Map.of(Byte.class, Byte.SIZE,
            Short.class, Short.SIZE, Integer.class, Integer.SIZE, Long.class, Long.SIZE,
            BigInteger.class, Integer.MAX_VALUE);

    private Scalars() { }

    /** Returns the node for Jackson to read, or throws if it does not fit the type. */
    static JsonNode prepare(JsonNode value, Class<?> declared, String key) {
        Class<?> type = MethodType.methodType(declared).wrap().returnType();
        JsonNode node = value instanceof BinaryNode bytes ? decode(bytes, key) : value;
        String text = node.asText().strip();
        if (INTEGER_BITS.containsKey(type)) {
            BigInteger number = text.matches("[-+]?\\d{1,1000}(\\.0+)?")
                    ? new BigInteger(text.split("\\.")[0]) : null;
            expect(number != null && number.bitLength() < INTEGER_BITS.get(type), key,
                    "an integer that fits " + declared.getSimpleName());
            return BigIntegerNode.valueOf(number);
        }
        if (Number.class.isAssignableFrom(type)) {
            boolean valid = text.matches("[-+]?(\\d+(\\.\\d*)?|\\.\\d+)([eE][-+]?\\d+)?");
            expect(valid && !overflows(text, type), key,
                    "a number that fits " + declared.getSimpleName());
        } else if (type == Boolean.class) {
            expect(text.matches("(?i)true|false"), key, "true or false");
        } else if (type.isEnum() && node.isTextual()) {
            return constant(node, type);
        }
        return node;
    }

    private static boolean overflows(String number, Class<?> type) {
        return type == Float.class && Float.isInfinite(Float.parseFloat(number))
                || type == Double.class && Double.isInfinite(Double.parseDouble(number));
    }

    /** The constant READ_ONLY also matches read-only. */
    private static JsonNode constant(JsonNode node, Class<?> type) {
        for (Object constant : type.getEnumConstants()) {
            String name = ((Enum<?>) constant).name();
            if (node.asText().contains("-")
                    && name.equalsIgnoreCase(node.asText().replace('-', '_'))) {
                return Json.MAPPER.valueToTree(constant);
            }
        }
        return node;
    }

    private static JsonNode decode(BinaryNode bytes, String key) {
        try {
            return TextNode.valueOf(StandardCharsets.UTF_8.newDecoder()
                    .decode(ByteBuffer.wrap(bytes.binaryValue())).toString());
        } catch (CharacterCodingException e) {
            throw new ConfmanException(Kind.REFUSED, key + " is not UTF-8; bind it to byte[]");
        }
    }

    private static void expect(boolean valid, String key, String what) {
        if (!valid) {
            throw new ConfmanException(Kind.REFUSED, key + " must be " + what);
        }
    }
}
