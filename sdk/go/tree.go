package confman

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"reflect"
	"sort"
	"strconv"
	"strings"
	"unicode"
)

// item is one resolved config, as the server sends it and the cache file stores it.
type item struct {
	Key        string          `json:"key"`
	Value      json.RawMessage `json:"value,omitempty"`
	Type       string          `json:"type,omitempty"`
	Version    int64           `json:"version,omitempty"`
	Revision   int64           `json:"revision,omitempty"`
	From       string          `json:"from,omitempty"`
	Secret     bool            `json:"secret,omitempty"`
	Deleted    bool            `json:"deleted,omitempty"`
	Unresolved *string         `json:"unresolved,omitempty"`
}

// parseJSON keeps numbers as json.Number, so that large integers are not rounded.
func parseJSON(data []byte) (value any, ok bool) {
	decoder := json.NewDecoder(bytes.NewReader(data))
	decoder.UseNumber()
	ok = json.Valid(data) && decoder.Decode(&value) == nil
	return value, ok
}

func (it item) decode() (any, error) {
	var data []byte
	if it.Unresolved != nil {
		return nil, fmt.Errorf("config %s cannot be resolved: %s", it.Key, *it.Unresolved)
	}
	if it.Type == "bytes" && json.Unmarshal(it.Value, &data) == nil {
		return data, nil
	}
	if value, ok := parseJSON(it.Value); ok && it.Type != "bytes" {
		return value, nil
	}
	return nil, fmt.Errorf("config %s has no valid value", it.Key)
}

// node is an immutable tree of configs, which branches at the slashes of their keys. A change
// copies only the path to its key.
type node struct {
	name     string
	item     *item // nil for a mere folder
	decoded  any
	err      error            // why item has no value
	children layered[[]*node] // by folded name, so that a field finds its configs without a scan
	size     int              // the configs here and below
	faults   int              // how many of them are unresolved, invalid, or a folder too
}

var noConfigs = &node{}

// fold gives the same text for names that differ only in case, "_" and "-".
func fold(name string) string {
	return strings.Map(func(r rune) rune {
		if r == '_' || r == '-' {
			return -1
		}
		return unicode.ToLower(unicode.ToUpper(r))
	}, name)
}

func (n *node) spellings(folded string) []*node {
	if found := n.children.get(folded); found != nil {
		return *found
	}
	return nil
}

// at returns an empty node if nothing is at or below the key.
func (n *node) at(key string) *node {
	name, rest, isDeeper := strings.Cut(key, "/")
	for _, child := range n.spellings(fold(name)) {
		if child.name == name && isDeeper {
			return child.at(rest)
		} else if child.name == name {
			return child
		}
	}
	return noConfigs
}

// with returns the root after the changes.
func (n *node) with(changes []item) *node {
	if len(changes) == 0 {
		return n
	}
	pointers := make([]*item, len(changes))
	for i := range changes {
		it := changes[i] // a pointer into changes would keep all of them alive
		pointers[i] = &it
	}
	return n.change("", pointers, 0)
}

// change applies changes whose keys continue below this node at the index start.
func (n *node) change(name string, changes []*item, start int) *node {
	next, below := *n, map[string][]*item{}
	next.name = name
	next.count(n, -1)
	for _, it := range changes {
		if start <= len(it.Key) {
			child, _, _ := strings.Cut(it.Key[start:], "/")
			below[child] = append(below[child], it)
		} else if it.Deleted {
			next.item, next.decoded, next.err = nil, nil, nil
		} else {
			next.item = it
			next.decoded, next.err = it.decode()
		}
	}
	children := map[string]*[]*node{}
	for name, changes := range below {
		old, folded := n.at(name), fold(name)
		child := old.change(name, changes, start+len(name)+1)
		next.size += child.size - old.size
		next.faults += child.faults - old.faults
		others, isTouched := children[folded]
		if !isTouched {
			others = n.children.get(folded)
		}
		children[folded] = replaceSpelling(others, child)
	}
	next.children = n.children.with(children)
	next.count(&next, 1)
	return &next
}

func replaceSpelling(others *[]*node, child *node) *[]*node {
	var all []*node
	if child.size > 0 {
		all = append(all, child)
	}
	for i := 0; others != nil && i < len(*others); i++ {
		if other := (*others)[i]; other.name != child.name {
			all = append(all, other)
		}
	}
	if all == nil {
		return nil
	}
	return &all
}

