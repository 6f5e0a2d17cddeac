package confman

import "fmt"

// FlagState says whether flags are current.
type FlagState int

const (
	// FlagsMissing means that there are no flags, so evaluations give their defaults.
	FlagsMissing FlagState = iota
	// FlagsStale means that no server keeps the flags current.
	FlagsStale
	// FlagsReady means that a server sends or evaluates the flags.
	FlagsReady
)

// FlagStatus is the state of the flags, and its cause unless they are ready.
type FlagStatus struct {
	State FlagState
	Cause error
}

// Status returns whether the flags are current, for example for a readiness check.
func (f *Flags) Status() FlagStatus {
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.status
}

// OnStatus calls listener when the state has changed. Calls never overlap.
func (f *Flags) OnStatus(listener func(FlagStatus)) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.watchers = append(f.watchers, listener)
}

func (f *Flags) setStatus(state FlagState, cause error) {
	f.mu.Lock()
	status, old, watchers := FlagStatus{state, cause}, f.status.State, f.watchers
	f.status = status
	f.mu.Unlock()
	if state == old {
		return
	}
	for _, listener := range watchers {
		if err := attempt(func() error { listener(status); return nil }); err != nil {
			f.client.report(fmt.Errorf("a listener for flags failed: %w", err))
		}
	}
}

// missed counts a connection that has ended. The first one was a good connection, and the loss of
// one member is routine.
func (f *Flags) missed(cause error) {
	if f.misses++; f.Status().State == FlagsMissing {
		f.setStatus(FlagsMissing, cause)
	} else if f.misses > len(f.client.endpoints) {
		f.setStatus(FlagsStale, cause)
	}
}

// answered records that a server sends or evaluates the flags, unless invalid says why it cannot.
func (f *Flags) answered(invalid error) {
	if f.misses = 0; invalid != nil {
		f.setStatus(FlagsMissing, invalid)
	} else {
		f.setStatus(FlagsReady, nil)
	}
}
