package confman

// This file has the operations of rules on single values.

import (
	"encoding/binary"
	"encoding/json"
	"fmt"
	"math"
	"net/netip"
	"regexp"
	"strconv"
	"strings"
	"time"
	"unicode/utf8"
)

// jsonForm returns what the server would parse from the JSON of a Go value. The fields of a
// map[string]any are converted only when a rule reads them.
func jsonForm(value any) any {
	switch v := value.(type) {
	case nil, bool:
		return value
	case string:
		if utf8.ValidString(v) {
			return value
		}
	case float64:
		require(isFinite(v))
		return value
	case int:
		return float64(v)
	case int64:
		return float64(v)
	case map[string]any:
		if v != nil {
			return value
		}
	case []string:
		if v != nil {
			return jsonList(v)
		}
	case []any:
		if v != nil {
			return jsonList(v)
		}
	}
	return throughJSON(value)
}

func jsonList[T any](items []T) any {
	list := make([]any, len(items))
	for i := range items {
		item := any(items[i])
		if _, isNested := item.([]any); isNested {
			return throughJSON(items) // which detects a list that contains itself
		}
		list[i] = jsonForm(item)
	}
	return list
}

func throughJSON(value any) (parsed any) {
	data, err := json.Marshal(value)
	require(err == nil && json.Unmarshal(data, &parsed) == nil)
	return parsed
}

func isWithinLimits(value any) bool {
	switch v := value.(type) {
	case string:
		return len(v) <= 1000 || utf8.RuneCountInString(v) <= 1000
	case []any:
		return len(v) <= 200
	}
	return true
}

func isFinite(n float64) bool { return !math.IsInf(n, 0) && !math.IsNaN(n) }

func isSmallInteger(n float64) bool { return n == math.Trunc(n) && math.Abs(n) < 1e15 }

func isScalar(value any) bool {
	switch value.(type) {
	case []any, map[string]any:
		return false
	}
	return true
}

func typeName(value any) any {
	switch value.(type) {
	case nil:
		return "null"
	case bool:
		return "boolean"
	case float64:
		return "number"
	case string:
		return "string"
	case []any:
		return "list"
	}
	return "object"
}

func isTrue(value any) bool {
	switch v := value.(type) {
	case bool:
		return v
	case float64:
		return v != 0
	case string:
		return v != ""
	case []any:
		return len(v) > 0
	}
	return value != nil
}

func textOf(value any) string {
	switch v := value.(type) {
	case string:
		return v
	case bool:
		return strconv.FormatBool(v)
	case float64:
		require(isSmallInteger(v) && (v != 0 || !math.Signbit(v)))
		return strconv.FormatInt(int64(v), 10)
	}
	return ""
}

// numberOf returns NaN for a value without a number.
func numberOf(value any) float64 {
	switch v := value.(type) {
	case nil:
		return 0
	case float64:
		return v
	case bool:
		if v {
			return 1
		}
		return 0
	case string:
		if v = strings.TrimLeft(v, " "); v == "" {
			return 0
		}
		// With only these characters, ParseFloat accepts exactly the decimal numbers.
		if len(v) < 64 && strings.Trim(v, "0123456789+-.eE") == "" {
			if n, err := strconv.ParseFloat(v, 64); err == nil {
				return n
			}
		}
	}
	return math.NaN()
}

func identical(a, b any) bool {
	if isScalar(a) {
		return a == b
	}
	require(typeName(a) != typeName(b))
	return false
}

// compare returns a number with the sign of a - b, or NaN if they cannot be compared.
func compare(a, b any, forOrder bool) float64 {
	x, aIsString := a.(string)
	y, bIsString := b.(string)
	switch {
	case aIsString && bIsString:
		require(!forOrder || utf8.RuneCountInString(x) == len(x) ||
			utf8.RuneCountInString(y) == len(y))
		return float64(strings.Compare(x, y))
	case aIsString && b == nil, bIsString && a == nil:
		return math.NaN()
	}
	return numberOf(a) - numberOf(b)
}

func contains(whole, part any) bool {
	switch v := whole.(type) {
	case string:
		return part != nil && isScalar(part) && strings.Contains(v, textOf(part))
	case []any:
		for _, item := range v {
			if identical(item, part) {
				return true
			}
		}
	}
	return false
}

