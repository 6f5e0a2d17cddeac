package confman

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"net/url"
	"os"
	"reflect"
	"strconv"
	"strings"
	"sync/atomic"
	"time"
	"unicode"
)

// Spec describes which configs to load into a T, and how to check and apply them.
//
// Keys below the prefix are nested at "/", so app/db/host is the field Host of the field DB.
// Field names match regardless of case, "_" and "-". These struct tags are understood:
//
//	Timeout int           `confman:"timeout,required"`
//	Retry   time.Duration `default:"250ms"`
//	Scratch string        `confman:"-"`
//
// A field may be a string, boolean, number, time.Duration, encoding.TextUnmarshaler, []byte or
// any, or a struct, pointer, slice or string-keyed map of these. Text is converted to the field's
// type. Configs without a field are ignored.
type Spec[T any] struct {
	// Prefix is by default that of the project, or empty if there is no project.
	Prefix string

	// CacheFile keeps the last accepted configs for a start while no server is available; secrets
	// need Options.CacheKeyFile. The default is Options.CacheFile. Each Config needs its own file.
	CacheFile string

	// Validate checks a snapshot before it becomes visible. An error or a panic refuses it.
	Validate func(*T) error

	// OnChange is called with the first snapshot before Load returns, and after each swap. An
	// error or a panic restores the previous snapshot. Calls never overlap. See also
	// ErrRestartNeeded.
	OnChange func(*T) error

	// OnError receives refused changes and connection errors. The default is Options.OnError.
	OnError func(error)
}

// Config holds the current snapshot of the configs below a prefix.
type Config[T any] struct {
	snapshot atomic.Pointer[T]
	stream   *stream
}

// Get returns the current snapshot, which must not be modified. All of its values belong to one
// revision. Get does not block or allocate. With Options.StrictReads, use Read instead.
func (c *Config[T]) Get() *T { return c.snapshot.Load() }

// Read is like Get. With Options.StrictReads, it fails with ErrUnavailable while the subscription
// has been without a server for longer than Options.Timeout.
func (c *Config[T]) Read() (*T, error) {
	client, lostAt := c.stream.client, c.stream.lostAt.Load()
	if client.options.StrictReads && lostAt != nil {
		if lost := client.now().Sub(*lostAt); lost > client.options.Timeout {
			return nil, fmt.Errorf("%w: %s has had no server for %v, and reads are strict",
				ErrUnavailable, c.stream.subject, lost.Round(time.Millisecond))
		}
	}
	return c.Get(), nil
}

// Close ends the subscription; Get keeps returning the last snapshot. Close waits for a running
// callback, so do not call it from one.
func (c *Config[T]) Close() { c.stream.close() }

// Load subscribes to configs, and blocks until it has a valid snapshot from a server or from the
// cache file. Refused changes are reported to the server, which rolls a rollout back.
//
// ctx limits only the start. If it has a deadline, the last fifth of the time is reserved for the
// cache file. The subscription lasts until the Config or the Client is closed.
func Load[T any](ctx context.Context, client *Client, spec Spec[T]) (*Config[T], error) {
	config := &Config[T]{}
	if err := config.load(ctx, client, spec); err != nil {
		return nil, err
	}
	return config, nil
}

func (c *Config[T]) load(ctx context.Context, client *Client, spec Spec[T]) error {
	if spec.Prefix != "" && !strings.HasSuffix(spec.Prefix, "/") {
		spec.Prefix += "/"
	}
	if spec.OnError == nil {
		spec.OnError = client.report
	}
	spec.CacheFile = first(spec.CacheFile, client.options.CacheFile)
	if spec.CacheFile == "" && client.cacheKey != nil {
		return errors.New("CONFMAN_CACHE_KEY_FILE needs CONFMAN_CACHE_FILE")
	}
	l := &loader[T]{Config: c, spec: spec, server: noConfigs, running: noConfigs}
	subject := "the configs"
	if spec.Prefix != "" {
		subject = fmt.Sprintf("prefix %q", spec.Prefix)
	}
	c.stream = &stream{client: client, kind: "view", cacheFile: spec.CacheFile, query: l.query,
		handle: l.onView, fallback: l.startFromCache, report: spec.OnError,
		saver:   saver{report: spec.OnError},
		subject: subject + " in " + client.environmentName(), giveUp: giveUpFor(ctx)}
	client.mu.Lock()
	err := c.stream.start()
	client.mu.Unlock()
	if err != nil {
		return err
	}
	if err = c.stream.wait(ctx); err != nil {
		c.stream.close()
	}
	return err
}

