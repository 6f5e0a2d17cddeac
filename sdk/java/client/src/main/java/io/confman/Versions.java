package io.confman;

import java.util.ArrayList;
import java.util.List;
import java.util.function.UnaryOperator;
import java.util.regex.Matcher;
import java.util.regex.Pattern;

/** Turns versions into strings that sort as the versions do. */
final class Versions {
    private static final int DIGITS = 15;
    private static final String NUMBER = "(0|[1-9]\\d{0,14})";
    private static final Pattern VERSION = Pattern.compile(NUMBER + "(?:\\." + NUMBER + "(?:\\."
            + NUMBER + ")?)?(?:-([0-9A-Za-z.-]+))?(?:\\+([0-9A-Za-z.-]+))?");
    private static final Pattern SEPARATOR = Pattern.compile("[.-]");

    private Versions() { }

    static UnaryOperator<Object> style(String name) {
        return switch (name) {
            case "flagd" -> value -> {
                String text = Values.text(value);
                return key(text.startsWith("v") || text.startsWith("V") ? text.substring(1) : text,
                        true, false);
            };
            case "launchdarkly" -> value -> value instanceof String s ? key(s, true, true) : null;
            case "strict" -> value -> value instanceof String s ? key(s, false, false) : null;
            case "growthbook" -> value -> growthBook(Values.text(value));
            default -> throw GiveUp.INSTANCE;
        };
    }

    /** The two options allow fewer than three numbers without a suffix, and with one. */
    private static String key(String text, boolean shortAlone, boolean shortWithSuffix) {
        Matcher version = VERSION.matcher(text);
        if (!version.matches()) {
            return null;
        }
        String prerelease = version.group(4);
        String build = version.group(5);
        if (version.start(3) < 0
                && !(prerelease == null && build == null ? shortAlone : shortWithSuffix)
                || build != null && ("." + build + ".").contains("..")) {
            return null;
        }
        StringBuilder key = new StringBuilder(3 * DIGITS + 1);
        for (int i = 1; i <= 3; i++) {
            key.append(pad(version.start(i) < 0 ? "" : version.group(i), "0", DIGITS));
        }
        return prerelease == null ? key.append('~').toString() : withPrerelease(key, prerelease);
    }

    private static String withPrerelease(StringBuilder key, String prerelease) {
        for (String part : prerelease.split("\\.", -1)) {
            if (part.isEmpty() || isDigits(part) && part.length() > 1 && part.startsWith("0")) {
                return null;
            }
            key.append(isDigits(part) ? " #" + pad(Integer.toString(part.length()), "0", 4) : " $")
                    .append(part);
        }
        return key.toString();
    }

    private static String growthBook(String text) {
        int plus = text.indexOf('+');
        String core = text.isEmpty() ? "0"
                : text.substring(text.startsWith("v") ? 1 : 0, plus < 0 ? text.length() : plus);
        List<String> parts = new ArrayList<>();
        for (String part : SEPARATOR.split(core, -1)) {
            parts.add(isDigits(part) ? pad(part, " ", 5) : part);
        }
        return String.join("-", parts) + (parts.size() == 3 ? "-~" : "");
    }

    private static boolean isDigits(String text) {
        return !text.isEmpty() && Values.isWithin(text, '0', '9');
    }

    private static String pad(String text, String filler, int width) {
        return filler.repeat(Math.max(0, width - text.length())) + text;
    }
}
