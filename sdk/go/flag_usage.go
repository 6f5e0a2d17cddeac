package confman

import (
	"context"
	"fmt"
	"net/http"
	"net/url"
	"sync"
	"sync/atomic"
)

const maxNamesInReport = 10_000

// flagUsage counts the evaluations that no server has seen.
type flagUsage struct {
	mu       sync.Mutex
	counters map[string]*atomic.Int64 // a compiled flag holds its own, and needs no lock
	refused  bool                     // the last request was refused, and that was reported
}

func (u *flagUsage) counter(name string) *atomic.Int64 {
	u.mu.Lock()
	defer u.mu.Unlock()
	if u.counters == nil {
		u.counters = map[string]*atomic.Int64{}
	}
	if u.counters[name] == nil {
		u.counters[name] = &atomic.Int64{}
	}
	return u.counters[name]
}

func (u *flagUsage) add(name string, count int64) { u.counter(name).Add(count) }

// take returns the counts, and resets them.
func (u *flagUsage) take() map[string]int64 {
	u.mu.Lock()
	defer u.mu.Unlock()
	counts := map[string]int64{}
	for name, counter := range u.counters {
		if count := counter.Swap(0); count > 0 {
			counts[name] = count
		}
	}
	return counts
}

// sendUsage keeps the counts for the next time if the request fails. Calls never overlap.
func (f *Flags) sendUsage() {
	counts := f.usage.take()
	names := sortedKeys(counts)
	for len(names) > 0 {
		part := map[string]int64{}
		for ; len(names) > 0 && len(part) < maxNamesInReport; names = names[1:] {
			part[names[0]] = counts[names[0]]
		}
		f.sendCounts(part)
	}
}

func (f *Flags) sendCounts(counts map[string]int64) {
	c := f.client
	ctx, cancel := context.WithTimeout(context.Background(), c.options.Timeout)
	defer cancel()
	r := post(withQuery("/v1/flag-usage", c.inEnvironment(url.Values{})), "",
		map[string]any{"counts": counts})
	r.once = true
	resp, err := c.failover(ctx, r, c.options.Timeout)
	if err == nil {
		err = decode(resp, nil)
	}
	status := serverError(err).Status
	refused := status == http.StatusBadRequest || status == http.StatusForbidden
	if refused && !f.usage.refused {
		c.report(fmt.Errorf("cannot send the evaluation counts of flags: %w", err))
	}
	f.usage.refused = refused
	if err != nil && status != http.StatusNotFound { // older servers do not have the route
		for name, count := range counts {
			f.usage.add(name, count)
		}
	}
}
