package confman

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"strings"
	"sync"
	"sync/atomic"
)

// FlagContext has the attributes that a flag's rules test. "targetingKey" identifies the user.
// Each value is evaluated as its JSON form would be.
type FlagContext = map[string]any

// Evaluation is the result of evaluating a flag.
type Evaluation struct {
	Flag string
	// Value is a bool, int64, float64, string, []any or map[string]any, or nil if the application's
	// default applies.
	Value    any
	Variant  string
	Reason   string // OpenFeature's, such as "TARGETING_MATCH", "DISABLED" or "ERROR"
	Metadata map[string]any
	// ErrorCode is OpenFeature's, such as "FLAG_NOT_FOUND", "TYPE_MISMATCH" or "PROVIDER_NOT_READY".
	// It is empty if there is no error.
	ErrorCode    string
	ErrorMessage string
	// Source is "local", "server", or "cache" for an earlier result of the server.
	Source string
}

// clone copies the maps and lists, because all evaluations with one result share them.
func (e *Evaluation) clone() Evaluation {
	copied := *e
	copied.Value = cloneJSON(e.Value)
	if e.Metadata != nil {
		copied.Metadata = cloneJSON(e.Metadata).(map[string]any)
	}
	return copied
}

func cloneJSON(value any) any {
	switch v := value.(type) {
	case []any:
		items := make([]any, len(v))
		for i := range v {
			items[i] = cloneJSON(v[i])
		}
		return items
	case map[string]any:
		fields := make(map[string]any, len(v))
		for name := range v {
			fields[name] = cloneJSON(v[name])
		}
		return fields
	}
	return value
}

// Flags evaluates the flags of the Client's environment in the process, and follows their changes.
// It asks a server only for what it cannot evaluate itself; the ctx of an evaluation limits that
// request. It is safe for concurrent use.
//
// A project's flag may be named without the project. Results and listeners get the full name.
type Flags struct {
	client  *Client
	stream  *stream
	set     atomic.Pointer[flagSet] // nil until a server or the cache file has given one
	failure atomic.Pointer[string]  // why set is nil; nil during the start
	hooks   atomic.Pointer[[]func(Evaluation, FlagContext)]
	offline atomic.Bool // the subscription has found no server
	stalled atomic.Bool // a request has waited in vain, and is repeated in the background
	usage   flagUsage
	kept    keptResults
	unsaved chan struct{} // signals that kept has changed
	closing sync.Once
	done    chan struct{} // closed when maintain has returned

	mu        sync.Mutex
	listeners []func(names []string)
	watchers  []func(FlagStatus)
	status    FlagStatus

	warnings warnings

	// Only the stream's goroutine uses these.
	unanswered int      // attempts in a row that have reached no member
	misses     int      // connections that have ended since the last flags
	pending    *message // the parts of a change that has more
	stored     *flagSet // from the cache file, until it is replaced or used
	unusable   error    // why the cache file cannot be used
}

const maxWarnings = 1000

// Flags returns the Client's flags. The first call subscribes. It waits for the flags until
// Options.Timeout or the deadline of ctx, and then uses the cache file. Without either, evaluations
// give the default with the error PROVIDER_NOT_READY until a server answers.
func (c *Client) Flags(ctx context.Context) *Flags {
	f := c.flags.Load()
	if f == nil {
		c.mu.Lock()
		if f = c.flags.Load(); f == nil {
			f = startFlags(ctx, c)
			c.flags.Store(f)
		}
		c.mu.Unlock()
	}
	// A known outcome needs no wait, and OnError may ask for the flags during their start.
	if f.set.Load() == nil && f.failure.Load() == nil {
		_ = f.stream.wait(ctx) // evaluations tell why the flags are missing
	}
	return f
}

// Enabled returns the value of a boolean flag, or fallback.
func (f *Flags) Enabled(ctx context.Context, name string, fallback bool, user FlagContext) bool {
	result := f.resolve(ctx, name, user)
	if on, isBool := result.Value.(bool); isBool {
		fallback = on
	} else if result.Value != nil {
		result = mismatch(result, fallback)
	}
	f.callHooks(result, user)
	return fallback
}

// FlagValue returns the value of a flag as a T, or fallback, and the details. T is any type that
// encoding/json can decode the value into; otherwise the error is TYPE_MISMATCH.
func FlagValue[T any](ctx context.Context, f *Flags, name string, fallback T, user FlagContext,
) (T, Evaluation) {
	result := f.resolve(ctx, name, user)
	if result.Value != nil {
		if value, ok := convert[T](result.Value); ok {
			fallback = value
		} else {
			result = mismatch(result, fallback)
		}
	}
	f.callHooks(result, user)
	return fallback, result.clone()
}