// loader is the state of a Config that only the stream's goroutine uses.
type loader[T any] struct {
	*Config[T]
	spec     Spec[T]
	label    string         // the environment's, for server
	server   *node          // the server's last state, which may have been refused
	running  *node          // the source of the snapshot
	revision int64          // of running
	ack      map[string]any // the response to server; nil if none is to be sent
	isUrgent bool           // the cache files may have a secret that is no longer current
}

func (l *loader[T]) prefix() string {
	return first(l.spec.Prefix, prefixOf(l.stream.client.Project()))
}

func (l *loader[T]) cache() cacheFile {
	client := l.stream.client
	file := client.cacheFile(l.spec.CacheFile)
	file.prefix, file.prefixIsUnknown = l.prefix(), l.spec.Prefix == "" && client.project.Load() == nil
	return file
}

// query leaves the project of a key to the server.
func (l *loader[T]) query() url.Values {
	prefix := first(l.spec.Prefix, prefixOf(l.stream.client.options.Project))
	return l.stream.client.inEnvironment(url.Values{"prefix": {prefix}, "resolve": {"true"},
		"runs": {strconv.FormatInt(l.revision, 10)}})
}

func (l *loader[T]) onView(m *message) error {
	if m.Warning != "" && !l.stream.renewed {
		l.spec.OnError(errors.New(m.Warning))
	}
	offered := l.server
	if m.Full {
		l.server, l.isUrgent = noConfigs, true
	}
	for _, it := range m.Configs {
		old := l.server.at(it.Key).item
		l.isUrgent = l.isUrgent || it.Secret || (old != nil && old.Secret)
	}
	l.server = l.server.with(m.Configs)
	label := l.stream.client.environmentLabel() // a key can be replaced, or come from a callback
	if l.stream.renewed && label == l.label &&
		(l.server == offered || reflect.DeepEqual(l.server.items(), offered.items())) {
		return l.repeatAck(m.Revision)
	}
	l.label = label
	ack := map[string]any{"type": "ack", "revision": m.Revision}
	l.ack = ack
	refusal := l.apply(l.server, m.Revision)
	if errors.Is(refusal, ErrRestartNeeded) && l.Get() != nil {
		refusal = fmt.Errorf("%w to apply %s", ErrRestartNeeded,
			changedKeys(l.running.items(), l.server.items()))
		ack["restart"] = ackText(refusal)
	} else if refusal != nil {
		ack["error"] = ackText(refusal)
		refusal = fmt.Errorf("revision %d was refused: %w", m.Revision, refusal)
	}
	l.updateCache(refusal == nil)
	err := l.acknowledge()
	if refusal != nil && l.stream.started() {
		l.spec.OnError(refusal)
	} else if refusal != nil {
		l.stream.settle(l.startFromCache(refusal))
	}
	l.stream.settle(nil)
	return err
}

func (l *loader[T]) updateCache(isAccepted bool) {
	if l.spec.CacheFile == "" {
		return
	}
	file, configs, revision, saver := l.cache(), l.running, l.revision, &l.stream.saver
	if !isAccepted {
		saver.flush() // a later write would bring a withdrawn secret back
		if err := file.dropWithdrawnSecrets(l.server); err != nil {
			l.spec.OnError(err)
		}
		return
	}
	saver.submit(configs.size, func() error { return file.write(configs.items(), revision) })
	if l.isUrgent {
		l.isUrgent = false
		saver.flush()
	}
}

func (l *loader[T]) acknowledge() error {
	if _, err := l.stream.post(l.stream.ctx, l.ack); err != nil {
		return fmt.Errorf("cannot acknowledge revision %d: %v", l.ack["revision"], err)
	}
	return nil
}

// repeatAck answers configs that the application has already accepted or refused.
func (l *loader[T]) repeatAck(revision int64) error {
	if l.ack["revision"] = revision; l.ack["error"] == nil && l.ack["restart"] == nil {
		l.revision = revision
	}
	return l.acknowledge()
}

