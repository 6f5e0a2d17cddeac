package confman

import (
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"net"
	"net/http"
	"net/url"
	"os"
	"reflect"
	"strconv"
	"sync"
	"sync/atomic"
	"time"
)

// ErrNoInstances matches the error of Pick for a service without healthy instances.
var ErrNoInstances = errors.New("no healthy instances")

// Instance is one instance of a service.
type Instance struct {
	ID       string // optional in Register
	Host     string // optional in Register; the default is the address that the server sees
	Port     int
	Zone     string
	Tags     []string
	Metadata map[string]string
	Health   string // "passing" or "warning"; set by the server
	Weight   int    // for ServiceOptions.Weighted; in Register, 0 means 1
}

// Address returns HOST:PORT.
func (i Instance) Address() string { return net.JoinHostPort(i.Host, strconv.Itoa(i.Port)) }

// Registration keeps an instance registered.
type Registration struct {
	client  *Client
	request request
	answer  struct {
		ID string `json:"instance_id"`
	}
	cancel  context.CancelFunc
	done    chan struct{}
	closing sync.Once
	err     error
}

// Register adds an instance to a service, and sends heartbeats until the Registration or the
// Client is closed. ttl is a whole number of seconds; 0 means 30 s. ctx limits only this call.
func (c *Client) Register(ctx context.Context, service string, instance Instance, ttl time.Duration,
) (*Registration, error) {
	start := func(r *Registration) error { return r.register(ctx) }
	return c.register(service, instance, ttl, start)
}

// RegisterInBackground is like Register, but returns at once, and keeps trying until a server
// accepts the instance. The errors of these attempts go to Options.OnError.
func (c *Client) RegisterInBackground(service string, instance Instance, ttl time.Duration,
) (*Registration, error) {
	return c.register(service, instance, ttl, nil)
}

// register leaves the first request to the background if start is nil.
func (c *Client) register(service string, instance Instance, ttl time.Duration,
	start func(*Registration) error) (*Registration, error) {
	if ttl == 0 {
		ttl = 30 * time.Second
	}
	if ttl < 0 || ttl%time.Second != 0 {
		return nil, fmt.Errorf("the TTL must be a positive whole number of seconds, not %v", ttl)
	}
	body := map[string]any{"service": service, "port": instance.Port, "ttl_s": int64(ttl / time.Second)}
	for name, value := range map[string]any{"id": instance.ID, "host": instance.Host,
		"ns": c.options.Namespace, "zone": instance.Zone, "tags": instance.Tags,
		"metadata": instance.Metadata} {
		if reflect.ValueOf(value).Len() > 0 {
			body[name] = value
		}
	}
	if instance.Weight != 0 {
		body["weights"] = map[string]int{"passing": instance.Weight}
	}
	r := &Registration{client: c, request: post("/v1/register", c.identity(1), body),
		done: make(chan struct{})}
	if c.isClosed() {
		return nil, ErrClosed
	}
	if start != nil {
		if err := start(r); err != nil {
			return nil, fmt.Errorf("cannot register an instance of %s: %w", service, err)
		}
	}
	ctx, cancel := context.WithCancel(context.Background())
	r.cancel = cancel
	go func() {
		defer close(r.done)
		if start == nil {
			r.keepTrying(ctx, service)
		}
		r.keepAlive(ctx, ttl/3)
	}()
	c.mu.Lock()
	closed := c.closed
	if !closed {
		c.registrations[r] = true
	}
	c.mu.Unlock()
	if closed {
		r.Close()
		return nil, ErrClosed
	}
	return r, nil
}

func (c *Client) isClosed() bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.closed
}

func (r *Registration) register(ctx context.Context) error {
	return r.client.call(ctx, r.client.options.Timeout, r.request, &r.answer)
}

