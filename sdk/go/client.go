// Package confman provides typed configs that reload live, flags, service discovery and locks, from
// a confman cluster. Create a Client with New, then call Load.
package confman

import (
	"bytes"
	"context"
	"crypto/cipher"
	"crypto/rand"
	"crypto/tls"
	"encoding/binary"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"log"
	"net"
	"net/http"
	"net/http/httptrace"
	"net/url"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"confman.invalid/confman/internal/double"
)

var (
	// ErrDenied matches errors for refused credentials and missing permissions.
	ErrDenied = errors.New("access denied")
	// ErrUnavailable matches errors of calls that no server was able to answer.
	ErrUnavailable = errors.New("no server is available")
	// ErrClosed is returned by calls on a closed Client.
	ErrClosed = errors.New("the client is closed")
	// ErrRestartNeeded is for Spec.OnChange to return if only a restart can apply the snapshot. The
	// previous one stays, and a rollout waits instead of rolling back. OnError then gets an error
	// that matches it, and names the changed configs.
	ErrRestartNeeded = errors.New("a restart is needed")
)

// ServerError is an error response of a member.
type ServerError struct {
	Status     int    // the HTTP status; 0 for an error within a subscription
	Code       string // a stable name, listed in docs/reference/errors.md
	Detail     string
	RetryAfter time.Duration
}

func (e *ServerError) Error() string {
	if e.Status == 0 {
		return fmt.Sprintf("%s (%s)", e.Detail, e.Code)
	}
	return fmt.Sprintf("%s (%s)", e.Detail, strings.TrimSpace(fmt.Sprint(e.Status, " ", e.Code)))
}

// Is makes errors.Is work for ErrDenied, ErrConflict and ErrNotFound.
func (e *ServerError) Is(target error) bool {
	switch target {
	case ErrDenied:
		return e.Status == 401 || e.Status == 403 || e.Code == "denied"
	case ErrConflict:
		return e.Code == "precondition"
	}
	return target == ErrNotFound && e.Code == "config_not_found"
}

// marked is an error that matches both mark and its cause.
type marked struct{ mark, cause error }

func (m marked) Error() string        { return m.mark.Error() + ": " + m.cause.Error() }
func (m marked) Is(target error) bool { return target == m.mark }
func (m marked) Unwrap() error        { return m.cause }

// markOutage makes the error of a request match ErrUnavailable, unless a server has refused the
// request or the caller has canceled it.
func markOutage(ctx context.Context, err error) error {
	if serverError(err).Status/100 == 4 || ctx.Err() == context.Canceled {
		return err
	}
	return marked{ErrUnavailable, err}
}

// serverError returns the ServerError within err, or an empty one.
func serverError(err error) *ServerError {
	found := &ServerError{}
	errors.As(err, &found)
	return found
}

type endpoint struct {
	name, base string
	transport  *http.Transport // used without http.Client, so no redirect is followed
}

func newEndpoint(name string, config *tls.Config, timeout time.Duration) (*endpoint, error) {
	// net/http goes on connecting after a request has ended, so these need limits of their own.
	dialer := &net.Dialer{Timeout: timeout}
	e := &endpoint{name: name, base: name, transport: &http.Transport{
		DialContext: dialer.DialContext, TLSHandshakeTimeout: timeout,
		TLSClientConfig: config, IdleConnTimeout: 30 * time.Second, MaxIdleConnsPerHost: 16,
		// This turns HTTP/2 off, which would keep using a connection that has stopped answering.
		TLSNextProto: map[string]func(string, *tls.Conn) http.RoundTripper{},
	}}
	if scheme, path, _ := strings.Cut(name, ":"); scheme == "unix" && path != "" {
		e.base = "localhost"
		e.transport.DialContext = func(ctx context.Context, _, _ string) (net.Conn, error) {
			return dialer.DialContext(ctx, "unix", path)
		}
	}
	if !strings.Contains(e.base, "://") && config != nil {
		e.base = "https://" + e.base
	} else if !strings.Contains(e.base, "://") {
		e.base = "http://" + e.base
	}
	e.base = strings.TrimSuffix(e.base, "/")
	u, err := url.Parse(e.base)
	if err != nil || u.Host == "" || e.base != u.Scheme+"://"+u.Host ||
		(u.Scheme != "http" && u.Scheme != "https") {
		// The text is not quoted, because it may contain a password.
		return nil, errors.New("an endpoint (CONFMAN_ENDPOINT) must be HOST:PORT, " +
			"http://HOST:PORT, https://HOST:PORT or unix:PATH")
	}
	if u.Scheme == "http" && config != nil {
		return nil, fmt.Errorf("endpoint %s conflicts with the TLS options; use https://", name)
	}
	if u.Port() == "" && u.Host == name {
		e.base = u.Scheme + "://" + net.JoinHostPort(u.Hostname(), "2379")
	}
	return e, nil
}

