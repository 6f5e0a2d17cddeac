package confman

import (
	"bufio"
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"strings"
	"sync"
	"sync/atomic"
	"time"
)

var (
	errTooOld  = errors.New("the server is older than release 0.5; upgrade it")
	errRenewed = errors.New("the token was renewed")
)

// message has the fields of all server messages that this package uses.
type message struct {
	Type, Stream, Code, Detail string
	Warning, Project           string
	Digest                     any // a boolean in welcome
	ID                         *int64
	Revision                   int64
	Full                       bool
	PingMS                     int64 `json:"ping_ms"`
	ReconnectMS                int64 `json:"reconnect_ms"`
	Configs                    []item
	Up, Changed                []Instance
	Down                       []string
	Environment                string
	More                       bool
	Shared                     map[string]any
	Flags                      flagsField
}

// flagsField is a list in the message flags. The message welcome has a boolean of that name.
type flagsField []flagSource

func (f *flagsField) UnmarshalJSON(data []byte) error {
	if !bytes.HasPrefix(data, []byte("[")) {
		return nil
	}
	return json.Unmarshal(data, (*[]flagSource)(f))
}

// goodbye ends a connection to a member that shuts down. Its value is the delay to reconnect.
type goodbye time.Duration

func (goodbye) Error() string { return "the member is shutting down" }

// mailbox is where the messages for an open stream are posted.
type mailbox struct {
	endpoint *endpoint
	path     string
}

// stream keeps one subscription alive across members. One goroutine runs all of its callbacks.
type stream struct {
	client    *Client
	kind      string // the type of the messages that go to handle: "view", "services" or "flags"
	subject   string // what is subscribed to, for error messages
	cacheFile string
	giveUp    time.Time // if set, the start ends by then even if endpoints are untried
	follows   string    // what has found no server already, so that the start uses fallback at once
	query     func() url.Values
	handle    func(*message) error    // must call settle; an error ends the connection
	fallback  func(cause error) error // starts without a server, or returns why it cannot
	report    func(error)
	// ended is optional. It sees why a connection has ended, and returns true if it has dealt with it.
	ended func(*endpoint, error) bool

	slot     int // see Client.identity; 0 for services and flags, which have no identity
	ctx      context.Context
	cancel   context.CancelFunc
	mailbox  atomic.Pointer[mailbox]
	states   atomic.Pointer[[]*node]   // the configs that the application may have seen last
	lostAt   atomic.Pointer[time.Time] // nil while a server delivers
	moving   chan struct{}             // a lock, held during the move to a renewed token, and by close
	renewed  bool                      // the move has yet to deliver its first message
	waiting  atomic.Bool               // no server has delivered since the start without one
	stopped  atomic.Bool
	closing  sync.Once
	ready    chan struct{} // closed by settle
	startErr error
	done     chan struct{}
	saver    saver  // of cacheFile
	digest   string // the server's name for all that handle has received; "" if there is none

	// These describe the current outage, and are reset when a message has been handled.
	failures int
	causes   map[string]string // the last failure of each endpoint
	reported string
	retried  bool

	answered    bool // a member is up, and has failed only this subscription
	foundSealed bool // a member has said that its secrets are sealed
	overLimit   bool // the last connection was denied only because there are too many flags to send
}

// start runs the stream in the background. The caller holds client.mu.
func (s *stream) start() error {
	if s.client.closed {
		return ErrClosed
	}
	slots := map[int]bool{}
	for other := range s.client.streams {
		slots[other.slot] = true
		// An outage costs the start one timeout, however many services the application looks up.
		if s.kind != "view" && other.waiting.Load() && (s.follows == "" || other.kind == "view") {
			s.follows = strings.Replace(other.kind, "view", "configs", 1)
		}
		if s.cacheFile != "" && other.cacheFile == s.cacheFile {
			return fmt.Errorf("cache file %s is in use; set another Spec.CacheFile", s.cacheFile)
		}
	}
	for s.kind == "view" && (s.slot == 0 || slots[s.slot]) {
		s.slot++
	}
	s.ctx, s.cancel = context.WithCancel(context.Background())
	s.ready, s.done, s.causes = make(chan struct{}), make(chan struct{}), map[string]string{}
	s.moving = make(chan struct{}, 1)
	s.client.streams[s] = true
	go s.run()
	return nil
}

