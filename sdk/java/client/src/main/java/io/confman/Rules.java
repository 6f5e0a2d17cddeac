package io.confman;

import com.fasterxml.jackson.databind.JsonNode;
import java.util.ArrayList;
import java.util.HashMap;
import java.util.HashSet;
import java.util.List;
import java.util.Map;
import java.util.Set;
import java.util.concurrent.ThreadLocalRandom;
import java.util.function.BiFunction;
import java.util.function.DoubleBinaryOperator;
import java.util.function.ToLongFunction;
import java.util.function.UnaryOperator;
import java.util.regex.Pattern;

/** Turns the rules of docs/internals/formats/flag-rules.md into closures. */
final class Rules {
    private static final int TEXT_MAX = 1000;
    private static final int LIST_MAX = 200;
    private static final Rule REMOTE = (root, scope) -> {
        throw GiveUp.INSTANCE;
    };

    private final JsonNode sharedSources;
    private final Map<String, Rule> shared = new HashMap<>();

    /** Returns one of the {@link Values}, or throws {@link GiveUp}. */
    interface Rule {
        Object apply(Object root, Scope scope);
    }

    /** What a rule needs to know about other flags. */
    interface Scope {
        String variantOf(String flag);
    }

    Rules(JsonNode sharedSources) {
        this.sharedSources = sharedSources;
    }

    /** What this release cannot compile gives up when an evaluation reaches it. */
    Rule compile(JsonNode rule) {
        try {
            return rule.isArray() ? structure(rule) : constant(rule);
        } catch (GiveUp | IllegalArgumentException e) {
            return REMOTE;
        }
    }

    private Rule structure(JsonNode rule) {
        String name = rule.path(1).asText();
        return switch (rule.path(0).asText()) {
            case "value" -> constant(rule.path(1));
            case "var" -> variable(rule);
            case "now" -> (root, scope) -> (double) (System.currentTimeMillis() / 1000);
            case "random" ->
                    (root, scope) -> (double) (ThreadLocalRandom.current().nextInt() >>> 1);
            case "shared" -> shared(name);
            case "variant" -> (root, scope) -> scope.variantOf(name);
            case "if" -> conditional(list(rule, 1));
            case "switch" -> select(rule);
            case "and" -> until(false, list(rule, 1));
            case "or" -> until(true, list(rule, 1));
            case "cat" -> concatenate(list(rule, 1));
            case "merge" -> merge(list(rule, 1));
            case "some" -> quantify(true, rule);
            case "all" -> quantify(false, rule);
            case "split" -> split(rule);
            case "version" -> unary(rule.path(2), Versions.style(name));
            default -> ofOneValue(rule);
        };
    }

    private Rule ofOneValue(JsonNode rule) {
        UnaryOperator<Object> function = switch (rule.path(0).asText()) {
            case "not" -> a -> !Values.isTrue(a);
            case "type" -> Values::type;
            case "lower" -> Values::lower;
            case "time" -> Values::time;
            case "ipv4" -> Values::ipv4;
            case "one_of" -> oneOf(rule.path(2));
            case "matches" -> matches(Pattern.compile(rule.path(2).asText()));
            default -> null;
        };
        return function == null ? ofTwoValues(rule) : unary(rule.path(1), function);
    }

    private Rule ofTwoValues(JsonNode rule) {
        BiFunction<Object, Object, Object> function = switch (rule.path(0).asText()) {
            case "===" -> Values::same;
            case "==" -> (a, b) -> Values.compare(a, b, false) == 0;
            case "<" -> (a, b) -> Values.compare(a, b, true) < 0;
            case "<=" -> (a, b) -> Values.compare(a, b, true) <= 0;
            case "in" -> (a, b) -> Values.contains(b, a);
            case "starts_with" -> (a, b) ->
                    a instanceof String x && b instanceof String y ? x.startsWith(y) : null;
            case "ends_with" -> (a, b) ->
                    a instanceof String x && b instanceof String y ? x.endsWith(y) : null;
            case "+" -> arithmetic((a, b) -> a + b);
            case "-" -> arithmetic((a, b) -> a - b);
            case "*" -> arithmetic((a, b) -> a * b);
            case "/" -> arithmetic((a, b) -> a / b);
            case "%" -> arithmetic(Rules::remainder);
            default -> throw GiveUp.INSTANCE;
        };
        Rule left = compile(rule.path(1));
        Rule right = compile(rule.path(2));
        return (root, scope) -> function.apply(left.apply(root, scope), right.apply(root, scope));
    }

    private Rule unary(JsonNode argument, UnaryOperator<Object> function) {
        Rule inner = compile(argument);
        if (!argument.isArray()) {
            Object value = function.apply(inner.apply(null, null));
            return (root, scope) -> value;
        }
        return (root, scope) -> function.apply(inner.apply(root, scope));
    }

    private Rule[] list(JsonNode rules, int first) {
        Rule[] all = new Rule[Math.max(0, rules.size() - first)];
        for (int i = 0; i < all.length; i++) {
            all[i] = compile(rules.path(first + i));
        }
        return all;
    }

    private static Object valueOf(JsonNode json) {
        GiveUp.unless(!json.isMissingNode());
        return Values.of(Evaluation.toJava(json));
    }

    private static Rule constant(JsonNode json) {
        Object value = valueOf(json);
        return (root, scope) -> value;
    }

    private Rule shared(String name) {
        if (!shared.containsKey(name)) {
            shared.put(name, REMOTE); // for a rule that refers to itself
            shared.put(name, compile(sharedSources.path(name)));
        }
        return shared.get(name);
    }