func onStrings(test func(a, b string) bool) func(a, b any) any {
	return func(a, b any) any {
		x, aIsString := a.(string)
		y, bIsString := b.(string)
		if !aIsString || !bIsString {
			return nil
		}
		return test(x, y)
	}
}

func onNumbers(calculate func(a, b float64) float64) func(a, b any) any {
	return func(a, b any) any {
		result := calculate(numberOf(a), numberOf(b))
		require(isFinite(result))
		return result
	}
}

func remainder(a, b float64) float64 {
	require(isSmallInteger(a) && isSmallInteger(b) && b != 0)
	return float64(int64(a) % int64(b))
}

func lower(value any) any {
	text, isString := value.(string)
	if !isString {
		return nil
	}
	return strings.Map(func(r rune) rune {
		if 'A' <= r && r <= 'Z' {
			return r + 'a' - 'A'
		}
		return r
	}, text)
}

var timestamp = regexp.MustCompile(
	`^(\d{4}-\d\d-\d\dT\d\d:\d\d:\d\d)(?:(\.\d{1,3})\d*)?(Z|[+-](\d\d:(\d\d)))$`)

func milliseconds(value any) any {
	if _, isNumber := value.(float64); isNumber {
		return value
	}
	text, _ := value.(string)
	parts := timestamp.FindStringSubmatch(text)
	if parts == nil {
		return nil
	}
	moment, err := time.Parse(time.RFC3339, parts[1]+parts[2]+parts[3])
	require(err == nil && text >= "1900" && parts[4] <= "14:00" && parts[5] < "60")
	return float64(moment.UnixMilli())
}

func ipv4(value any) any {
	text, _ := value.(string)
	require(!strings.Contains(text, ":"))
	address, err := netip.ParseAddr(text)
	if err != nil {
		return nil
	}
	return float64(binary.BigEndian.Uint32(address.AsSlice()))
}

var versionStyles = map[string]func(any) any{
	"flagd": func(value any) any {
		text := textOf(value)
		if text != "" && (text[0] == 'v' || text[0] == 'V') {
			text = text[1:]
		}
		return sortableVersion(text, strings.ContainsAny(text, "-+"))
	},
	"launchdarkly": func(value any) any {
		text, _ := value.(string)
		return sortableVersion(text, false)
	},
	"strict": func(value any) any {
		text, _ := value.(string)
		return sortableVersion(text, true)
	},
	"growthbook": paddedVersion,
}

func isDigits(text string) bool {
	return text != "" && strings.IndexFunc(text, func(r rune) bool { return r < '0' || r > '9' }) < 0
}

func hasLeadingZero(digits string) bool { return len(digits) > 1 && digits[0] == '0' }

var versionIdentifiers = regexp.MustCompile(`^[0-9A-Za-z-]+(\.[0-9A-Za-z-]+)*$`)

func sortableVersion(text string, needsThree bool) any {
	text, build, hasBuild := strings.Cut(text, "+")
	text, prerelease, hasPrerelease := strings.Cut(text, "-")
	if (hasBuild && !versionIdentifiers.MatchString(build)) ||
		(hasPrerelease && !versionIdentifiers.MatchString(prerelease)) {
		return nil
	}
	key, count := []byte("000000000000000"+"000000000000000"+"000000000000000"+"~"), 0
	for more := true; more; {
		var number string
		number, text, more = strings.Cut(text, ".")
		if count++; count > 3 || len(number) > 15 || !isDigits(number) || hasLeadingZero(number) {
			return nil
		}
		copy(key[15*count-len(number):], number)
	}
	if needsThree && count < 3 {
		return nil
	}
	if !hasPrerelease {
		return string(key)
	}
	sortable := string(key[:45])
	for _, identifier := range strings.Split(prerelease, ".") {
		switch {
		case !isDigits(identifier):
			sortable += " $" + identifier
		case hasLeadingZero(identifier):
			return nil
		default:
			sortable += fmt.Sprintf(" #%04d%s", len(identifier), identifier)
		}
	}
	return sortable
}

func paddedVersion(value any) any {
	text, _, _ := strings.Cut(strings.TrimPrefix(first(textOf(value), "0"), "v"), "+")
	parts := strings.Split(strings.ReplaceAll(text, "-", "."), ".")
	for i, part := range parts {
		if isDigits(part) && len(part) < 5 {
			parts[i] = "     "[len(part):] + part
		}
	}
	if len(parts) == 3 {
		parts = append(parts, "~")
	}
	return strings.Join(parts, "-")
}