func (s *stream) started() bool {
	select {
	case <-s.ready:
		return true
	default:
		return false
	}
}

// settle records the outcome of the start. Later calls do nothing.
func (s *stream) settle(err error) {
	if s.started() {
		return
	}
	if s.startErr = err; err != nil {
		s.stopped.Store(true)
		go s.close()
	}
	close(s.ready)
}

// wait blocks until the start has succeeded or failed.
func (s *stream) wait(ctx context.Context) error {
	select {
	case <-s.ready:
		return s.startErr
	case <-ctx.Done():
		return ctx.Err()
	}
}

func (s *stream) close() {
	s.closing.Do(func() {
		s.awaitMove()
		s.stopped.Store(true)
		s.leave()
		s.cancel()
		<-s.done
		s.saver.flush()
		s.client.mu.Lock()
		defer s.client.mu.Unlock()
		delete(s.client.streams, s)
	})
}

// awaitMove lets a move to a renewed token finish, because leave needs a connection. It also
// prevents further moves.
func (s *stream) awaitMove() {
	timer := time.NewTimer(s.client.options.Timeout)
	defer timer.Stop()
	select {
	case s.moving <- struct{}{}:
	case <-s.done:
	case <-timer.C:
	}
}

func (s *stream) endMove() {
	if s.renewed {
		s.renewed = false
		<-s.moving
	}
}

// followToken ends a connection when the token that opened it has been renewed. The server would
// end it later, when that token expires. The result tells whether it did, once ctx has ended.
func (s *stream) followToken(ctx context.Context, end func(), opening *http.Request) <-chan bool {
	moved := make(chan bool, 1)
	go func() {
		defer close(moved)
		used := strings.TrimPrefix(opening.Header.Get("Authorization"), "Bearer ")
		if s.client.tokens.awaitChange(ctx, used) {
			select {
			case s.moving <- struct{}{}:
				moved <- true
				end()
			case <-ctx.Done():
			}
		}
	}()
	return moved
}

// leave announces an orderly shutdown. The server answers 202 until rollouts have stored it.
func (s *stream) leave() {
	ctx, cancel := context.WithTimeout(s.ctx, s.client.options.Timeout)
	defer cancel()
	for s.slot > 0 {
		status, _ := s.post(ctx, map[string]any{"type": "leave"})
		if status != http.StatusAccepted || !sleep(ctx, 50*time.Millisecond) {
			return
		}
	}
}

func (s *stream) post(ctx context.Context, body map[string]any) (status int, err error) {
	box := s.mailbox.Load()
	if box == nil {
		return 0, errors.New("the subscription is not connected")
	}
	r := post(box.path, s.client.identity(s.slot), body)
	resp, err := s.client.exchange(ctx, box.endpoint, r, s.client.options.Timeout)
	if err != nil {
		return 0, err
	}
	return resp.StatusCode, decode(resp, nil)
}

func (s *stream) run() {
	defer close(s.done)
	defer s.settle(ErrClosed)
	c := s.client
	if s.follows != "" {
		s.reported = "outage"
		s.settle(s.fallback(fmt.Errorf("%w: the %s have found no server", ErrUnavailable, s.follows)))
	}
	deadline := time.Now().Add(c.options.Timeout)
	for index := int(c.preferred.Load()); !s.stopped.Load(); index++ {
		e := c.endpoints[index%len(c.endpoints)]
		err := errors.New(first(s.causes[e.name], "no time was left to try it"))
		if s.untilGiveUp(time.Hour) > 0 {
			err = s.connect(e)
		}
		now := c.now()
		s.lostAt.CompareAndSwap(nil, &now)
		s.endMove()
		if s.stopped.Load() {
			return
		}
		if s.renewed = err == errRenewed; s.renewed {
			index--
		} else if !sleep(s.ctx, s.failed(index%len(c.endpoints), err, deadline)) {
			return
		}
	}
}