    private Rule variable(JsonNode rule) {
        String[] names = Json.MAPPER.convertValue(rule.path(1), String[].class);
        GiveUp.unless(names != null);
        Rule fallback = rule.has(2) ? compile(rule.get(2)) : (root, scope) -> null;
        return (root, scope) -> {
            Object value = root;
            for (String name : names) {
                if (!(value instanceof Map<?, ?> fields)) {
                    GiveUp.unless(!(Values.of(value) instanceof List));
                    return fallback.apply(root, scope);
                }
                value = fields.get(name);
                if (value == null && !fields.containsKey(name)) {
                    return fallback.apply(root, scope);
                }
            }
            return limited(Values.of(value));
        };
    }

    private static Object limited(Object value) {
        if (value instanceof String text) {
            GiveUp.unless(text.length() <= TEXT_MAX
                    || text.codePointCount(0, text.length()) <= TEXT_MAX);
        } else if (value instanceof List<?> list) {
            GiveUp.unless(list.size() <= LIST_MAX);
        }
        return value;
    }

    private static Rule conditional(Rule[] parts) {
        GiveUp.unless(parts.length % 2 == 1);
        return (root, scope) -> {
            for (int i = 0; i + 1 < parts.length; i += 2) {
                if (Values.isTrue(parts[i].apply(root, scope))) {
                    return parts[i + 1].apply(root, scope);
                }
            }
            return parts[parts.length - 1].apply(root, scope);
        };
    }

    private Rule select(JsonNode rule) {
        Rule subject = compile(rule.path(1));
        Map<Object, Rule> cases = new HashMap<>();
        rule.path(2).forEach(pair ->
                cases.putIfAbsent(Values.key(valueOf(pair.path(0))), compile(pair.path(1))));
        Rule otherwise = compile(rule.path(3));
        return (root, scope) -> cases
                .getOrDefault(Values.key(subject.apply(root, scope)), otherwise).apply(root, scope);
    }

    private static Rule until(boolean truth, Rule[] parts) {
        return (root, scope) -> {
            Object value = null;
            for (Rule part : parts) {
                value = part.apply(root, scope);
                if (Values.isTrue(value) == truth) {
                    break;
                }
            }
            return value;
        };
    }

    private static Rule concatenate(Rule[] parts) {
        return (root, scope) -> {
            StringBuilder text = new StringBuilder();
            for (Rule part : parts) {
                text.append(Values.text(part.apply(root, scope)));
            }
            return text.toString();
        };
    }

    private static Rule merge(Rule[] parts) {
        return (root, scope) -> {
            List<Object> all = new ArrayList<>();
            for (Rule part : parts) {
                Object value = part.apply(root, scope);
                if (value instanceof List<?> items) {
                    all.addAll(items);
                } else {
                    all.add(value);
                }
            }
            return all;
        };
    }

    /** The first item whose test has the given truth decides. */
    private Rule quantify(boolean truth, JsonNode rule) {
        Rule subject = compile(rule.path(1));
        Rule test = compile(rule.path(2));
        return (root, scope) -> {
            List<?> items = Values.items(subject.apply(root, scope));
            for (Object item : items) {
                if (Values.isTrue(test.apply(item, scope)) == truth) {
                    return truth;
                }
            }
            return !truth && !items.isEmpty();
        };
    }

    private Rule split(JsonNode rule) {
        ToLongFunction<String> hash = Hashes.of(rule.path(1).asText(), rule.path(2).textValue(),
                rule.path(4).textValue());
        Rule subject = compile(rule.path(3));
        long modulus = rule.path(5).asLong();
        double[] bounds = Json.MAPPER.convertValue(rule.path(6), double[].class);
        Rule[] branches = list(rule.path(7), 0);
        GiveUp.unless(bounds != null && branches.length == bounds.length + 1);
        return (root, scope) -> {
            if (!(subject.apply(root, scope) instanceof String text)) {
                throw GiveUp.INSTANCE;
            }
            long point = modulus == 0 ? hash.applyAsLong(text) : hash.applyAsLong(text) % modulus;
            int branch = 0;
            while (branch < bounds.length && bounds[branch] <= point) {
                branch++;
            }
            return branches[branch].apply(root, scope);
        };
    }

    private static UnaryOperator<Object> oneOf(JsonNode scalars) {
        Set<Object> keys = new HashSet<>();
        scalars.forEach(scalar -> keys.add(Values.key(valueOf(scalar))));
        return a -> keys.contains(Values.key(a));
    }

    private static UnaryOperator<Object> matches(Pattern pattern) {
        return a -> {
            if (!(a instanceof String text)) {
                return false;
            }
            GiveUp.unless(Values.isWithin(text, ' ', '~'));
            try {
                return pattern.matcher(text).find();
            } catch (StackOverflowError e) { // Java's matcher recurses for each repeated group
                throw GiveUp.INSTANCE;
            }
        };
    }

    private static BiFunction<Object, Object, Object> arithmetic(DoubleBinaryOperator operator) {
        return (a, b) -> {
            double result = operator.applyAsDouble(Values.number(a), Values.number(b));
            GiveUp.unless(Double.isFinite(result));
            return result;
        };
    }

    private static double remainder(double a, double b) {
        GiveUp.unless(Values.isInteger(a) && Values.isInteger(b));
        return a % b + 0.0; // removes the sign of zero
    }
}