// Client is a connection to a cluster. It is safe for concurrent use.
type Client struct {
	options   Options
	labels    string
	endpoints []*endpoint
	preferred atomic.Int64 // index of the endpoint to try first

	authorization atomic.Pointer[string] // the header
	tokens        *tokenSource           // replaces authorization if it is set
	throttle      passwordThrottle
	hasWritten    atomic.Bool
	flags         atomic.Pointer[Flags]  // set under mu
	project       atomic.Pointer[string] // nil until it is known, and "" if there is none
	tracker       tracker
	cacheKey      cipher.AEAD
	closing       chan struct{}  // closed by Close
	lockWork      sync.WaitGroup // the held locks, the waits for locks, and the observers

	// Tests replace these.
	now                      func() time.Time
	usageInterval, saveDelay time.Duration

	mu            sync.Mutex
	closed        bool
	streams       map[*stream]bool
	registrations map[*Registration]bool
	lists         map[string]*instanceList
}

// New validates the options and returns a Client. It does not connect yet.
func New(options Options) (*Client, error) {
	if err := options.setDefaults(); err != nil {
		return nil, err
	}
	c := newClient(options)
	certificates, err := loadCertificates(&c.options)
	if err != nil {
		return nil, err
	}
	if c.tokens, err = newTokenSource(&c.options); err != nil {
		return nil, err
	}
	if err := c.loadCredentials(); err != nil {
		return nil, err
	}
	if c.cacheKey, err = readCacheKey(options.CacheKeyFile); err != nil {
		return nil, err
	}
	if c.labels, err = options.labels(); err != nil {
		return nil, err
	}
	for _, name := range options.Endpoints {
		if name = strings.TrimSpace(name); name == "" {
			continue
		}
		e, err := newEndpoint(name, certificates.config, options.Timeout)
		if err != nil {
			return nil, err
		}
		certificates.attach(e)
		c.endpoints = append(c.endpoints, e)
	}
	if len(c.endpoints) == 0 {
		return nil, errors.New("the list of endpoints (CONFMAN_ENDPOINT) is empty")
	}
	c.preferred.Store(random(int64(len(c.endpoints))))
	return c, nil
}

func newClient(options Options) *Client {
	c := &Client{options: options, now: time.Now, usageInterval: time.Minute,
		saveDelay: 2 * time.Second, streams: map[*stream]bool{}, closing: make(chan struct{}),
		registrations: map[*Registration]bool{}, lists: map[string]*instanceList{}}
	c.throttle.now, c.tracker.client = time.Now, c
	c.adoptProject(options.Project)
	c.authorization.Store(new(string))
	return c
}

func init() {
	double.NewClient = func(server http.RoundTripper, project string, onError func(error),
		onTrack func(string, FlagContext, float64)) any {
		c := newClient(Options{Name: "test", Project: project, Timeout: time.Minute, OnError: onError})
		c.endpoints = []*endpoint{{"confmantest", "memory://confmantest", &http.Transport{}}}
		c.endpoints[0].transport.RegisterProtocol("memory", server)
		c.tracker.record = onTrack
		return c
	}
}

// String omits the credentials.
func (c *Client) String() string { return "confman.Client(" + c.options.Name + ")" }

// GoString omits the credentials.
func (c *Client) GoString() string { return c.String() }