func convert[T any](value any) (converted T, ok bool) {
	switch target := any(&converted).(type) {
	case *bool, *string:
		converted, ok = value.(T)
	case *int64:
		*target, ok = value.(int64)
	case *float64:
		*target, ok = value.(float64)
	case *int:
		n, isInteger := value.(int64)
		*target, ok = int(n), isInteger && int64(int(n)) == n
	}
	if ok {
		return converted, true
	}
	decoded := new(T)
	data, _ := json.Marshal(value) // it was parsed from JSON
	err := json.Unmarshal(data, decoded)
	return *decoded, err == nil
}

// Evaluate returns the result of a flag, whatever its type.
func (f *Flags) Evaluate(ctx context.Context, name string, user FlagContext) Evaluation {
	result := f.resolve(ctx, name, user)
	f.callHooks(result, user)
	return result.clone()
}

// OnEvaluation adds a hook for analytics. Each evaluation calls it before it returns. A panic goes
// to Options.OnError once for each flag, and does not change the result.
func (f *Flags) OnEvaluation(hook func(Evaluation, FlagContext)) {
	f.mu.Lock()
	defer f.mu.Unlock()
	hooks := []func(Evaluation, FlagContext){}
	if earlier := f.hooks.Load(); earlier != nil {
		hooks = append(hooks, *earlier...)
	}
	hooks = append(hooks, hook)
	f.hooks.Store(&hooks)
}

// OnChange calls listener after each change, with the names of the flags that were added, changed
// or deleted. Calls never overlap.
func (f *Flags) OnChange(listener func(names []string)) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.listeners = append(f.listeners, listener)
}

func (f *Flags) callHooks(result *Evaluation, user FlagContext) {
	if hooks := f.hooks.Load(); hooks != nil {
		for _, hook := range *hooks {
			if err := attempt(func() error { hook(result.clone(), user); return nil }); err != nil {
				subject := "the hook for flag " + result.Flag
				f.warnOnce(subject, subject+" failed: "+err.Error())
			}
		}
	}
}

// find returns the full name of a flag, and its compiled form if there is one. A flag that has
// exactly this name comes before the project's.
func (f *Flags) find(set *flagSet, name string) (string, *compiledFlag) {
	project := f.client.Project()
	if flag := set.flags.get(name); flag != nil || project == "" {
		return name, flag
	}
	if strings.HasPrefix(name, project+".") || (set.Remote && strings.Contains(name, ".")) {
		return name, nil
	}
	if flag := set.flags.get(project + "." + name); flag != nil {
		return flag.source.Name, flag
	}
	return project + "." + name, nil
}

func (f *Flags) resolve(ctx context.Context, name string, user FlagContext) *Evaluation {
	set := f.set.Load()
	if set == nil {
		cause := "no server has answered yet"
		if failure := f.failure.Load(); failure != nil {
			cause = *failure
		}
		return failedEvaluation(name, "local", "PROVIDER_NOT_READY",
			"the flags are not loaded: "+cause)
	}
	name, flag := f.find(set, name)
	if flag != nil {
		if result := flag.evaluate(set, user); result != nil {
			return result
		}
	} else if !set.Remote {
		return failedEvaluation(name, "local", "FLAG_NOT_FOUND", f.warnOfMissing(set, name))
	}
	return f.evaluateRemotely(ctx, set, name, user)
}

// warnOfMissing returns the warning, and reports it the first time.
func (f *Flags) warnOfMissing(set *flagSet, name string) string {
	warning := "flag " + name + " does not exist in " + set.Name + ", or may not be read"
	f.warnOnce(warning, warning)
	return warning
}

func (f *Flags) warnOnce(topic, warning string) {
	if f.warnings.isFirst(topic) {
		f.client.report(errors.New(warning))
	}
}

// warnings keeps frequent calls from filling the log.
type warnings struct {
	topics sync.Map
	size   atomic.Int64
}

func (w *warnings) isFirst(topic string) bool {
	if _, isKnown := w.topics.Load(topic); isKnown || w.size.Load() >= maxWarnings {
		return false
	}
	_, isKnown := w.topics.LoadOrStore(topic, true)
	if !isKnown {
		w.size.Add(1)
	}
	return !isKnown
}

func failedEvaluation(name, source, code, message string) *Evaluation {
	return &Evaluation{Flag: name, Reason: "ERROR", ErrorCode: code, ErrorMessage: message,
		Source: source}
}

func mismatch[T any](result *Evaluation, fallback T) *Evaluation {
	return failedEvaluation(result.Flag, result.Source, "TYPE_MISMATCH", fmt.Sprintf(
		"the value of flag %s does not fit the type %T", result.Flag, fallback))
}
