package confman

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"net/url"
	"reflect"
	"time"
)

var (
	// ErrNotFound matches the error of Client.Get and Client.Delete for a key without a config.
	ErrNotFound = errors.New("there is no such config")
	// ErrConflict matches the error of a write that changed nothing, because a config does not have
	// the expected version, or a config that a transaction deletes does not exist.
	ErrConflict = errors.New("a config does not have the expected version")
	// ErrOutcomeUnknown matches the error of a write that may have been applied. Read before you
	// repeat it, unless it has a Condition.
	ErrOutcomeUnknown = errors.New("the write may or may not have been applied")
)

// Entry is one config, with its references resolved.
type Entry struct {
	// Value is nil, or a bool, int64, float64, string, []byte, []any or map[string]any.
	Value any
	// Version is for IfVersion. It is 0 if the environment only inherits the value.
	Version int64

	key     string
	decoded any
}

// Decode converts the value to the type that target points to, as Load does for a field.
func (e Entry) Decode(target any) error {
	pointer := reflect.ValueOf(target)
	if pointer.Kind() != reflect.Pointer || pointer.IsNil() {
		return fmt.Errorf("the target of Decode must be a pointer, not %T", target)
	}
	return bind(pointer.Elem(), e.decoded, e.key)
}

// Get reads one config from a server. It sees this Client's earlier writes, and with
// Options.StrictReads those of all clients.
func (c *Client) Get(ctx context.Context, key string) (Entry, error) {
	if c.isClosed() {
		return Entry{}, ErrClosed
	}
	query := c.inEnvironment(url.Values{"resolve": {"true"}})
	if c.options.StrictReads || c.hasWritten.Load() {
		query.Set("consistency", "linearizable")
	}
	var it item
	err := c.call(ctx, c.options.Timeout, request{method: http.MethodGet, identity: c.identity(1),
		path: withQuery("/v1/config/"+url.PathEscape(key), query)}, &it)
	if err != nil {
		return Entry{}, fmt.Errorf("cannot read config %s: %w", key, markOutage(ctx, err))
	}
	if it.From != "" {
		it.Version = 0
	}
	value, err := it.decode()
	return Entry{plain(value), it.Version, key, value}, err
}

// Condition makes a write fail with ErrConflict unless it holds.
type Condition struct{ version int64 }

// IfVersion requires the version that Client.Get has returned. With 0, the environment must have no
// value of its own.
func IfVersion(version int64) Condition { return Condition{version} }

// Change is one part of a transaction. Put and Delete make one.
type Change struct {
	fields     map[string]any
	conditions []Condition
}

// Put sets a config to the JSON form of value. A []byte is stored as bytes, and a time.Duration as
// text with its unit.
func Put(key string, value any, condition ...Condition) Change {
	fields := map[string]any{"key": key, "value": value}
	switch value := value.(type) {
	case []byte:
		fields["type"], fields["value"] = "bytes", append([]byte{}, value...)
	case time.Duration:
		fields["value"] = value.String()
	}
	return Change{fields, condition}
}

// Delete deletes a config.
func Delete(key string, condition ...Condition) Change {
	return Change{map[string]any{"key": key, "op": "delete"}, condition}
}

func (c Change) encode() (json.RawMessage, error) {
	fields := map[string]any{}
	for name, value := range c.fields {
		fields[name] = value
	}
	if len(c.conditions) > 1 {
		return nil, fmt.Errorf("config %s has several conditions; give only one", fields["key"])
	}
	for _, condition := range c.conditions {
		fields["if_version"] = condition.version
	}
	data, err := json.Marshal(fields)
	if err != nil {
		return nil, fmt.Errorf("the value of config %s has no JSON form: %w", fields["key"], err)
	}
	return data, nil
}

// Put is Transact with one Put.
func (c *Client) Put(ctx context.Context, key string, value any, condition ...Condition) error {
	return c.Transact(ctx, "", Put(key, value, condition...))
}

// Delete is Transact with one Delete. Without a condition, it fails with ErrNotFound if the
// environment has no config of its own at this key.
func (c *Client) Delete(ctx context.Context, key string, condition ...Condition) error {
	err := c.Transact(ctx, "", Delete(key, condition...))
	if len(condition) == 0 && errors.Is(err, ErrConflict) {
		return fmt.Errorf("cannot delete config %s: %w", key, ErrNotFound)
	}
	return err
}

// Transact applies all of the changes or none. changeLog is the reason in the history, and may be
// empty. See also ErrConflict and ErrOutcomeUnknown.
func (c *Client) Transact(ctx context.Context, changeLog string, changes ...Change) (err error) {
	encoded := make([]json.RawMessage, len(changes))
	for i, change := range changes {
		if encoded[i], err = change.encode(); err != nil {
			return err
		}
	}
	body := map[string]any{"changes": encoded}
	if changeLog != "" {
		body["change_log"] = changeLog
	}
	if c.isClosed() {
		return ErrClosed
	}
	r := post(withQuery("/v1/txn", c.inEnvironment(url.Values{})), "", body)
	r.once = true
	c.hasWritten.Store(true)
	if err = c.call(ctx, c.options.Timeout, r, nil); err == nil {
		return nil
	}
	if !errors.Is(err, ErrOutcomeUnknown) {
		err = markOutage(ctx, err)
	}
	return fmt.Errorf("cannot write configs: %w", err)
}
