package confman

// This file turns the rules of docs/internals/formats/flag-rules.md into closures. A value is nil,
// or a bool, float64, string, []any or map[string]any.

import (
	"hash/maphash"
	"math"
	"regexp"
	"strings"
	"time"
)

type scope struct {
	root    any
	context FlagContext
	set     *flagSet
	depth   int // of prerequisites
}

type rule func(scope) any

// givingUp is the panic that ends an evaluation which only the server can do.
type givingUp struct{}

func require(condition bool) {
	if !condition {
		panic(givingUp{})
	}
}

func giveUp(scope) any { panic(givingUp{}) }

const maxPrerequisiteDepth = 8

var unaryOperations = map[string]func(a any) any{
	"not":   func(a any) any { return !isTrue(a) },
	"type":  typeName,
	"lower": lower,
	"time":  milliseconds,
	"ipv4":  ipv4,
}

var binaryOperations = map[string]func(a, b any) any{
	"===":         func(a, b any) any { return identical(a, b) },
	"==":          func(a, b any) any { return compare(a, b, false) == 0 },
	"<":           func(a, b any) any { return compare(a, b, true) < 0 },
	"<=":          func(a, b any) any { return compare(a, b, true) <= 0 },
	"in":          func(a, b any) any { return contains(b, a) },
	"starts_with": onStrings(strings.HasPrefix),
	"ends_with":   onStrings(strings.HasSuffix),
	"+":           onNumbers(func(a, b float64) float64 { return a + b }),
	"-":           onNumbers(func(a, b float64) float64 { return a - b }),
	"*":           onNumbers(func(a, b float64) float64 { return a * b }),
	"/":           onNumbers(func(a, b float64) float64 { return a / b }),
	"%":           onNumbers(remainder),
}

// compiler compiles the flags of one set, and each shared rule once.
type compiler struct {
	sources map[string]any
	shared  map[string]rule
}

// compile returns a rule that gives up for whatever it does not understand.
func (c *compiler) compile(source any) (compiled rule) {
	list, isOperation := source.([]any)
	if !isOperation {
		return func(scope) any { return source }
	}
	defer func() {
		if recover() != nil { // an argument is missing or has another type
			compiled = giveUp
		}
	}()
	name, args := list[0].(string), list[1:]
	if operation := unaryOperations[name]; operation != nil && len(args) == 1 {
		a := c.compile(args[0])
		return func(s scope) any { return operation(a(s)) }
	}
	if operation := binaryOperations[name]; operation != nil && len(args) == 2 {
		a, b := c.compile(args[0]), c.compile(args[1])
		return func(s scope) any { return operation(a(s), b(s)) }
	}
	return c.operation(name, args)
}

func (c *compiler) compileAll(sources []any) []rule {
	rules := make([]rule, len(sources))
	for i, source := range sources {
		rules[i] = c.compile(source)
	}
	return rules
}

func (c *compiler) operation(name string, args []any) rule {
	switch name {
	case "value":
		return func(scope) any { return args[0] }
	case "var":
		return variable(args[0].([]any), c.compileAll(args[1:]))
	case "now":
		return func(scope) any { return float64(time.Now().Unix()) }
	case "random": // math/rand has a lock, and before Go 1.20 the same numbers in every process
		return func(scope) any { return float64(maphash.String(maphash.MakeSeed(), name) >> 33) }
	case "shared":
		return c.sharedRule(args[0].(string))
	case "variant":
		return prerequisite(args[0].(string))
	case "if":
		return conditional(c.compileAll(args))
	case "switch":
		return c.selection(c.compile(args[0]), args[1].([]any), c.compile(args[2]))
	case "and", "or":
		return firstThatIs(name == "or", c.compileAll(args))
	case "one_of":
		return oneOf(c.compile(args[0]), args[1].([]any))
	case "matches":
		return matches(c.compile(args[0]), regexp.MustCompile(args[1].(string)))
	case "cat":
		return concatenation(c.compileAll(args))
	case "merge":
		return merge(c.compileAll(args))
	case "some", "all":
		return quantifier(name == "some", c.compile(args[0]), c.compile(args[1]))
	case "version":
		style, a := versionStyles[args[0].(string)], c.compile(args[1])
		require(style != nil)
		return func(s scope) any { return style(a(s)) }
	case "split":
		return c.split(args)
	}
	return giveUp
}

func (c *compiler) sharedRule(name string) rule {
	if c.shared[name] == nil {
		c.shared[name] = giveUp // stays for a rule that is missing, and ends a cycle
		if source, found := c.sources[name]; found {
			c.shared[name] = c.compile(source)
		}
	}
	return c.shared[name]
}