// failed handles the end of a connection, and returns the delay before the next one.
func (s *stream) failed(index int, err error, deadline time.Time) time.Duration {
	c, failure := s.client, serverError(err)
	e := c.endpoints[index]
	if failure.Code == "denied" && !s.retried &&
		(c.options.User != "" || c.tokens != nil || s.kind == "flags") {
		s.retried = true
		return backoff(1) // the credentials may have changed or expired, which send finds out
	}
	s.failures++
	s.foundSealed = s.foundSealed || failure.Code == "sealed"
	s.answered = s.answered || (failure.Code != "" && failure.Status == 0)
	s.causes[e.name] = err.Error()
	wait := failure.RetryAfter + backoff(s.failures)
	if delay, ok := err.(goodbye); ok {
		wait = time.Duration(delay)
	}
	if s.ended != nil && s.ended(e, err) {
		return wait
	}
	if failure.Code != "no_leader" { // it may be the only member that answers
		c.avoid(index)
	}
	if errors.Is(err, ErrDenied) {
		denial := fmt.Errorf("%s denied access to %s: %w", e.name, s.subject, err)
		s.settle(denial)
		s.reportOnce(err.Error(), denial)
		return wait
	}
	invalid := failure.Status == http.StatusBadRequest || failure.Code == "unknown_environment"
	if !s.started() && invalid {
		s.settle(fmt.Errorf("%s refused the subscription: %w", e.name, err))
		return 0
	}
	if !s.started() {
		return s.failedToStart(wait, failure.RetryAfter, time.Until(deadline))
	}
	if failure.Code != "" && failure.Status == 0 {
		s.reportOnce(failure.Code, fmt.Errorf("%s ended the subscription: %w", e.name, err))
	} else if s.failures > len(s.client.endpoints) { // the first failure ended a good connection
		s.reportOnce("outage", s.outage())
	}
	return wait
}

// failedToStart gives up when every endpoint has been tried and the time is over.
func (s *stream) failedToStart(wait, retryAfter, left time.Duration) time.Duration {
	left = s.untilGiveUp(left)
	switch {
	case s.failures < len(s.client.endpoints) && s.untilGiveUp(time.Hour) > 0:
		return 0
	case left <= 0 || left < retryAfter:
		s.reported = "outage"
		err := s.fallback(s.outage())
		s.waiting.Store(err == nil && !s.answered)
		s.settle(err)
	case left < wait:
		return left
	}
	return wait
}

// giveUpFor reserves the last fifth of the time that ctx has left for the cache file.
func giveUpFor(ctx context.Context) time.Time {
	if deadline, ok := ctx.Deadline(); ok {
		return deadline.Add(-time.Until(deadline) / 5)
	}
	return time.Time{}
}

// untilGiveUp shortens limit so that the start ends in time.
func (s *stream) untilGiveUp(limit time.Duration) time.Duration {
	if left := time.Until(s.giveUp); !s.giveUp.IsZero() && !s.started() && left < limit {
		return left.Round(time.Millisecond)
	}
	return limit
}

// connectLimit is how long one member may take to deliver the first message. While others are
// untried, a member that hangs gets only half of the time that is left for the start.
func (s *stream) connectLimit() time.Duration {
	timeout := s.client.options.Timeout
	if s.failures < len(s.client.endpoints)-1 {
		return s.untilGiveUp(2*timeout) / 2
	}
	return s.untilGiveUp(timeout)
}

func (s *stream) outage() error {
	var causes []string
	for _, name := range sortedKeys(s.causes) {
		causes = append(causes, name+": "+s.causes[name])
	}
	return fmt.Errorf("%w: %s", ErrUnavailable, strings.Join(causes, "; "))
}

func (s *stream) reportOnce(topic string, err error) {
	if s.reported != topic && !s.stopped.Load() {
		s.reported = topic
		s.report(err)
	}
}

// watchdog cancels a connection that stays silent for too long. It runs only during a read, so a
// slow callback does not trigger it.
type watchdog struct {
	body  io.Reader
	timer *time.Timer
	limit time.Duration
}

func (w *watchdog) Read(p []byte) (int, error) {
	w.timer.Reset(w.limit)
	defer w.timer.Stop()
	return w.body.Read(p)
}

