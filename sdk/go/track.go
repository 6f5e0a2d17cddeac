package confman

// This file counts outcomes for the rollouts that watch them. track_report.go sends the counts.

import (
	"fmt"
	"math"
	"sync"
	"sync/atomic"
)

const maxEarlyOutcomes, outcomeBuckets = 1000, 64

var noFlags = &flagSet{}

type tallyKey struct{ watch, metric, group string }

type tracker struct {
	client   *Client
	record   func(string, FlagContext, float64) // of confmantest, which replaces the reports
	list     atomic.Pointer[watchList]          // nil until the first response
	warnings warnings
	buckets  [outcomeBuckets]struct {
		sync.Mutex
		cells map[tallyKey][3]float64 // count, sum and squares since the last report
	}

	mu    sync.Mutex
	early []func()      // they count the outcomes that came before the first response
	done  chan struct{} // nil until the reporter runs
}

// Track counts an outcome, such as 1 for a failed checkout and 0 for a good one, for the rollouts
// that watch the metric. With a nil user, only rollouts of configs count it. Track never waits for
// a server, and sends only sums. Each error but ErrClosed also goes to Options.OnError once.
func (c *Client) Track(metric string, user FlagContext, value float64) error {
	t := &c.tracker
	select {
	case <-c.closing:
		return ErrClosed
	default:
	}
	switch {
	case !(math.Abs(value) <= 1e15):
		return t.warn("the metric %s needs a finite value of at most 1e15 in size", metric)
	case t.record != nil:
		t.record(metric, user, value)
		return nil
	case t.list.Load() == nil && t.keep(metric, user, value):
		return nil
	}
	return t.count(metric, user, value)
}

// Track is Client.Track for the user of an evaluation.
func (f *Flags) Track(metric string, user FlagContext, value float64) error {
	if user == nil {
		user = FlagContext{}
	}
	return f.client.Track(metric, user, value)
}

// Track is Client.Track without a user.
func (c *Config[T]) Track(metric string, value float64) error {
	return c.stream.client.Track(metric, nil, value)
}

// keep starts the reporter. It returns false if the first response has arrived meanwhile.
func (t *tracker) keep(metric string, user FlagContext, value float64) bool {
	full := false
	defer func() { // after the unlock, because OnError may track
		if full {
			_ = t.warn("over 1,000 outcomes came before the first response; the rest are lost")
		}
	}()
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.done == nil {
		t.done = make(chan struct{})
		go t.run()
	}
	full = t.list.Load() == nil && len(t.early) == maxEarlyOutcomes
	if t.list.Load() == nil && !full {
		var copied FlagContext // the application may change its context
		if user != nil {
			copied = FlagContext{}
		}
		for name, field := range user {
			copied[name] = math.NaN() // stays if the field has no JSON form, so that rules give up
			_ = attempt(func() error { copied[name] = throughJSON(field); return nil })
		}
		t.early = append(t.early, func() { _ = t.count(metric, copied, value) })
	}
	return t.list.Load() == nil
}

func (t *tracker) count(metric string, user FlagContext, value float64) (err error) {
	list := t.list.Load()
	if kind := list.kinds[metric]; kind == "" && list.kinds != nil {
		return t.warn("the metric %s does not exist in the client's project; create it", metric)
	} else if kind == "rate" && value != 0 && value != 1 {
		return t.warn("the metric %s is a rate, so its value must be 0 or 1", metric)
	}
	for _, watch := range list.Watches {
		for _, watched := range watch.Metrics {
			if watched.Name != metric || (watch.Flag != nil && user == nil) {
				continue
			}
			group, bucket, problem := place(watch.compiled, user)
			if problem != "" {
				err = t.warn("the metric %s was not counted for a flag: %s", metric, problem)
			} else if group != "none" {
				t.add(tallyKey{watch.Watch, metric, group}, bucket, value, watched.Limit)
			}
		}
	}
	return err
}

// place reads the targetingKey as the flag's split does. A watch without a flag has one bucket.
func place(flag *compiledFlag, user FlagContext) (group string, bucket uint64, problem string) {
	if flag == nil {
		return "", 0, ""
	}
	defer func() {
		if recover() != nil {
			problem = "only a server can evaluate the context"
		}
	}()
	key := textOf(jsonForm(user["targetingKey"]))
	if key == "" {
		return "", 0, "the context has no targetingKey"
	}
	group = flag.choose(scope{user, user, noFlags, 0}).Variant
	return first(group, "none"), murmur3(key, 0) % outcomeBuckets, ""
}

func (t *tracker) add(key tallyKey, bucket uint64, value float64, limit *float64) {
	if limit != nil && value > *limit {
		value = 1
	} else if limit != nil {
		value = 0
	}
	b := &t.buckets[bucket]
	b.Lock()
	defer b.Unlock()
	if b.cells == nil {
		b.cells = map[tallyKey][3]float64{}
	}
	cell := b.cells[key]
	b.cells[key] = [3]float64{cell[0] + 1, cell[1] + value, cell[2] + value*value}
}

func (t *tracker) warn(format string, args ...any) error {
	err := fmt.Errorf(format, args...)
	if t.warnings.isFirst(err.Error()) {
		_ = attempt(func() error { t.client.report(err); return nil })
	}
	return err
}
