package confman

import (
	"bytes"
	"encoding/json"
	"reflect"
	"sync/atomic"
)

// flagSource is a compiled flag, as the server sends it and the cache file stores it.
type flagSource struct {
	Name    string          `json:"name"`
	Results []flagResult    `json:"results"`
	Rule    json.RawMessage `json:"rule"`
	Deleted bool            `json:"deleted,omitempty"`
}

// flagResult is OFREP's response.
type flagResult struct {
	Value        json.RawMessage `json:"value,omitempty"`
	Variant      string          `json:"variant,omitempty"`
	Reason       string          `json:"reason,omitempty"`
	Metadata     map[string]any  `json:"metadata,omitempty"`
	ErrorCode    string          `json:"errorCode,omitempty"`
	ErrorDetails string          `json:"errorDetails,omitempty"`
}

func (r flagResult) evaluation(name, source string) *Evaluation {
	if r.ErrorCode != "" {
		return failedEvaluation(name, source, r.ErrorCode, r.ErrorDetails)
	}
	value, _ := parseJSON(r.Value)
	return &Evaluation{Flag: name, Value: plain(value), Variant: r.Variant, Reason: r.Reason,
		Metadata: r.Metadata, Source: source}
}

// sameJSON ignores the differences of spacing and escapes that the cache file introduces.
func sameJSON(a, b any) bool {
	x, _ := json.Marshal(a) // both were parsed from JSON
	y, _ := json.Marshal(b)
	return bytes.Equal(x, y)
}

// flagSet is an immutable state of all flags.
type flagSet struct {
	Name   string         `json:"name"`   // of the environment
	Remote bool           `json:"remote"` // the server sends no flags, and must be asked for each
	Shared map[string]any `json:"shared"`
	flags  layered[compiledFlag]
}

type compiledFlag struct {
	source  flagSource
	results []*Evaluation
	rule    rule
	count   *atomic.Int64
}

// add compiles sources into a set that is not in use yet. It reuses what is unchanged in old.
func (s *flagSet) add(sources []flagSource, old *flagSet, usage *flagUsage) {
	c := &compiler{s.Shared, map[string]rule{}}
	sameShared := (len(s.Shared) == 0 && len(old.Shared) == 0) ||
		reflect.DeepEqual(s.Shared, old.Shared)
	changes := make(map[string]*compiledFlag, len(sources))
	for _, source := range sources {
		if source.Deleted {
			changes[source.Name] = nil
			continue
		}
		flag := old.flags.get(source.Name)
		if flag == nil || !sameJSON(flag.source, source) ||
			(!sameShared && bytes.Contains(source.Rule, []byte(`"shared"`))) {
			flag = &compiledFlag{source: source, rule: giveUp, count: usage.counter(source.Name)}
			var parsed any
			if json.Unmarshal(source.Rule, &parsed) == nil {
				flag.rule = c.compile(parsed)
			}
			for _, result := range source.Results {
				flag.results = append(flag.results, result.evaluation(source.Name, "local"))
			}
		}
		changes[source.Name] = flag
	}
	s.flags = s.flags.with(changes)
}

// names returns the sorted names of all flags.
func (s *flagSet) names() []string { return s.flags.changesSince(&noFlags.flags) }

// evaluate returns nil if only the server can find the result.
func (f *compiledFlag) evaluate(set *flagSet, user FlagContext) (result *Evaluation) {
	defer func() {
		if result == nil {
			if cause := recover(); cause != (givingUp{}) {
				panic(cause)
			}
		}
	}()
	return f.choose(scope{user, user, set, 0})
}

func (f *compiledFlag) choose(s scope) *Evaluation {
	index, isNumber := f.rule(s).(float64)
	require(isNumber && index >= 0 && index < float64(len(f.results)))
	f.count.Add(1)
	return f.results[int(index)]
}
