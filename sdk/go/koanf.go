package confman

import (
	"context"
	"errors"
	"sync"
	"sync/atomic"
)

// KoanfProvider implements the Provider interface of github.com/knadh/koanf. Pass it to
// Koanf.Load with a nil parser.
type KoanfProvider struct {
	config   Config[map[string]any]
	lastRead atomic.Pointer[map[string]any]
	callback atomic.Pointer[func(event any, err error)]
	calling  sync.Mutex // keeps the calls for changes from overlapping
}

// NewKoanfProvider is Load for koanf. Use spec.Validate to refuse a change.
func NewKoanfProvider(ctx context.Context, client *Client, spec Spec[map[string]any],
) (*KoanfProvider, error) {
	p, onChange := &KoanfProvider{}, spec.OnChange
	spec.OnChange = func(snapshot *map[string]any) error {
		if err := protect(onChange, snapshot); err != nil {
			return err
		}
		p.notify()
		return nil
	}
	if err := p.config.load(ctx, client, spec); err != nil {
		return nil, err
	}
	return p, nil
}

// Read returns a copy of the current configs as nested maps.
func (p *KoanfProvider) Read() (map[string]any, error) {
	snapshot := p.config.Get()
	p.lastRead.Store(snapshot)
	return plain(*snapshot).(map[string]any), nil
}

// ReadBytes is not supported.
func (p *KoanfProvider) ReadBytes() ([]byte, error) {
	return nil, errors.New("the confman provider needs no parser; pass nil to Load")
}

// Watch calls callback after each change, and at once if there was one since the last Read. Load
// into a new Koanf there, so that deleted keys disappear. Errors go to Spec.OnError, so both
// arguments are always nil.
func (p *KoanfProvider) Watch(callback func(event any, err error)) error {
	if !p.callback.CompareAndSwap(nil, &callback) {
		return errors.New("the confman provider is already being watched")
	}
	if last := p.lastRead.Load(); last != nil && last != p.config.Get() {
		p.notify()
	}
	return nil
}

// Unwatch removes the callback.
func (p *KoanfProvider) Unwatch() error {
	p.callback.Store(nil)
	return nil
}

// Close ends the subscription.
func (p *KoanfProvider) Close() { p.config.Close() }

func (p *KoanfProvider) notify() {
	p.calling.Lock()
	defer p.calling.Unlock()
	if callback := p.callback.Load(); callback != nil {
		(*callback)(nil, nil)
	}
}
