package confman

import (
	"context"
	"net/url"
	"sync"
	"sync/atomic"
)

// flagUsage counts the evaluations that no server has seen.
type flagUsage struct {
	mu       sync.Mutex
	counters map[string]*atomic.Int64 // a compiled flag holds its own, and needs no lock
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

// sendUsage keeps the counts for the next time if the request fails. The subscription reports
// outages and refused credentials.
func (f *Flags) sendUsage() {
	c, counts := f.client, f.usage.take()
	if len(counts) == 0 {
		return
	}
	r := post(withQuery("/v1/flag-usage", c.inEnvironment(url.Values{})), "",
		map[string]any{"counts": counts})
	resp, err := c.failover(context.Background(), r, c.options.Timeout)
	if err == nil {
		err = decode(resp, nil)
	}
	if err != nil {
		for name, count := range counts {
			f.usage.add(name, count)
		}
	}
}