func variable(path []any, fallback []rule) rule {
	require(len(fallback) <= 1)
	names := make([]string, len(path))
	for i, name := range path {
		names[i] = name.(string)
	}
	return func(s scope) any {
		value := s.root
		for _, name := range names {
			object, isObject := value.(map[string]any)
			if !isObject {
				_, isList := value.([]any)
				require(!isList)
			}
			field, found := object[name]
			if !found && len(fallback) > 0 {
				return fallback[0](s)
			}
			value = jsonForm(field)
		}
		require(isWithinLimits(value))
		return value
	}
}

func prerequisite(name string) rule {
	return func(s scope) any {
		flag := s.set.flags.get(name)
		require(flag != nil && s.depth+1 < maxPrerequisiteDepth)
		result := flag.choose(scope{s.context, s.context, s.set, s.depth + 1})
		require(result.ErrorCode == "")
		if result.Variant == "" {
			return nil
		}
		return result.Variant
	}
}

func conditional(args []rule) rule {
	require(len(args)%2 == 1)
	return func(s scope) any {
		for i := 0; i+1 < len(args); i += 2 {
			if isTrue(args[i](s)) {
				return args[i+1](s)
			}
		}
		return args[len(args)-1](s)
	}
}

func (c *compiler) selection(a rule, cases []any, otherwise rule) rule {
	branches := map[any]rule{}
	for _, pair := range cases {
		if pair := pair.([]any); branches[pair[0]] == nil {
			branches[pair[0]] = c.compile(pair[1])
		}
	}
	return func(s scope) any {
		if value := a(s); isScalar(value) {
			if branch := branches[value]; branch != nil {
				return branch(s)
			}
		}
		return otherwise(s)
	}
}

func firstThatIs(wanted bool, args []rule) rule {
	require(len(args) > 0)
	return func(s scope) (value any) {
		for _, arg := range args {
			if value = arg(s); isTrue(value) == wanted {
				break
			}
		}
		return value
	}
}

func oneOf(a rule, scalars []any) rule {
	members := make(map[any]bool, len(scalars))
	for _, scalar := range scalars {
		members[scalar] = true
	}
	return func(s scope) any {
		value := a(s)
		return isScalar(value) && members[value]
	}
}

func matches(a rule, pattern *regexp.Regexp) rule {
	return func(s scope) any {
		value, isString := a(s).(string)
		require(isPrintable(value))
		return isString && pattern.MatchString(value)
	}
}

func concatenation(args []rule) rule {
	return func(s scope) any {
		parts := make([]string, 0, 8)
		for _, arg := range args {
			parts = append(parts, textOf(arg(s)))
		}
		return strings.Join(parts, "")
	}
}

func merge(args []rule) rule {
	return func(s scope) any {
		merged := make([]any, 0, len(args))
		for _, arg := range args {
			value := arg(s)
			if list, isList := value.([]any); isList {
				merged = append(merged, list...)
			} else {
				merged = append(merged, value)
			}
		}
		return merged
	}
}

func quantifier(some bool, a, test rule) rule {
	return func(s scope) any {
		items, _ := a(s).([]any)
		for _, s.root = range items {
			if isTrue(test(s)) == some {
				return some
			}
		}
		return !some && len(items) > 0
	}
}

func (c *compiler) split(args []any) rule {
	hash, a, modulus := hashes[args[0].(string)], c.compile(args[2]), uint64(args[4].(float64))
	prefix, hasPrefix := args[1].(string)
	suffix, _ := args[3].(string)
	var bounds []float64
	for _, bound := range args[5].([]any) {
		bounds = append(bounds, bound.(float64))
	}
	bounds = append(bounds, math.Inf(1))
	branches, isCBOR := c.compileAll(args[6].([]any)), args[0] == "murmur3-cbor"
	require(hash != nil && len(branches) == len(bounds))
	return func(s scope) any {
		key, isString := a(s).(string)
		require(isString && len(prefix)+len(key)+len(suffix) <= 1000)
		switch {
		case isCBOR && hasPrefix:
			key = "\x82" + cborText(prefix) + cborText(key)
		case isCBOR:
			key = cborText(key)
		default:
			key = prefix + key + suffix
		}
		bucket, i := hash(key), 0
		if modulus != 0 {
			bucket %= modulus
		}
		for float64(bucket) >= bounds[i] {
			i++
		}
		return branches[i](s)
	}
}
