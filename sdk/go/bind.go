package confman

import (
	"encoding"
	"encoding/json"
	"fmt"
	"math"
	"reflect"
	"strconv"
	"strings"
	"time"
)

// bind stores value in target. Its errors name the key, and never quote a value, which may be a
// secret.
func bind(target reflect.Value, value any, key string) error {
	if value == nil {
		kind := target.Kind()
		nullable := kind == reflect.Pointer || kind == reflect.Interface
		return expect(nullable, key, "a value, not null")
	}
	text, isScalar := scalarText(value)
	switch pointer := target.Addr().Interface().(type) {
	case *any:
		*pointer = plain(value)
		return nil
	case *time.Duration:
		duration, err := time.ParseDuration(text)
		*pointer = duration
		return expect(err == nil, key, "a duration with a unit, such as 30s")
	case encoding.TextUnmarshaler:
		valid := isScalar && pointer.UnmarshalText([]byte(text)) == nil
		return expect(valid, key, "a valid "+target.Type().String())
	}
	switch target.Kind() {
	case reflect.Pointer:
		target.Set(reflect.New(target.Type().Elem()))
		return bind(target.Elem(), value, key)
	case reflect.Slice:
		if isScalar && target.Type().Elem().Kind() == reflect.Uint8 {
			target.SetBytes([]byte(text))
			return nil
		}
		return bindSlice(target, structured(value), key)
	case reflect.Struct, reflect.Map:
		fields, ok := structured(value).(map[string]any)
		if !ok {
			return expect(false, key, "a folder or a JSON object")
		}
		if target.Kind() == reflect.Map {
			return bindMap(target, fields, key)
		}
		return bindStruct(target, fields, key)
	case reflect.String:
		target.SetString(text)
		return expect(isScalar, key, "a string")
	}
	return bindScalar(target, strings.TrimSpace(text), key)
}

func expect(ok bool, key, what string) error {
	if ok {
		return nil
	}
	return fmt.Errorf("config %s must be %s", key, what)
}

func childKey(key, name string) string {
	if key == "" {
		return name
	}
	return strings.TrimSuffix(key, "/") + "/" + name
}

func scalarText(value any) (string, bool) {
	switch value := value.(type) {
	case string, json.Number, bool:
		return fmt.Sprint(value), true
	case []byte:
		return string(value), true
	}
	return "", false
}

// structured parses a string that contains JSON.
func structured(value any) any {
	if text, ok := value.(string); ok {
		value, _ = parseJSON([]byte(text))
	}
	return value
}

// plain returns a deep copy of value in which numbers are int64 or float64. A number that fits
// neither stays a json.Number.
func plain(value any) any {
	switch value := value.(type) {
	case map[string]any:
		fields := make(map[string]any, len(value))
		for name, child := range value {
			fields[name] = plain(child)
		}
		return fields
	case []any:
		list := make([]any, len(value))
		for i, child := range value {
			list[i] = plain(child)
		}
		return list
	case []byte:
		return append([]byte{}, value...)
	case json.Number:
		if n, err := value.Int64(); err == nil {
			return n
		}
		if f, err := value.Float64(); err == nil && !isInteger(value.String()) {
			return f
		}
	}
	return value
}

func isInteger(text string) bool { return strings.Trim(text, "+-0123456789") == "" }

func bindScalar(target reflect.Value, text, key string) error {
	whole := text
	if digits, fraction, _ := strings.Cut(text, "."); strings.Trim(fraction, "0") == "" {
		whole = digits // 5.0 is an integer
	}
	switch {
	case target.Kind() == reflect.Bool:
		b, err := strconv.ParseBool(text)
		target.SetBool(b)
		return expect(err == nil, key, "true or false")
	case target.CanInt():
		n, err := strconv.ParseInt(whole, 10, target.Type().Bits())
		target.SetInt(n)
		return expect(err == nil, key, "an integer that fits "+target.Kind().String())
	case target.CanUint():
		n, err := strconv.ParseUint(whole, 10, target.Type().Bits())
		target.SetUint(n)
		return expect(err == nil, key, "an integer that fits "+target.Kind().String())
	case target.CanFloat():
		f, err := strconv.ParseFloat(text, target.Type().Bits())
		target.SetFloat(f)
		digits := strings.TrimLeft(strconv.FormatFloat(f, 'f', 0, 64), "-0")
		rounded := isInteger(text) && digits != strings.TrimLeft(text, "+-0")
		valid := err == nil && !rounded && !math.IsNaN(f) && !math.IsInf(f, 0)
		return expect(valid, key, "a number that fits "+target.Kind().String())
	}
	return fmt.Errorf("config %s cannot be stored in the type %s", key, target.Type())
}

