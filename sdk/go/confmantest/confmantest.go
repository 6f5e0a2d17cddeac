// Package confmantest gives an application's unit tests a real confman.Client whose server is in
// memory. It opens no sockets or files, and ignores the CONFMAN_ variables.
//
// The server has one environment. It does not resolve references, and has no schemas or guards.
package confmantest

import (
	"context"
	"encoding/json"
	"strings"
	"sync"
	"testing"

	"confman.invalid/confman"
	"confman.invalid/confman/internal/double"
)

// Server is the state behind a Client. Its setters return after the application has bound and
// validated the change, and its listeners have run, so do not call them from a listener.
type Server struct {
	t       testing.TB
	client  *confman.Client
	project string

	mu            sync.Mutex
	changed       *sync.Cond // signals any change of a subscription
	revision      int64
	configs       map[string]config
	flags         map[string]json.RawMessage
	instances     map[string][]confman.Instance // by service
	registrations map[string]registration       // by ID
	subscriptions map[*subscription]bool
	locks         map[string][]place
	tokens        int64
	takenAway     string // the place whose holder has yet to notice LoseLock
	refusal       error  // from the last acknowledgement that had one
	errors        []error
	outcomes      []Outcome
}

// Outcome is a call of Track. Context is a shallow copy, which is empty for Config.Track.
type Outcome struct {
	Metric  string
	Context confman.FlagContext
	Value   float64
}

// New returns a Client and its Server. The Client is closed when the test ends.
func New(t testing.TB) (*confman.Client, *Server) { return NewInProject(t, "") }

// NewInProject is like New. The Client, and the setters of one config or flag, take short names as
// well as full ones.
func NewInProject(t testing.TB, project string) (*confman.Client, *Server) {
	s := &Server{t: t, project: project, revision: 1, configs: map[string]config{},
		locks: map[string][]place{},
		flags: map[string]json.RawMessage{}, instances: map[string][]confman.Instance{},
		registrations: map[string]registration{}, subscriptions: map[*subscription]bool{}}
	s.changed = sync.NewCond(&s.mu)
	s.client = double.NewClient(transport{s}, project, func(err error) {
		t.Log("confman:", err)
		s.mu.Lock()
		defer s.mu.Unlock()
		s.errors = append(s.errors, err)
	}, s.track).(*confman.Client)
	t.Cleanup(func() {
		if err := s.client.Close(); err != nil {
			t.Error(err)
		}
	})
	return s.client, s
}

func (s *Server) fullName(name, separator string) string {
	if s.project == "" || strings.HasPrefix(name, s.project+separator) ||
		strings.HasPrefix(name, "application/") {
		return name
	}
	return s.project + separator + name
}

// SetConfig sets a config as confman.Put does. If the application refuses the change, the config
// stays set, and the error is what a real server would be told.
func (s *Server) SetConfig(key string, value any) error {
	s.t.Helper()
	return s.Change(confman.Put(s.fullName(key, "/"), value))
}

// DeleteConfig deletes a config, and returns an error as SetConfig does.
func (s *Server) DeleteConfig(key string) error {
	s.t.Helper()
	return s.Change(confman.Delete(s.fullName(key, "/")))
}

// Change changes several configs together, and returns an error as SetConfig does. The test fails
// if the changes are invalid.
func (s *Server) Change(changes ...confman.Change) error {
	s.t.Helper()
	s.Wait()
	s.takeRefusal() // of an earlier change
	if err := s.client.Transact(context.Background(), "", changes...); err != nil {
		s.t.Fatal(err)
	}
	return s.takeRefusal()
}

func (s *Server) takeRefusal() (refusal error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	refusal, s.refusal = s.refusal, nil
	return refusal
}

// SetFlag gives a flag one value for all contexts. With nil, the flag is disabled.
func (s *Server) SetFlag(name string, value any) {
	s.t.Helper()
	data, err := json.Marshal(value)
	if err != nil {
		s.t.Fatalf("the value of flag %s has no JSON form: %v", name, err)
	}
	s.update(func() { s.flags[s.fullName(name, ".")] = data })
}

// DeleteFlag deletes a flag.
func (s *Server) DeleteFlag(name string) {
	s.update(func() { delete(s.flags, s.fullName(name, ".")) })
}

// SetInstances replaces the instances of a service, except for those that the Client has
// registered. The default ID is the address, and the default weight 1.
func (s *Server) SetInstances(service string, instances ...confman.Instance) {
	var list []confman.Instance
	for _, instance := range instances {
		list = append(list, withDefaults(instance))
	}
	s.update(func() { s.instances[service] = list })
}

// Registrations returns the instances of a service that the Client has registered and not closed.
func (s *Server) Registrations(service string) []confman.Instance {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.registered(service)
}

// Errors returns what a real Client would have passed to Options.OnError.
func (s *Server) Errors() []error {
	s.mu.Lock()
	defer s.mu.Unlock()
	return append([]error(nil), s.errors...)
}

func (s *Server) track(metric string, user confman.FlagContext, value float64) {
	copied := confman.FlagContext{}
	for name, field := range user {
		copied[name] = field
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	s.outcomes = append(s.outcomes, Outcome{metric, copied, value})
}

// Tracked returns the outcomes so far, in order. The Server accepts any name of a metric.
func (s *Server) Tracked() []Outcome {
	s.mu.Lock()
	defer s.mu.Unlock()
	return append([]Outcome(nil), s.outcomes...)
}

// Wait returns when the application has handled all changes. The setters and the Client's writes do
// that by themselves; call it after the Client has registered an instance.
func (s *Server) Wait() {
	s.mu.Lock()
	defer s.mu.Unlock()
	for s.isBusy() {
		s.changed.Wait()
	}
}

func (s *Server) isBusy() bool {
	for subscription := range s.subscriptions {
		if !subscription.idle {
			return true
		}
	}
	return false
}

func (s *Server) update(change func()) {
	s.mu.Lock()
	change()
	s.publish()
	s.mu.Unlock()
	s.Wait()
}

// publish starts a revision, and queues a message for each subscription whose content has changed.
func (s *Server) publish() {
	s.revision++
	for subscription := range s.subscriptions {
		subscription.refresh()
	}
	s.changed.Broadcast()
}
