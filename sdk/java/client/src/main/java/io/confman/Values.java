package io.confman;

import java.time.DateTimeException;
import java.time.Instant;
import java.time.LocalDate;
import java.time.LocalDateTime;
import java.time.OffsetDateTime;
import java.time.ZoneId;
import java.time.ZoneOffset;
import java.time.ZonedDateTime;
import java.time.format.DateTimeFormatter;
import java.time.temporal.Temporal;
import java.util.ArrayList;
import java.util.Arrays;
import java.util.Collection;
import java.util.Date;
import java.util.List;
import java.util.Map;
import java.util.TreeMap;
import java.util.UUID;
import java.util.regex.Matcher;
import java.util.regex.Pattern;

/** The values of rules: null, Boolean, Double, String, List and Map, and their conversions. */
final class Values {
    private static final double INTEGER_LIMIT = 1e15;
    private static final int NUMBER_TEXT_MAX = 63;
    private static final int DEPTH_MAX = 64;
    private static final int OFFSET_MAX_MINUTES = 14 * 60;
    private static final Pattern NUMBER =
            Pattern.compile("[+-]?(\\d+\\.?\\d*|\\.\\d+)([eE][+-]?\\d+)?");
    private static final Pattern TIME = Pattern.compile(
            "(\\d{4}-\\d\\d-\\d\\dT\\d\\d:\\d\\d:\\d\\d)(?:\\.(\\d+))?(Z|[+-]\\d\\d:\\d\\d)");
    private static final String OCTET = "(0|[1-9]\\d{0,2})";
    private static final Pattern IPV4 = Pattern.compile(OCTET + ("\\." + OCTET).repeat(3));

    private Values() { }

    /** Converts an object of a context, but not its items. Gives up if it has no JSON form. */
    static Object of(Object given) {
        if (given instanceof String || given == null || given instanceof Boolean) {
            return given;
        }
        if (given instanceof Number number) {
            double value = given instanceof Float ? Double.parseDouble(given.toString())
                    : number.doubleValue();
            GiveUp.unless(Double.isFinite(value));
            return value;
        }
        if (given instanceof List || given instanceof Map) {
            return given;
        }
        if (given instanceof Collection<?> items) {
            return new ArrayList<>(items);
        }
        return given instanceof Object[] items ? Arrays.asList(items) : textOf(given);
    }

    private static String textOf(Object given) {
        if (given instanceof OffsetDateTime || given instanceof ZonedDateTime) {
            return DateTimeFormatter.ISO_OFFSET_DATE_TIME.format((Temporal) given);
        }
        if (given instanceof LocalDateTime local) { // It is in the JVM's zone, as elsewhere.
            return textOf(local.atZone(ZoneId.systemDefault()));
        }
        if (given instanceof Date date) { // The SDK does not require the module java.sql.
            boolean isDay = date.getClass().getName().equals("java.sql.Date");
            return (isDay ? date : Instant.ofEpochMilli(date.getTime())).toString();
        }
        if (given instanceof Enum<?> constant) {
            return constant.name();
        }
        GiveUp.unless(given instanceof CharSequence || given instanceof Character
                || given instanceof UUID || given instanceof Instant || given instanceof LocalDate);
        return given.toString();
    }

    /** Converts a whole context for the server, with sorted keys. */
    static Object sorted(Object given, int depth) {
        GiveUp.unless(depth < DEPTH_MAX);
        Object value = of(given);
        if (value instanceof Map<?, ?> map) {
            Map<String, Object> fields = new TreeMap<>();
            map.forEach((name, field) -> {
                GiveUp.unless(name instanceof String);
                fields.put((String) name, sorted(field, depth + 1));
            });
            return fields;
        }
        if (value instanceof List<?> list) {
            return list.stream().map(item -> sorted(item, depth + 1)).toList();
        }
        return given instanceof Number ? given : value; // an integer keeps all its digits
    }

    static boolean isTrue(Object value) {
        if (value instanceof Boolean bool) {
            return bool;
        }
        if (value instanceof Double number) {
            return number != 0;
        }
        if (value instanceof String text) {
            return !text.isEmpty();
        }
        return value instanceof List<?> list ? !list.isEmpty() : value != null;
    }

    static String type(Object value) {
        if (value instanceof String) {
            return "string";
        }
        if (value instanceof Double || value instanceof Boolean) {
            return value instanceof Double ? "number" : "boolean";
        }
        return value == null ? "null" : value instanceof List ? "list" : "object";
    }

