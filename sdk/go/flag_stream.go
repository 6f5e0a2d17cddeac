package confman

// This file keeps Flags up to date, from the subscription and the cache file.

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"net/url"
	"strings"
	"time"
)

// startFlags subscribes. The caller holds c.mu.
func startFlags(ctx context.Context, c *Client) *Flags {
	f := &Flags{client: c, unsaved: make(chan struct{}, 1), done: make(chan struct{}),
		status: FlagStatus{FlagsMissing, errors.New("no server has answered yet")}}
	s := &stream{client: c, kind: "flags", query: f.query, handle: f.onFlags, ended: f.onEnd,
		fallback: f.startFromCache, report: c.report, cacheFile: f.cache().path,
		subject: "the flags in " + c.environmentName(),
		saver:   saver{report: c.report},
		giveUp:  time.Now().Add(c.options.Timeout)}
	if deadline, ok := ctx.Deadline(); ok && deadline.Before(s.giveUp) {
		s.giveUp = giveUpFor(ctx)
	}
	f.stream = s
	if err := s.start(); err != nil {
		f.stream = nil
		f.fail(err)
		f.status.Cause = err
		return f
	}
	go f.maintain(s.ctx)
	return f
}

func (f *Flags) fail(err error) {
	text := err.Error()
	f.failure.Store(&text)
}

// query is called for each connection.
func (f *Flags) query() url.Values {
	f.pending = nil
	return f.client.inEnvironment(url.Values{"topic": {"flags"}})
}

func (f *Flags) onFlags(m *message) error {
	if f.pending == nil {
		f.pending = &message{Full: m.Full, Environment: m.Environment, Warning: m.Warning,
			Shared: map[string]any{}}
	}
	change := f.pending
	change.Flags = append(change.Flags, m.Flags...)
	for name, source := range m.Shared {
		change.Shared[name] = source
	}
	if m.More {
		return nil
	}
	f.pending = nil
	old := f.previous()
	set := &flagSet{Name: change.Environment, Shared: change.Shared}
	if !change.Full {
		set.Shared, set.flags = old.Shared, old.flags
	}
	set.add(change.Flags, old, &f.usage)
	f.unanswered = 0
	f.offline.Store(false)
	f.replace(set, nil)
	if change.Warning != "" {
		f.warnOnce(change.Warning, change.Warning)
	}
	return nil
}

// previous returns the set that the kept results belong to. The first call reads the cache file.
func (f *Flags) previous() *flagSet {
	if set := f.set.Load(); set != nil {
		return set
	}
	if f.stored == nil {
		if f.stored, f.unusable = f.read(); f.unusable != nil {
			f.stored = &flagSet{}
		}
	}
	return f.stored
}

// replace makes the server's state current, saves it, and then tells the listeners. It passes
// invalid to answered.
func (f *Flags) replace(set *flagSet, invalid error) {
	old := f.previous()
	names := set.flags.changesSince(&old.flags)
	isFirst := f.set.Swap(set) == nil
	f.stored = nil
	f.kept.drop(func(name string) bool {
		// A result from a server that sends no flags may be older than any compiled form.
		return set.flags.get(name) != old.flags.get(name) || (old.Remote && !set.Remote)
	})
	f.answered(invalid)
	if isFirst {
		names = set.names()
	} else if len(names) == 0 && set.Remote == old.Remote {
		f.save() // a new connection may have another key
		return
	}
	f.save()
	f.mu.Lock()
	listeners := f.listeners
	f.mu.Unlock()
	f.stream.settle(nil)
	for _, listener := range listeners {
		if err := attempt(func() error { listener(names); return nil }); err != nil {
			f.client.report(fmt.Errorf("a listener for flags failed: %w", err))
		}
	}
}