// connect subscribes at one member, and returns why the connection ended.
func (s *stream) connect(e *endpoint) (err error) {
	s.overLimit = false
	ctx, cancel := context.WithCancel(s.ctx)
	dog := &watchdog{limit: s.connectLimit()}
	dog.timer = time.AfterFunc(dog.limit, cancel)
	var moved <-chan bool
	defer func() {
		if ctx.Err() != nil {
			err = fmt.Errorf("no response for %v", dog.limit)
		}
		s.mailbox.Store(nil)
		dog.timer.Stop()
		cancel()
		if moved != nil && <-moved {
			err = errRenewed
		}
	}()
	query := s.query()
	if s.digest != "" {
		query.Set("digest", s.digest)
	}
	r := request{method: http.MethodGet, path: withQuery("/v1/subscribe", query)}
	if s.slot > 0 {
		r.identity = s.client.identity(s.slot)
	}
	resp, err := s.client.send(ctx, e, r)
	if err != nil {
		return err
	}
	defer resp.Body.Close()
	if resp.StatusCode/100 != 2 {
		err := decode(resp, nil)
		if detail := serverError(err).Detail; strings.HasPrefix(detail, "topic must be") ||
			strings.HasPrefix(detail, "unknown query parameter") {
			return errTooOld
		}
		return err
	}
	if s.client.tokens != nil {
		moved = s.followToken(ctx, cancel, resp.Request)
	}
	dog.body = resp.Body
	return s.receive(e, dog)
}

func (s *stream) receive(e *endpoint, dog *watchdog) error {
	reader, silence := bufio.NewReader(dog), time.Minute
	for !s.stopped.Load() {
		m, err := readMessage(reader, s.kind)
		if err != nil {
			return err
		}
		if s.stopped.Load() {
			break
		}
		switch m.Type {
		case "welcome":
			if m.Digest != true {
				return errTooOld
			}
			project := first(s.client.options.Project, m.Project)
			s.client.project.Store(&project)
			if m.PingMS > 0 {
				silence = 2 * time.Duration(m.PingMS) * time.Millisecond
			}
			s.mailbox.Store(&mailbox{e, "/v1/subscribe/" + url.PathEscape(m.Stream)})
		case "goodbye":
			return goodbye(time.Duration(m.ReconnectMS) * time.Millisecond)
		case "denied":
			s.overLimit = m.Code == "answer_too_large"
			return &ServerError{Code: "denied", Detail: m.Detail}
		case "error":
			if m.ID != nil {
				return &ServerError{Code: m.Code, Detail: m.Detail}
			}
			s.report(&ServerError{Code: m.Code, Detail: m.Detail}) // the subscription continues
		case s.kind:
			if s.kind == "view" {
				s.client.prefer(e) // so that flags also leave a member that is cut off
			}
			s.lostAt.Store(nil)
			s.waiting.Store(false)
			if !m.More {
				s.digest, _ = m.Digest.(string)
			}
			if err := s.handle(m); err != nil {
				return err
			}
			if m.More {
				continue
			}
			s.endMove()
			dog.limit = silence
			s.failures, s.causes, s.reported, s.retried = 0, map[string]string{}, "", false
		}
	}
	<-s.ctx.Done() // leave needs the open connection
	return ErrClosed
}

// readMessage returns the next server-sent event of a known type.
func readMessage(reader *bufio.Reader, kind string) (*message, error) {
	var data []byte
	for {
		line, err := reader.ReadBytes('\n')
		if err != nil {
			return nil, fmt.Errorf("the connection was lost: %w", err)
		}
		if bytes.HasPrefix(line, []byte("data:")) {
			data = append(data, line[len("data:"):]...)
		}
		if len(data) == 0 || len(bytes.TrimRight(line, "\r\n")) > 0 {
			continue
		}
		m := &message{}
		err = json.Unmarshal(data, m) // sets Type even if another field has an unexpected type
		switch m.Type {
		case "", "welcome", "goodbye", "denied", "error", kind:
			if err != nil {
				return nil, errors.New("the server sent an invalid message")
			}
			return m, nil
		}
		data = nil
	}
}