    static String text(Object value) {
        if (value instanceof Double number) {
            GiveUp.unless(isInteger(number) && !number.equals(-0.0));
            return Long.toString(number.longValue());
        }
        return value instanceof String || value instanceof Boolean ? value.toString() : "";
    }

    static boolean isInteger(double number) {
        return number == Math.rint(number) && Math.abs(number) < INTEGER_LIMIT;
    }

    /** Returns NaN for a value without a number, so that every comparison with it is false. */
    static double number(Object value) {
        if (value instanceof Double number) {
            return number;
        }
        if (!(value instanceof String text)) {
            return value == null || value instanceof Boolean ? (isTrue(value) ? 1 : 0) : Double.NaN;
        }
        int start = 0;
        while (text.startsWith(" ", start)) {
            start++;
        }
        String digits = text.substring(start);
        if (digits.length() > NUMBER_TEXT_MAX || !NUMBER.matcher(digits).matches()) {
            return digits.isEmpty() ? 0 : Double.NaN;
        }
        double number = Double.parseDouble(digits);
        return Double.isFinite(number) ? number : Double.NaN;
    }

    static boolean same(Object a, Object b) {
        if (a instanceof String) {
            return a.equals(b);
        }
        if (a instanceof Double x) {
            return b instanceof Double y && x.doubleValue() == y.doubleValue();
        }
        if (a == null || a instanceof Boolean) {
            return a == null ? b == null : a.equals(b);
        }
        GiveUp.unless(!type(a).equals(type(b)));
        return false;
    }

    /** Returns a key under which the scalars that are the same meet in a hash table. */
    static Object key(Object value) {
        if (value instanceof Double number) {
            return number + 0.0; // removes the sign of zero
        }
        return value instanceof String || value == null || value instanceof Boolean ? value
                : Values.class;
    }

    /** Returns a negative number, zero or a positive number, or NaN if there is no order. */
    static double compare(Object a, Object b, boolean needsOrder) {
        if (a instanceof String x && b instanceof String y) {
            // If one is ASCII, the order of UTF-16 units is that of code points.
            GiveUp.unless(!needsOrder || isWithin(y, 0, 0x7f) || isWithin(x, 0, 0x7f));
            return x.compareTo(y);
        }
        if (a == null && b instanceof String || b == null && a instanceof String) {
            return Double.NaN;
        }
        return number(a) - number(b);
    }

    static boolean isWithin(String text, int first, int last) {
        for (int i = 0; i < text.length(); i++) {
            if (text.charAt(i) < first || text.charAt(i) > last) {
                return false;
            }
        }
        return true;
    }

    static boolean contains(Object whole, Object part) {
        if (whole instanceof String text) {
            return (part instanceof String || part instanceof Double || part instanceof Boolean)
                    && text.contains(text(part));
        }
        for (Object item : items(whole)) {
            if (same(part, of(item))) {
                return true;
            }
        }
        return false;
    }

    static List<?> items(Object value) {
        return value instanceof List<?> list ? list : List.of();
    }

    static String lower(Object value) {
        if (!(value instanceof String text)) {
            return null;
        }
        char[] letters = text.toCharArray();
        for (int i = 0; i < letters.length; i++) {
            if (letters[i] >= 'A' && letters[i] <= 'Z') {
                letters[i] += 'a' - 'A';
            }
        }
        return new String(letters);
    }

    static Object time(Object value) {
        Matcher time = value instanceof String text ? TIME.matcher(text) : null;
        if (time == null || !time.matches()) {
            return value instanceof Double ? value : null;
        }
        try {
            LocalDateTime local = LocalDateTime.parse(time.group(1));
            ZoneOffset offset = ZoneOffset.of(time.group(3));
            GiveUp.unless(local.getYear() >= 1900
                    && Math.abs(offset.getTotalSeconds()) <= OFFSET_MAX_MINUTES * 60);
            String fraction = (time.group(2) == null ? "" : time.group(2)) + "000";
            return local.toEpochSecond(offset) * 1000.0 + Integer.parseInt(fraction, 0, 3, 10);
        } catch (DateTimeException e) {
            throw GiveUp.INSTANCE;
        }
    }

    static Double ipv4(Object value) {
        if (!(value instanceof String text)) {
            return null;
        }
        GiveUp.unless(text.indexOf(':') < 0);
        Matcher parts = IPV4.matcher(text);
        if (!parts.matches()) {
            return null;
        }
        double address = 0;
        for (int i = 1; i <= parts.groupCount(); i++) {
            int part = Integer.parseInt(parts.group(i));
            if (part > 255) {
                return null;
            }
            address = address * 256 + part;
        }
        return address;
    }
}
