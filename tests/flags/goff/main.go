// Flags and users made by chance, and what GO Feature Flag's own library gives each of them:
// {"flags": {...}, "answers": [[flag, context, value], ...]}. For flag_vendors.py.
package main

import (
	"encoding/json"
	"fmt"
	"math/rand"
	"os"
	"path/filepath"

	ffclient "github.com/thomaspoignant/go-feature-flag"
	"github.com/thomaspoignant/go-feature-flag/ffcontext"
	"github.com/thomaspoignant/go-feature-flag/retriever/fileretriever"
)

var chance = rand.New(rand.NewSource(7))

func one(list ...any) any { return list[chance.Intn(len(list))] }

// Shares of 100 in all, of two to four variations.
func shares() map[string]any {
	names := []string{"a", "B", "c", "d-1"}[:2+chance.Intn(3)]
	out, left := map[string]any{}, 100000
	for i, name := range names {
		n := chance.Intn(left + 1)
		if i == len(names)-1 {
			n = left
		}
		out[name] = float64(n) / 1000
		left -= n
	}
	return out
}

func result() map[string]any {
	if chance.Intn(2) == 0 {
		return map[string]any{"percentage": shares()}
	}
	return map[string]any{"variation": one("a", "B", "c")}
}

func rule() map[string]any {
	out := result()
	out["query"] = one(
		`{"==": [{"var": "plan"}, "gold"]}`, `{">=": [{"var": "age"}, 30]}`,
		`{"in": [{"var": "plan"}, ["gold", "free"]]}`, `{"in": ["ann", {"var": "email"}]}`,
		`{"and": [{"<": [{"var": "age"}, 50]}, {"!": [{"==": [{"var": "plan"}, "free"]}]}]}`,
		`{"==": [{"var": "targetingKey"}, "user-7"]}`, `{"in": ["7", {"var": "key"}]}`,
		`{"==": [{"var": "level"}, 0]}`, `{"!=": [false, {"var": "level"}]}`, `{"var": "level"}`,
		`{"<=": [{"var": "level"}, 0]}`, `{">": ["2", {"var": "level"}]}`, `{"!": {"var": "level"}}`,
		`{"in": [{"var": "level"}, ["1", "2"]]}`, `{"==": [{"var": "anonymous"}, false]}`,
		`{"or": [{"!==": [{"var": "level"}, 1]}, {"==": [{"var": "plan"}, null]}]}`,
		`plan eq "gold"`, `age ge 30 and not (plan in ["free", "trial"])`, `email ew "@example.com"`,
		`plan pr or age lt 20`, `email co "bob"`, `email sw "ann" and age gt 10.5`, `plan ne "gold"`)
	if chance.Intn(8) == 0 {
		out["disable"] = true
	}
	return out
}

func definition() map[string]any {
	out := map[string]any{
		"variations":  map[string]any{"a": "A", "B": "b", "c": "C", "d-1": "D"},
		"defaultRule": result(),
	}
	rules := []any{}
	for n := chance.Intn(3); n > 0; n-- {
		rules = append(rules, rule())
	}
	out["targeting"] = rules
	if chance.Intn(5) == 0 {
		out["bucketingKey"] = "email"
	}
	if chance.Intn(12) == 0 {
		out["disable"] = true
	}
	return out
}

func person() map[string]any {
	out := map[string]any{"email": one("ann@example.com", "bob@example.org"), "age": chance.Intn(70)}
	if chance.Intn(4) > 0 {
		out["plan"] = one("gold", "free", "trial")
	}
	if chance.Intn(2) > 0 {
		out["level"] = one(0, 1, 3, "1", false)
	}
	return out
}

func check(err error) {
	if err != nil {
		panic(err)
	}
}

func open(flags map[string]any) *ffclient.GoFeatureFlag {
	folder, err := os.MkdirTemp("", "goff")
	check(err)
	defer os.RemoveAll(folder)
	text, _ := json.Marshal(flags)
	path := filepath.Join(folder, "flags.json")
	check(os.WriteFile(path, text, 0o600))
	client, err := ffclient.New(ffclient.Config{
		FileFormat: "json", Retriever: &fileretriever.Retriever{Path: path}})
	check(err)
	return client
}

func main() {
	flags, answers := map[string]any{}, []any{}
	for i := 0; i < 200; i++ {
		flags[fmt.Sprintf("flag-%d", i)] = definition()
	}
	client := open(flags)
	for i := 0; i < 200; i++ {
		for k := 0; k < 20; k++ {
			name, key := fmt.Sprintf("flag-%d", i), fmt.Sprintf("user-%d", chance.Intn(1000))
			builder := ffcontext.NewEvaluationContextBuilder(key)
			asked := person()
			for member, value := range asked {
				builder.AddCustom(member, value)
			}
			asked["targetingKey"] = key
			got, _ := client.RawVariation(name, builder.Build(), nil)
			answers = append(answers, []any{name, asked, got.Value})
		}
	}
	check(json.NewEncoder(os.Stdout).Encode(map[string]any{"flags": flags, "answers": answers}))
}
