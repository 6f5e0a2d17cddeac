package confman

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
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

// nest turns items into nested maps. The items are sorted by key, so a longer key is merged into
// the JSON object of a shorter one.
func nest(items []item, prefix string) (map[string]any, error) {
	root, scalars := map[string]any{}, map[string]bool{}
	for _, it := range items {
		value, err := it.decode()
		if err != nil {
			return nil, err
		}
		names := strings.Split(strings.TrimPrefix(it.Key, prefix), "/")
		folder, path := root, prefix
		for _, name := range names[:len(names)-1] {
			if scalars[path+name] {
				return nil, fmt.Errorf("config %s is not a JSON object, so it cannot contain %s; "+
					"rename or delete one of them", path+name, it.Key)
			}
			child, ok := folder[name].(map[string]any)
			if !ok {
				child = map[string]any{}
				folder[name] = child
			}
			folder, path = child, path+name+"/"
		}
		folder[names[len(names)-1]] = value
		_, isObject := value.(map[string]any)
		scalars[it.Key] = !isObject
	}
	return root, nil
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