// Close announces an orderly shutdown, ends all subscriptions, releases all locks, deregisters all
// instances, and sends the evaluation counts of flags and the last outcomes. It waits for running
// callbacks, so do not call it from one.
func (c *Client) Close() (err error) {
	c.mu.Lock()
	var streams []*stream // each stays in c.streams until its callbacks have returned
	for s := range c.streams {
		streams = append(streams, s)
	}
	registrations, flags := c.registrations, c.flags.Load()
	if !c.closed {
		close(c.closing)
	}
	c.closed, c.registrations = true, nil
	c.mu.Unlock()
	for _, s := range streams {
		s.close()
	}
	for r := range registrations {
		if failure := r.Close(); failure != nil {
			err = failure
		}
	}
	if flags != nil {
		flags.close()
	}
	c.lockWork.Wait()
	c.tracker.wait()
	for _, e := range c.endpoints {
		e.transport.CloseIdleConnections()
	}
	return err
}

func (c *Client) report(err error) {
	if c.options.OnError != nil {
		c.options.OnError(err)
	} else {
		log.Print("confman: ", err)
	}
}

// states returns the configs of all subscriptions. An error of one may quote a secret of another.
func (c *Client) states() (all []*node) {
	c.mu.Lock()
	defer c.mu.Unlock()
	for s := range c.streams {
		if states := s.states.Load(); states != nil {
			all = append(all, *states...)
		}
	}
	return all
}

// identity returns the X-Confman-Client header. The server counts only one connection for each
// instance, so every further subscription to configs has a slot that is appended to the instance.
func (c *Client) identity(slot int) string {
	instance := c.options.Instance
	if slot > 1 {
		instance += "#" + strconv.Itoa(slot)
	}
	return escape(c.options.Name) + "; instance=" + escape(instance) + c.labels
}

type request struct {
	method, path string
	identity     string
	body         []byte
	once         bool // it must not be repeated if it may have reached a member
}

func post(path, identity string, body map[string]any) request {
	data, _ := json.Marshal(body) // callers pass only strings, numbers and collections of them
	return request{method: http.MethodPost, path: path, identity: identity, body: data}
}

// inEnvironment adds the Client's environment to a query, unless the server chooses it.
func (c *Client) inEnvironment(query url.Values) url.Values {
	if c.options.Environment != "" {
		query.Set("environment", c.options.Environment)
	}
	return query
}

func withQuery(path string, query url.Values) string {
	return strings.TrimSuffix(path+"?"+strings.ReplaceAll(query.Encode(), "+", "%20"), "?")
}

func (c *Client) sendOnce(ctx context.Context, e *endpoint, r request, authorization string,
) (*http.Response, error) {
	req, err := http.NewRequestWithContext(ctx, r.method, e.base+r.path, bytes.NewReader(r.body))
	if err != nil {
		return nil, err
	}
	if !r.once {
		req.Header["Idempotency-Key"] = nil // lets net/http retry if an idle connection was closed
	}
	if len(r.body) > 0 {
		req.Header.Set("Content-Type", "application/json")
	}
	if c.options.Project != "" {
		req.Header.Set("X-Confman-Project", c.options.Project)
	}
	if c.options.Environment != "" && (c.options.Project != "" || strings.HasPrefix(r.path, "/ofrep/")) {
		req.Header.Set("X-Confman-Environment", c.options.Environment)
	}
	if r.identity != "" {
		req.Header.Set("X-Confman-Client", r.identity)
		req.Header.Set("X-Confman-Acks", "applied")
	}
	if authorization != "" {
		req.Header.Set("Authorization", authorization)
	}
	if c.options.User != "" {
		return c.throttle.roundTrip(e, req)
	}
	return e.transport.RoundTrip(req)
}

// send makes an authenticated request to one member.
func (c *Client) send(ctx context.Context, e *endpoint, r request) (*http.Response, error) {
	resp, err := c.sendWithCredentials(ctx, e, r)
	if err != nil || resp.StatusCode != http.StatusUnauthorized || !c.options.needsLogin {
		return resp, err
	}
	resp.Body.Close()
	return withBody(*resp, []byte(notLoggedIn)), nil
}