// changedKeys lists the configs that were added, changed or deleted.
func changedKeys(before, after []item) string {
	changed := map[string]item{}
	for _, it := range before {
		changed[it.Key] = it
	}
	for _, it := range after {
		if old, ok := changed[it.Key]; ok && bytes.Equal(old.Value, it.Value) {
			delete(changed, it.Key)
		} else {
			changed[it.Key] = it
		}
	}
	return strings.Join(sortedKeys(changed), ", ")
}

// ackText shortens an error so that the acknowledgement fits the server's limit of 4,096 bytes.
func ackText(err error) string {
	return fmt.Sprintf("%.500s", strings.Map(func(r rune) rune {
		if unicode.IsControl(r) {
			return ' '
		}
		return r
	}, err.Error()))
}

// apply makes configs the running state, or changes nothing and returns the reason.
func (l *loader[T]) apply(configs *node, revision int64) error {
	l.stream.states.Store(&[]*node{configs, l.running})
	next, previous := new(T), l.Get()
	tree, err := configs.nest(l.prefix(), reflect.TypeOf(next).Elem())
	if err != nil {
		return err
	}
	if err := bind(reflect.ValueOf(next).Elem(), tree, l.prefix()); err != nil {
		return err
	}
	before := l.stream.client.states() // another Config may replace a secret during a callback
	hide := func(err error) error {
		if errors.Is(err, ErrRestartNeeded) {
			return ErrRestartNeeded
		}
		var seen [][]item
		for _, state := range append(before, l.stream.client.states()...) {
			seen = append(seen, state.items())
		}
		return redact(err, seen...)
	}
	if err := protect(l.spec.Validate, next); err != nil {
		return fmt.Errorf("validation failed: %w", hide(err))
	}
	if !reflect.DeepEqual(previous, next) {
		l.snapshot.Store(next)
		if err := protect(l.spec.OnChange, next); err != nil {
			l.snapshot.Store(previous)
			return fmt.Errorf("OnChange failed: %w", hide(err))
		}
	}
	l.running, l.revision = configs, revision
	return nil
}

// protect calls an optional callback, and turns a panic into an error.
func protect[T any](callback func(*T) error, snapshot *T) error {
	if callback == nil {
		return nil
	}
	return attempt(func() error { return callback(snapshot) })
}

// attempt calls the application's code, and turns a panic into an error.
func attempt(call func() error) (err error) {
	defer func() {
		if cause := recover(); cause != nil {
			err = fmt.Errorf("panic: %v", cause)
		}
	}()
	return call()
}

// readCache prefers the encrypted file. The note says what is missing, and why.
func (l *loader[T]) readCache() (content cacheContent, note string, err error) {
	file, advice := l.cache(), "; set CONFMAN_CACHE_KEY_FILE to cache them"
	if file.key != nil {
		advice = ""
		if content, _, err = file.secrets().read(); err == nil && !l.stream.foundSealed {
			return content, "", nil
		} else if err == nil { // sealing a server also locks the secrets that its clients have cached
			err = errors.New("the server is sealed")
		}
		if !errors.Is(err, os.ErrNotExist) {
			note = fmt.Sprintf(" (%s is not used: %v)", file.secrets().path, err)
		}
	}
	content, secrets, err := file.plain().read()
	if len(secrets) > 0 {
		content.Revision = 0 // without its secrets, the application does not run that revision
		note += " (it lacks the secrets " + strings.Join(secrets, ", ") + advice + ")"
	}
	return content, note, err
}

func (l *loader[T]) startFromCache(cause error) error {
	path := l.spec.CacheFile
	if path == "" {
		return cause
	}
	if l.stream.client.options.StrictReads {
		return fmt.Errorf("%w; strict reads do not start from the cache file", cause)
	}
	content, note, err := l.readCache()
	if err == nil {
		l.stream.client.adoptProject(content.Project)
		err = l.apply(noConfigs.with(content.Configs), content.Revision)
	}
	if err != nil {
		return fmt.Errorf("%w; cannot start from cache file %s%s: %v", cause, path, note, err)
	}
	l.spec.OnError(fmt.Errorf("%w; started from cache file %s%s", cause, path, note))
	return nil
}
