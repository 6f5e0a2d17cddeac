package confman

import (
	"encoding/json"
	"math"
	"strings"
	"testing"
	"time"
)

const givesUp = "gives up"

// run returns the JSON of a rule's value.
func run(t *testing.T, source string, user FlagContext) (text string) {
	var parsed any
	equal(t, json.Unmarshal([]byte(source), &parsed), nil)
	defer func() {
		if cause := recover(); cause != nil {
			equal(t, cause, givingUp{})
			text = givesUp
		}
	}()
	c := &compiler{map[string]any{"loop": []any{"shared", "loop"}}, map[string]rule{}}
	data, _ := json.Marshal(c.compile(parsed)(scope{user, user, &flagSet{}, 0}))
	return string(data)
}

func TestRules(t *testing.T) {
	for source, want := range map[string]string{
		`["later", 1]`:                    givesUp,
		`["if", false, ["later"], 2]`:     "2",
		`["not", 1, 2]`:                   givesUp,
		`["var"]`:                         givesUp,
		`[]`:                              givesUp,
		`["shared", "loop"]`:              givesUp,
		`["variant", "none"]`:             givesUp,
		`["cat", 1.5]`:                    givesUp,
		`["cat", ["*", -1, 0]]`:           givesUp,
		`["cat", ["%", -4, 2], true]`:     `"0true"`,
		`["/", 1, 0]`:                     givesUp,
		`["<", "é", "ü"]`:                 givesUp,
		`["==", " 1e1", 10]`:              "true",
		`["==", "0x10", 16]`:              "false",
		`["==", "1_0", 10]`:               "false",
		`["<=", null, ""]`:                "false",
		`["one_of", ["value", []], [1]]`:  "false",
		`["in", 12, "a123"]`:              "true",
		`["all", ["value", []], true]`:    "false",
		`["matches", "a\n", "a$"]`:        givesUp,
		`["ipv4", "1.2.3.04"]`:            "null",
		`["ipv4", "0.0.1.2"]`:             "258",
		`["version", "strict", "1.2"]`:    "null",
		`["version", "growthbook", "v1"]`: `"    1"`,

		`["time", "1970-01-01T01:00:00.0129+01:00"]`:    "12",
		`["time", "2023-02-29T00:00:00Z"]`:              givesUp,
		`["time", "2023-02-28T00:00:00+14:01"]`:         givesUp,
		`["split", "later", "", "a", "", 0, [], [1]]`:   givesUp,
		`["split", "crc32", "", "", "", 0, [0], [1,2]]`: "2",
	} {
		equal(t, []string{source, run(t, source, nil)}, []string{source, want})
	}
}

func TestContextValuesHaveTheirJSONForm(t *testing.T) {
	type plan string
	type account struct {
		Seats uint8 `json:"seats"`
	}
	text, cycle := "a", []any{nil}
	cycle[0] = cycle
	for _, value := range []any{int8(-3), uint64(1 << 63), 7, int64(1<<53 + 1), float32(0.1),
		json.Number("1e2"), plan("pro"), &text, (*string)(nil), []string{"a"}, []string(nil),
		[]any{1, []any{uint(2)}}, []int{1}, [1]bool{true}, []byte("hi"), "\xff", time.Second,
		time.Unix(1, 5e6).UTC(), map[string]int{"a": 1}, map[string]any(nil), account{3}} {
		equal(t, jsonForm(value), throughJSON(value))
	}
	for _, value := range []any{account{3}, &account{3}, map[string]int16{"seats": 3},
		map[string]any{"seats": uint32(3)}} {
		equal(t, run(t, `["===", ["var", ["a", "seats"]], 3]`, FlagContext{"a": value}), "true")
	}
	for _, value := range []any{math.NaN(), make(chan int), cycle, make([]int, 201),
		strings.Repeat("a", 1001)} {
		equal(t, run(t, `["var", ["a"]]`, FlagContext{"a": value}), givesUp)
	}
}