// sendWithCredentials tries once more if a password is refused, because the password file or the
// server's users may just have changed.
func (c *Client) sendWithCredentials(ctx context.Context, e *endpoint, r request,
) (*http.Response, error) {
	if c.tokens != nil {
		return c.sendWithToken(ctx, e, r)
	}
	resp, err := c.sendOnce(ctx, e, r, *c.authorization.Load())
	if err != nil || resp.StatusCode != http.StatusUnauthorized || c.options.User == "" {
		return resp, err
	}
	resp.Body.Close()
	if err := c.loadCredentials(); err != nil {
		return nil, err
	}
	return c.sendOnce(ctx, e, r, *c.authorization.Load())
}

// sendWithToken tries once more if the token is refused and its source has another.
func (c *Client) sendWithToken(ctx context.Context, e *endpoint, r request,
) (*http.Response, error) {
	token, err := c.tokens.get(ctx, "")
	if err != nil {
		return nil, err
	}
	resp, err := c.sendOnce(ctx, e, r, "Bearer "+token)
	if err != nil || resp.StatusCode != http.StatusUnauthorized {
		return resp, err
	}
	renewed, err := c.tokens.get(ctx, token)
	if err != nil {
		return nil, fmt.Errorf("%w; %v", decode(resp, nil), err)
	}
	if renewed == token {
		return resp, nil
	}
	resp.Body.Close()
	return c.sendOnce(ctx, e, r, "Bearer "+renewed)
}

func (c *Client) loadCredentials() error {
	header, err := c.options.authorization()
	if err == nil {
		c.authorization.Store(&header)
	}
	return err
}

// decode consumes a response. It returns a ServerError for any status but 2xx.
func decode(resp *http.Response, result any) error {
	defer resp.Body.Close()
	data, err := io.ReadAll(resp.Body)
	if resp.StatusCode/100 != 2 {
		var problem struct {
			Code, Detail string
			Errors       []struct{ Key, Pointer, Detail string }
		}
		_ = json.Unmarshal(data, &problem) // a proxy may answer with something else
		for _, fault := range problem.Errors {
			if !strings.Contains(problem.Detail, fault.Detail) {
				problem.Detail += "; " +
					strings.TrimPrefix(fault.Key+fault.Pointer+": "+fault.Detail, ": ")
			}
		}
		return &ServerError{resp.StatusCode, problem.Code,
			first(problem.Detail, http.StatusText(resp.StatusCode)), retryAfter(resp.Header)}
	}
	if err != nil || result == nil {
		return err
	}
	return json.Unmarshal(data, result)
}

func retryAfter(header http.Header) time.Duration {
	if date, err := http.ParseTime(header.Get("Retry-After")); err == nil {
		return time.Until(date)
	}
	seconds, _ := strconv.ParseUint(header.Get("Retry-After"), 10, 16)
	return time.Duration(seconds) * time.Second
}

// exchange is send with a time limit. The body of its response is already in memory.
func (c *Client) exchange(ctx context.Context, e *endpoint, r request, limit time.Duration,
) (*http.Response, error) {
	ctx, cancel := context.WithTimeout(ctx, limit)
	defer cancel()
	resp, err := c.send(ctx, e, r)
	if err != nil {
		return nil, err
	}
	defer resp.Body.Close()
	data, err := io.ReadAll(resp.Body)
	return withBody(*resp, data), err
}

// avoid makes the next request start after an endpoint that failed.
func (c *Client) avoid(index int) {
	c.preferred.CompareAndSwap(int64(index), int64((index+1)%len(c.endpoints)))
}

// prefer makes the next request start at this endpoint.
func (c *Client) prefer(e *endpoint) {
	for index, candidate := range c.endpoints {
		if candidate == e {
			c.preferred.Store(int64(index))
		}
	}
}

