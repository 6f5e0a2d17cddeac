package confman

import (
	"context"
	"crypto/rand"
	"encoding/hex"
	"errors"
	"fmt"
	"net/http"
	"net/url"
	"os"
	"sync"
	"time"
)

var (
	// ErrLockBusy matches the error of TryLock if another holds the lock.
	ErrLockBusy = errors.New("the lock is held")
	// ErrLockLost matches the result of Lock.Err.
	ErrLockLost = errors.New("the lock is lost")

	errNotRenewed = errors.New("no server has renewed it in time")
)

// LockOption is an option of Lock, TryLock and Campaign.
type LockOption func(*Lock)

// LockTTL is how long the lock outlasts a holder that has died: from 2 s to a day, by default 15 s.
func LockTTL(ttl time.Duration) LockOption { return func(l *Lock) { l.ttl = ttl } }

// LockValue is what others see as the holder; by default HOSTNAME:PID.
func LockValue(value string) LockOption { return func(l *Lock) { l.value = value } }

// Lock is a lock of the project and environment. It is renewed until it is released or lost.
type Lock struct {
	client          *Client
	name, id, value string
	ttl             time.Duration
	granted         lockAnswer
	lost            chan struct{}

	mu       sync.Mutex
	stop     context.CancelFunc // ends the renewals
	deadline time.Time
	timer    *time.Timer
	ended    bool
	err      error
}

type lockAnswer struct {
	Held   bool
	Token  int64
	Fence  string
	Holder Leader
}

// Lock waits for a lock, until ctx ends. ctx has no effect afterwards. Locks are not reentrant.
func (c *Client) Lock(ctx context.Context, name string, options ...LockOption) (*Lock, error) {
	return c.acquire(ctx, name, true, options)
}

// TryLock does not wait. It fails with ErrLockBusy or ErrUnavailable instead.
func (c *Client) TryLock(ctx context.Context, name string, options ...LockOption) (*Lock, error) {
	return c.acquire(ctx, name, false, options)
}

// beginLockWork returns a context that also ends when the Client is closed. Close waits for end.
func (c *Client) beginLockWork(ctx context.Context) (_ context.Context, end func(), _ error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.closed {
		return nil, nil, ErrClosed
	}
	c.lockWork.Add(1)
	ctx, cancel := context.WithCancel(ctx)
	go func() {
		select {
		case <-c.closing:
			cancel()
		case <-ctx.Done():
		}
	}()
	return ctx, func() { cancel(); c.lockWork.Done() }, nil
}

func (c *Client) newLock(name string, options []LockOption) (*Lock, error) {
	l := &Lock{client: c, name: name, ttl: 15 * time.Second, lost: make(chan struct{}),
		value: fmt.Sprintf("%s:%d", hostname(), os.Getpid())}
	for _, option := range options {
		option(l)
	}
	if name == "" {
		return nil, errors.New("the name is empty")
	}
	if l.ttl < 2*time.Second || l.ttl > 24*time.Hour {
		return nil, fmt.Errorf("the TTL must be between 2 seconds and a day, not %v", l.ttl)
	}
	l.ttl = (l.ttl + time.Second - 1).Truncate(time.Second)
	var id [16]byte
	_, err := rand.Read(id[:])
	l.id = hex.EncodeToString(id[:])
	return l, err
}

func (c *Client) acquire(ctx context.Context, name string, waits bool, options []LockOption,
) (*Lock, error) {
	l, err := c.newLock(name, options)
	if err == nil {
		err = l.acquire(ctx, waits)
	}
	if err != nil {
		return nil, fmt.Errorf("cannot acquire lock %q: %w", name, err)
	}
	return l, nil
}

func (l *Lock) acquire(ctx context.Context, waits bool) error {
	ctx, endWait, err := l.client.beginLockWork(ctx)
	if err != nil {
		return err
	}
	defer endWait()
	sent, err := l.awaitTurn(ctx, waits)
	if err == nil {
		err = l.hold(sent)
	}
	if err == nil {
		return nil
	}
	l.leave(context.Background())
	if l.client.isClosed() {
		return ErrClosed
	}
	return err
}

// awaitTurn returns when the request was sent that has got the lock.
func (l *Lock) awaitTurn(ctx context.Context, waits bool) (sent time.Time, err error) {
	var wait time.Duration
	if waits {
		wait = l.step()
	}
	for failures := 0; ctx.Err() == nil; {
		sent = time.Now()
		l.granted, err = l.post(ctx, ":acquire", wait,
			map[string]any{"ttl_ms": l.ttl.Milliseconds(), "value": l.value})
		switch {
		case isFinal(err):
			return sent, err
		case err != nil:
			if failures++; !waits && failures >= len(l.client.endpoints) {
				return sent, markOutage(ctx, err)
			}
			pause(ctx, err)
		case l.granted.Held && time.Since(sent) < l.ttl/2: // a paused process must ask again
			return sent, nil
		case !l.granted.Held && !waits:
			return sent, fmt.Errorf("%w by %s", ErrLockBusy, first(l.granted.Holder.Value, "another"))
		}
	}
	return sent, ctx.Err()
}