// onEnd returns true if the member is up, but will not send flags.
func (f *Flags) onEnd(e *endpoint, err error) bool {
	s, failure := f.stream, serverError(err)
	triedAll := s.failures > len(f.client.endpoints)
	if !errors.Is(err, ErrDenied) && failure.Status != http.StatusBadRequest {
		f.missed(err)
		if failure.Code != "" && failure.Status < 500 {
			f.unanswered = 0
		} else {
			f.unanswered++
		}
		f.offline.Store(f.unanswered >= len(f.client.endpoints) && (triedAll || f.offline.Load()))
		return false
	}
	f.unanswered = 0
	f.offline.Store(false)
	refusal := fmt.Errorf("%s refused access to %s: %w", e.name, s.subject, err)
	f.fail(refusal)
	s.reportOnce(err.Error(), refusal)
	var invalid error
	if !s.overLimit {
		invalid = refusal
	}
	switch set := f.set.Load(); {
	case failure.Status == http.StatusUnauthorized:
		f.missed(refusal)
	case set != nil && set.Remote:
		f.answered(invalid)
	case set == nil || triedAll: // Another member may still send the flags that are in use.
		name := strings.TrimPrefix(f.client.environmentName(), "environment ")
		s.digest = ""
		f.replace(&flagSet{Name: name, Remote: true}, invalid)
	}
	s.settle(nil)
	return true
}

// startFromCache never fails, so that the subscription keeps trying.
func (f *Flags) startFromCache(cause error) error {
	f.offline.Store(true)
	set, path := f.previous(), f.cache().path
	switch {
	case path == "":
	case f.unusable != nil:
		cause = fmt.Errorf("%w; cannot start from cache file %s: %v", cause, path, f.unusable)
	default:
		f.set.Store(set)
		f.setStatus(FlagsStale, cause)
		f.client.report(fmt.Errorf("%w; started from cache file %s", cause, path))
		return nil
	}
	f.fail(cause)
	f.setStatus(FlagsMissing, cause)
	f.client.report(fmt.Errorf("flags have their defaults until a server answers: %w", cause))
	return nil
}

type flagsContent struct {
	cacheHeader
	flagSet
	Flags   []flagSource `json:"flags"`
	Results []keptResult `json:"results"`
}

func (f *Flags) cache() cacheFile {
	if f.client.options.CacheFile == "" {
		return cacheFile{}
	}
	return f.client.cacheFile(f.client.options.CacheFile + ".flags").plain()
}

// read also restores the kept results.
func (f *Flags) read() (*flagSet, error) {
	var content flagsContent
	if err := f.cache().load(&content, &content.cacheHeader); err != nil {
		return nil, err
	}
	if content.Flags == nil {
		return nil, errDamaged
	}
	f.client.adoptProject(content.Project)
	set := content.flagSet
	set.add(content.Flags, &flagSet{}, &f.usage)
	for _, result := range content.Results {
		f.kept.put(result, func() bool { return true })
	}
	return &set, nil
}

func (f *Flags) save() {
	if set := f.set.Load(); set != nil && f.stream.cacheFile != "" {
		file := f.cache() // a delayed write must not name a key that came after its flags
		f.stream.saver.submit(set.flags.size, func() error { return f.write(file) })
	}
}

func (f *Flags) write(file cacheFile) error {
	set := f.set.Load()
	content := flagsContent{file.header(), *set, []flagSource{}, f.kept.all()}
	for _, name := range set.names() {
		content.Flags = append(content.Flags, set.flags.get(name).source)
	}
	return file.store(content)
}

// maintain saves new kept results and sends the counts, until ctx ends.
func (f *Flags) maintain(ctx context.Context) {
	defer close(f.done)
	ticker := time.NewTicker(f.client.usageInterval)
	defer ticker.Stop()
	for ctx.Err() == nil {
		select {
		case <-f.unsaved:
			sleep(ctx, f.client.saveDelay) // so that one write has many results
			f.save()
		case <-ticker.C:
			f.sendUsage()
		case <-ctx.Done():
		}
	}
}

// close follows the end of the stream.
func (f *Flags) close() {
	if f.stream == nil {
		return
	}
	f.closing.Do(func() {
		<-f.done
		if len(f.unsaved) > 0 {
			f.save()
		}
		f.stream.saver.flush()
		f.sendUsage()
		f.offline.Store(true)
	})
}