// keepTrying returns when the instance is registered or ctx has ended.
func (r *Registration) keepTrying(ctx context.Context, service string) {
	reported := -1
	for failures := 1; ; failures++ {
		// Close waits for the attempt, so that its deregistration comes last.
		resp, err := r.client.failover(context.Background(), r.request, r.client.options.Timeout)
		if err == nil {
			err = decode(resp, &r.answer)
		}
		if err == nil {
			return
		}
		failure := serverError(err)
		if failure.Status != reported {
			reported = failure.Status
			r.client.report(fmt.Errorf("cannot register an instance of %s: %w", service, err))
		}
		if !sleep(ctx, failure.RetryAfter+backoff(failures)) {
			return
		}
	}
}

func (r *Registration) about(path string) request {
	return post(path, r.request.identity, map[string]any{"instance_id": r.answer.ID})
}

func (r *Registration) keepAlive(ctx context.Context, interval time.Duration) {
	limit, failing := r.client.options.Timeout, false
	if interval < limit {
		limit = interval // a member that hangs must not use up the TTL
	}
	for next := time.Now().Add(interval); sleep(ctx, time.Until(next)); {
		next = time.Now().Add(interval)
		err := r.client.call(ctx, limit, r.about("/v1/heartbeat"), nil)
		if serverError(err).Status == http.StatusNotFound {
			// Close waits for this, so that its deregistration comes last.
			err = r.register(context.Background())
		}
		if err != nil && !failing && ctx.Err() == nil {
			r.client.report(fmt.Errorf("the heartbeat of %s failed: %w", r.answer.ID, err))
		}
		failing = err != nil
		if later := time.Now().Add(serverError(err).RetryAfter); later.After(next) {
			next = later
		}
	}
}

// Close stops the heartbeats and deregisters the instance.
func (r *Registration) Close() error {
	r.closing.Do(func() {
		c := r.client
		r.cancel()
		<-r.done
		var err error
		if r.answer.ID != "" {
			err = c.call(context.Background(), c.options.Timeout, r.about("/v1/deregister"), nil)
		}
		if err != nil && serverError(err).Status != http.StatusNotFound {
			r.err = fmt.Errorf("cannot deregister %s: %w", r.answer.ID, err)
		}
		c.mu.Lock()
		defer c.mu.Unlock()
		delete(c.registrations, r)
	})
	return r.err
}

// Service is a live list of the healthy instances of a service. While no server is available, it
// keeps the last list.
type Service struct {
	*instanceList
	options ServiceOptions
	turn    atomic.Uint64
	picking sync.Mutex
	credits []credit
}

// instanceList is the subscription that all Services of one name share.
type instanceList struct {
	name      string
	stream    *stream
	services  map[ServiceOptions]*Service // guarded by Client.mu
	known     map[string]Instance
	instances atomic.Pointer[[]Instance]
	avoided   atomic.Pointer[map[string]time.Time] // until when, by ID
	avoiding  sync.Mutex
	hasAnswer atomic.Bool

	mu        sync.Mutex // held while listeners run
	listeners []func([]Instance)
}

// Service returns the live list of a service. The first call for a name subscribes, and later
// calls share that subscription until the Client is closed. ctx limits only this call.
//
// If no server answers, the list starts with the cached instances or with none, and fills later.
func (c *Client) Service(ctx context.Context, name string) (*Service, error) {
	return c.ServiceWith(ctx, name, ServiceOptions{})
}

// ServiceWith is like Service, with options for Pick. Equal options give the same Service.
func (c *Client) ServiceWith(ctx context.Context, name string, options ServiceOptions,
) (*Service, error) {
	s, err := c.findService(ctx, name, options)
	if err == nil {
		err = s.stream.wait(ctx)
	}
	if err != nil {
		return nil, fmt.Errorf("cannot look up service %q: %w", name, err)
	}
	return s, nil
}