// step is how long the server may keep a request waiting.
func (l *Lock) step() time.Duration { return clamp(l.ttl/5, 0, time.Minute) }

// grace is how long an answer may take beyond that.
func (l *Lock) grace() time.Duration { return clamp(l.step(), time.Second, 5*time.Second) }

func clamp(value, low, high time.Duration) time.Duration {
	if value < low {
		return low
	} else if value > high {
		return high
	}
	return value
}

func (c *Client) lockPath(name, verb string, query url.Values) string {
	if c.options.Project != "" {
		query.Set("project", c.options.Project)
	}
	return withQuery("/v1/locks/"+escape(name)+verb, c.inEnvironment(query))
}

func (l *Lock) request(verb string, body map[string]any) request {
	body["id"] = l.id
	return post(l.client.lockPath(l.name, verb, url.Values{}), "", body)
}

func (l *Lock) post(ctx context.Context, verb string, wait time.Duration, body map[string]any,
) (lockAnswer, error) {
	body["wait_ms"] = wait.Milliseconds()
	return l.client.askOfLock(ctx, l.request(verb, body), wait+l.grace())
}

// askOfLock asks one member. After a temporary error, the next request goes to another.
func (c *Client) askOfLock(ctx context.Context, r request, limit time.Duration,
) (answer lockAnswer, err error) {
	index := int(c.preferred.Load())
	resp, err := c.exchange(ctx, c.endpoints[index], r, limit)
	if err == nil {
		err = decode(resp, &answer)
	}
	if err != nil && !isFinal(err) && ctx.Err() == nil {
		c.avoid(index)
	}
	return answer, err
}

// isFinal reports whether a repetition of the request would fail too.
func isFinal(err error) bool {
	failure := serverError(err)
	return failure.Code == "level" || (failure.Status/100 == 4 &&
		failure.Status != http.StatusRequestTimeout && failure.Status != http.StatusTooManyRequests)
}

func pause(ctx context.Context, err error) {
	sleep(ctx, serverError(err).RetryAfter+50*time.Millisecond+backoff(1))
}

// hold starts the renewals.
func (l *Lock) hold(sent time.Time) error {
	ctx, stop := context.WithCancel(context.Background())
	l.stop = stop
	ctx, end, err := l.client.beginLockWork(ctx)
	if err != nil {
		return err
	}
	l.extend(sent)
	go func() {
		defer end()
		l.finish(l.renew(ctx))
		if l.Err() != nil { // the holder has heard of it before the server gives the lock to another
			l.leave(context.Background())
		}
	}()
	return nil
}

// extend gives up before the server does, because their clocks may run at different rates.
func (l *Lock) extend(sent time.Time) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.timer != nil && (!l.isHeld() || !l.timer.Stop()) {
		return // a late answer must not revive the lock
	}
	l.deadline = sent.Add(l.ttl / 10 * 9)
	l.timer = time.AfterFunc(time.Until(l.deadline), func() { l.finish(errNotRenewed) })
}

// renew returns why it has stopped.
func (l *Lock) renew(ctx context.Context) error {
	for wait := l.step(); l.Held(); {
		sent := time.Now()
		answer, err := l.post(ctx, ":renew", wait, map[string]any{})
		switch {
		case ctx.Err() != nil:
			return ErrClosed // unless the lock has ended already
		case isFinal(err):
			return err
		case err != nil:
			wait = 0
			pause(ctx, err)
		case !answer.Held:
			return errors.New("it has expired, or was released by force")
		default:
			wait = l.step()
			l.extend(sent)
		}
	}
	return errNotRenewed
}

// finish ends the lock, and returns false if it has ended before. Any cause makes it a loss.
func (l *Lock) finish(cause error) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.ended {
		return false
	}
	l.ended = true
	l.timer.Stop()
	l.stop()
	if cause != nil {
		l.err = fmt.Errorf("%s: %w", l.name, marked{ErrLockLost, cause})
		close(l.lost)
	}
	return true
}

// leave ignores errors, because the TTL frees the lock too.
func (l *Lock) leave(ctx context.Context) {
	_, _ = l.client.failover(ctx, l.request(":release", map[string]any{}), l.grace())
}

// Release frees the lock. If no server answers, the lock is free after its TTL. A ctx that has
// ended already, as at a shutdown, does not prevent the request.
func (l *Lock) Release(ctx context.Context) {
	if ctx.Err() != nil {
		ctx = context.Background()
	}
	if l.finish(nil) {
		l.leave(ctx)
	}
}

// Token returns the fencing token, which is higher for each new holder.
func (l *Lock) Token() int64 { return l.granted.Token }

// Fence returns the value for the header X-Confman-Fence of a write.
func (l *Lock) Fence() string { return l.granted.Fence }

// Held reads the clock, so it is right even straight after a pause of the process.
func (l *Lock) Held() bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.isHeld()
}

func (l *Lock) isHeld() bool { return !l.ended && time.Now().Before(l.deadline) }

// Lost returns a channel that is closed if the lock is lost or the Client is closed, but not by
// Release.
func (l *Lock) Lost() <-chan struct{} { return l.lost }

// Err returns why the lock was lost, or nil.
func (l *Lock) Err() error {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.err
}