func bindSlice(target reflect.Value, value any, key string) error {
	list, ok := value.([]any)
	if !ok {
		return expect(false, key, "a JSON array")
	}
	target.Set(reflect.MakeSlice(target.Type(), len(list), len(list)))
	for i, child := range list {
		if err := bind(target.Index(i), child, fmt.Sprintf("%s[%d]", key, i)); err != nil {
			return err
		}
	}
	return nil
}

func bindMap(target reflect.Value, fields map[string]any, key string) error {
	kind := target.Type()
	if kind.Key().Kind() != reflect.String {
		return fmt.Errorf("config %s cannot be stored in the type %s", key, kind)
	}
	target.Set(reflect.MakeMapWithSize(kind, len(fields)))
	for _, name := range sortedKeys(fields) {
		if fields[name] == nil && kind.Elem().Kind() != reflect.Interface {
			continue // as for a field, null means that it is not set
		}
		element := reflect.New(kind.Elem()).Elem()
		if err := bind(element, fields[name], childKey(key, name)); err != nil {
			return err
		}
		target.SetMapIndex(reflect.ValueOf(name).Convert(kind.Key()), element)
	}
	return nil
}

func bindStruct(target reflect.Value, fields map[string]any, key string) error {
	for i := 0; i < target.NumField(); i++ {
		var err error
		field := target.Type().Field(i)
		switch tag := field.Tag.Get("confman"); {
		case field.Anonymous && tag == "" && isSection(field.Type):
			err = bindStruct(target.Field(i), fields, key)
		case field.Anonymous && tag == "" && field.IsExported() &&
			field.Type.Kind() == reflect.Pointer && isSection(field.Type.Elem()):
			err = bind(target.Field(i), fields, key)
		case field.IsExported() && tag != "-":
			err = bindField(target.Field(i), field, fields, key)
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// isSection reports whether kind is a struct that is bound field by field.
func isSection(kind reflect.Type) bool {
	_, parsesText := reflect.New(kind).Interface().(encoding.TextUnmarshaler)
	return kind.Kind() == reflect.Struct && !parsesText
}

// listFields adds the types of the fields that bind would fill, by folded name. Fields that share a
// name get nil. It returns false unless kind is a section, or a pointer to one.
func listFields(kind reflect.Type, fields map[string]reflect.Type) bool {
	if kind != nil && kind.Kind() == reflect.Pointer {
		kind = kind.Elem()
	}
	if kind == nil || !isSection(kind) {
		return false
	}
	for i := 0; i < kind.NumField(); i++ {
		field := kind.Field(i)
		tag := field.Tag.Get("confman")
		isOpen := field.IsExported() || field.Type.Kind() == reflect.Struct
		if field.Anonymous && tag == "" && isOpen && listFields(field.Type, fields) {
			continue
		}
		name, _, _ := strings.Cut(tag, ",")
		name = fold(first(name, field.Name))
		if _, isShared := fields[name]; isShared {
			field.Type = nil
		}
		fields[name] = field.Type
	}
	return true
}

var separators = strings.NewReplacer("_", "", "-", "")

func bindField(target reflect.Value, field reflect.StructField, fields map[string]any,
	key string) error {
	name, option, _ := strings.Cut(field.Tag.Get("confman"), ",")
	if option != "" && option != "required" {
		return fmt.Errorf("field %s has the unknown tag option %q", field.Name, option)
	}
	if strings.Contains(name, "/") {
		return fmt.Errorf("the tag of field %s contains a /; use a nested struct", field.Name)
	}
	var matches []string
	for _, candidate := range sortedKeys(fields) {
		if name == "" && strings.EqualFold(separators.Replace(candidate),
			separators.Replace(field.Name)) {
			matches = append(matches, candidate)
		}
	}
	if len(matches) > 1 {
		return fmt.Errorf("configs %s and %s both match field %s; name one in its tag",
			childKey(key, matches[0]), childKey(key, matches[1]), field.Name)
	}
	name = first(append(matches, name, strings.ToLower(field.Name))...)
	value, key := fields[name], childKey(key, name)
	fallback, hasDefault := field.Tag.Lookup("default")
	switch {
	case value != nil:
		return bind(target, value, key)
	case option == "required":
		return fmt.Errorf("required config %s is missing", key)
	case hasDefault:
		return bind(target, fallback, key+" (its default)")
	case isSection(field.Type):
		return bindStruct(target, nil, key) // it may have defaults and required fields
	}
	return nil
}