func (c *Client) findService(ctx context.Context, name string, options ServiceOptions,
) (*Service, error) {
	if name == "" {
		return nil, errors.New("the name is empty")
	}
	if options.AvoidFor < 0 {
		return nil, errors.New("AvoidFor must not be negative")
	} else if options.AvoidFor == 0 {
		options.AvoidFor = 30 * time.Second
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	list, err := c.findList(ctx, name)
	if err != nil {
		return nil, err
	}
	if list.services[options] == nil {
		s := &Service{instanceList: list, options: options}
		s.turn.Store(uint64(random(1 << 16)))
		list.services[options] = s
	}
	return list.services[options], nil
}

// findList subscribes if necessary. The caller holds c.mu.
func (c *Client) findList(ctx context.Context, name string) (*instanceList, error) {
	if s := c.lists[name]; s != nil && !s.stream.stopped.Load() {
		return s, nil
	}
	s := &instanceList{name: name, known: map[string]Instance{},
		services: map[ServiceOptions]*Service{}}
	s.avoided.Store(&map[string]time.Time{})
	query := url.Values{"topic": {"services"}, "service": {name}, "ns": {c.options.Namespace}}
	s.stream = &stream{client: c, kind: "services", handle: s.onServices, report: c.report,
		query: func() url.Values { return query }, fallback: s.startFromCache,
		subject: "service " + name, giveUp: giveUpFor(ctx)}
	s.instances.Store(&[]Instance{})
	if err := s.stream.start(); err != nil {
		return nil, err
	}
	c.lists[name] = s
	return s, nil
}

type instancesContent struct {
	cacheHeader
	Service   string     `json:"service"`
	Instances []Instance `json:"instances"`
}

// cache has no path unless there is a key.
func (s *instanceList) cache() cacheFile {
	c := s.stream.client
	if c.options.CacheFile == "" || c.cacheKey == nil {
		return cacheFile{}
	}
	hash := sha256.Sum256([]byte(c.options.Namespace + "/" + s.name))
	return c.cacheFile(fmt.Sprintf("%s.service.%x", c.options.CacheFile, hash[:8]))
}

// startFromCache never fails, so that the application starts, and the subscription keeps trying.
func (s *instanceList) startFromCache(cause error) error {
	var content instancesContent
	file, outcome, err := s.cache(), "has no instances yet", os.ErrNotExist
	if file.path != "" {
		err = file.load(&content, &content.cacheHeader)
	}
	if err == nil && content.Service != s.name {
		err = errors.New("it is for " + content.Service)
	}
	if err == nil {
		s.instances.Store(&content.Instances)
		outcome = "started from cache file " + file.path
	} else if !errors.Is(err, os.ErrNotExist) {
		outcome += fmt.Sprintf("; %s is not used: %v", file.path, err)
	}
	s.stream.report(fmt.Errorf("%w; service %s %s", cause, s.name, outcome))
	return nil
}

func (s *instanceList) onServices(m *message) error {
	if m.Full {
		s.known = map[string]Instance{}
	}
	for _, id := range m.Down {
		delete(s.known, id)
	}
	for _, instance := range append(m.Up, m.Changed...) {
		s.known[instance.ID] = instance
	}
	list := make([]Instance, 0, len(s.known))
	for _, id := range sortedKeys(s.known) {
		list = append(list, s.known[id])
	}
	isNew := !reflect.DeepEqual(*s.instances.Load(), list)
	if file := s.cache(); file.path != "" && (isNew || m.Full) {
		if err := file.store(instancesContent{file.header(), s.name, list}); err != nil {
			s.stream.report(err)
		}
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	s.instances.Store(&list)
	s.hasAnswer.Store(true)
	if isNew {
		for _, listener := range s.listeners {
			listener(list)
		}
	}
	s.stream.settle(nil)
	return nil
}

// Instances returns the current list, which must not be modified.
func (s *Service) Instances() []Instance { return *s.instances.Load() }

// OnChange calls listener with the current list, and again after each change. Calls never
// overlap, and listener must not call OnChange.
func (s *Service) OnChange(listener func([]Instance)) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.listeners = append(s.listeners, listener)
	listener(s.Instances())
}