// count adds or subtracts the config of own itself.
func (n *node) count(own *node, sign int) {
	if own.item != nil {
		n.size += sign
	}
	if own.isFaulty() {
		n.faults += sign
	}
}

func (n *node) isFaulty() bool {
	_, isObject := n.decoded.(map[string]any)
	return n.err != nil || (n.item != nil && !isObject && n.children.size > 0)
}

func (n *node) walk(visit func(*node)) {
	visit(n)
	n.children.each(func(_ string, children *[]*node) {
		for _, child := range *children {
			child.walk(visit)
		}
	})
}

// items returns the configs, sorted by key.
func (n *node) items() []item {
	items := make([]item, 0, n.size)
	n.walk(func(n *node) {
		if n.item != nil {
			items = append(items, *n.item)
		}
	})
	sort.Slice(items, func(i, j int) bool { return items[i].Key < items[j].Key })
	return items
}

// fault returns the error of the first faulty config.
func (n *node) fault() error {
	var first *node
	n.walk(func(n *node) {
		if n.isFaulty() && (first == nil || n.item.Key < first.item.Key) {
			first = n
		}
	})
	if first.err != nil {
		return first.err
	}
	return fmt.Errorf("config %s is not a JSON object, so it cannot contain %s; "+
		"rename or delete one of them", first.item.Key, first.items()[1].Key)
}

// nest returns the configs below prefix as nested maps, which must not be modified. It leaves out
// the configs for which kind has no field.
func (n *node) nest(prefix string, kind reflect.Type) (any, error) {
	if n.faults > 0 {
		return nil, n.fault()
	}
	if prefix != "" {
		n = n.at(strings.TrimSuffix(prefix, "/"))
	}
	return n.value(map[string]any{}, kind), nil
}

// value merges longer keys into the JSON object of a shorter one, whose part for this node is
// inherited. A nil kind takes everything.
func (n *node) value(inherited any, kind reflect.Type) any {
	if n.item != nil {
		inherited = n.decoded
	}
	if n.children.size == 0 {
		return inherited
	}
	object, _ := inherited.(map[string]any)
	fields := make(map[string]any, len(object))
	for name, value := range object {
		fields[name] = value
	}
	add := func(children []*node, kind reflect.Type) {
		for _, child := range children {
			fields[child.name] = child.value(object[child.name], kind)
		}
	}
	if wanted := map[string]reflect.Type{}; listFields(kind, wanted) {
		for folded, kind := range wanted {
			add(n.spellings(folded), kind)
		}
	} else {
		n.children.each(func(_ string, children *[]*node) { add(*children, nil) })
	}
	return fields
}

// leaves appends the text of all strings and numbers within value.
func leaves(texts []string, value any) []string {
	switch value := value.(type) {
	case map[string]any:
		for _, child := range value {
			texts = leaves(texts, child)
		}
	case []any:
		for _, child := range value {
			texts = leaves(texts, child)
		}
	case string, json.Number, []byte:
		texts = append(texts, fmt.Sprintf("%s", value))
	}
	return texts
}

// redact removes secret values from an error of the application. It also removes their quoted
// forms, their words, and words that are part of them, because a parser may quote only a piece.
func redact(err error, states ...[]item) error {
	var secrets, hidden, pairs []string
	var keys strings.Builder
	for _, items := range states {
		for _, it := range items {
			keys.WriteString(it.Key + "\n")
			if it.Secret {
				value, _ := it.decode()
				secrets = leaves(secrets, value)
			}
		}
	}
	isSeparator := func(r rune) bool { return !unicode.IsLetter(r) && !unicode.IsDigit(r) }
	words := strings.FieldsFunc(err.Error(), isSeparator)
	for _, secret := range secrets {
		quoted := strconv.Quote(secret)
		hidden = append(hidden, secret, quoted[1:len(quoted)-1])
		words = append(words, strings.FieldsFunc(secret, isSeparator)...)
	}
	all := strings.ToLower(strings.Join(secrets, "\n"))
	for _, word := range words {
		if len(word) >= 4 && strings.Contains(err.Error(), word) &&
			strings.Contains(all, strings.ToLower(word)) && !strings.Contains(keys.String(), word) {
			hidden = append(hidden, word)
		}
	}
	sort.Slice(hidden, func(i, j int) bool { return len(hidden[i]) > len(hidden[j]) })
	for _, text := range hidden {
		if text != "" {
			pairs = append(pairs, text, "[secret]")
		}
	}
	if text := strings.NewReplacer(pairs...).Replace(err.Error()); text != err.Error() {
		return errors.New(text)
	}
	return err
}