// failover tries each endpoint once, for up to limit, until one is able to answer.
func (c *Client) failover(ctx context.Context, r request, limit time.Duration,
) (resp *http.Response, err error) {
	if err := ctx.Err(); err != nil {
		return nil, err
	}
	start := int(c.preferred.Load())
	for i := range c.endpoints {
		index := (start + i) % len(c.endpoints)
		var connected atomic.Bool
		traced := httptrace.WithClientTrace(ctx, &httptrace.ClientTrace{
			GotConn: func(httptrace.GotConnInfo) { connected.Store(true) }})
		resp, err = c.exchange(traced, c.endpoints[index], r, limit)
		if err == nil && resp.StatusCode < 500 {
			return resp, nil
		}
		if err == nil {
			err = decode(resp, nil)
		}
		err = fmt.Errorf("%s: %w", c.endpoints[index].name, err)
		c.avoid(index) // also if ctx has ended, or callers with short deadlines would never move on
		if r.once && connected.Load() {
			return nil, markUnknown(err)
		}
		if ctx.Err() != nil {
			break
		}
	}
	return nil, err
}

// markUnknown marks the error of a write that was sent, unless a member has refused the write. A
// 503 without a code is from a proxy, and a member that stops may have proposed the write.
func markUnknown(err error) error {
	failure := serverError(err)
	if failure.Status/100 == 4 ||
		(failure.Status == 503 && failure.Code != "" && failure.Code != "stopped") {
		return err
	}
	return marked{ErrOutcomeUnknown, err}
}

// call sends a request to any member, and retries for up to limit while the cluster is unavailable.
func (c *Client) call(ctx context.Context, limit time.Duration, r request, result any) error {
	deadline := time.Now().Add(limit)
	for failures := 1; ; failures++ {
		resp, err := c.failover(ctx, r, limit)
		if err == nil {
			err = decode(resp, result)
		}
		failure := serverError(err)
		if err == nil || errors.Is(err, ErrOutcomeUnknown) ||
			(failure.Status != 0 && failure.Status < 500 && failure.Status != 429) {
			return err
		}
		wait := failure.RetryAfter + backoff(failures)
		if wait > time.Until(deadline) || !sleep(ctx, wait) {
			return err
		}
	}
}

// Transport returns a RoundTripper that sends requests to the cluster with the Client's
// credentials and failover. It uses only the method, path, query and body of a request, and
// cannot stream. A write is sent to the next member only if no connection could be made, so after
// an error it may or may not have been applied.
func (c *Client) Transport() http.RoundTripper { return clusterTransport{c} }

type clusterTransport struct{ client *Client }

func (t clusterTransport) RoundTrip(req *http.Request) (resp *http.Response, err error) {
	c := t.client
	r := request{method: req.Method, path: req.URL.RequestURI(), identity: c.identity(1)}
	r.once = r.method != "" && r.method != http.MethodGet && r.method != http.MethodHead &&
		!strings.HasPrefix(r.path, "/ofrep/") // an evaluation is a POST, but changes nothing
	if req.Body != nil {
		defer req.Body.Close()
		if r.body, err = io.ReadAll(req.Body); err != nil {
			return nil, err
		}
	}
	if !strings.HasPrefix(r.path, "/") {
		return nil, errors.New("the path of a request must start with /")
	}
	return c.failover(req.Context(), r, c.options.Timeout)
}

// random returns a number in [0, n). Before Go 1.20, math/rand is the same in every process.
func random(n int64) int64 {
	var data [8]byte
	_, _ = rand.Read(data[:]) // a failure only costs the jitter
	return int64(binary.BigEndian.Uint64(data[:]) % uint64(n))
}

// backoff returns a random delay below a limit that doubles from 100 ms to 5 s.
func backoff(failures int) time.Duration {
	limit := 5 * time.Second
	if failures <= 6 {
		limit = 50 * time.Millisecond << failures
	}
	return time.Duration(random(int64(limit)))
}

// sleep returns false if ctx ends first.
func sleep(ctx context.Context, delay time.Duration) bool {
	timer := time.NewTimer(delay)
	defer timer.Stop()
	select {
	case <-timer.C:
		return ctx.Err() == nil
	case <-ctx.Done():
		return false
	}
}
