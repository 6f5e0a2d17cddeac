package confman

import (
	"context"
	"fmt"
	"net/http"
	"net/url"
	"strconv"
	"time"
)

const observeWait = 30 * time.Second

// Leader is the holder of a lock. The zero value means that there is none.
type Leader struct {
	Value string
	Token int64
}

// Campaign waits to become the leader, who holds the lock of this name. Release resigns.
func (c *Client) Campaign(ctx context.Context, name, value string, options ...LockOption,
) (*Lock, error) {
	return c.Lock(ctx, name, append([]LockOption{LockValue(value)}, options...)...)
}

// Leader returns the present leader.
func (c *Client) Leader(ctx context.Context, name string) (Leader, error) {
	if c.isClosed() {
		return Leader{}, ErrClosed
	}
	var answer lockAnswer
	r := request{method: http.MethodGet, path: c.lockPath(name, "", url.Values{})}
	if err := c.call(ctx, c.options.Timeout, r, &answer); err != nil {
		return Leader{}, fmt.Errorf("cannot find the leader of %q: %w", name, markOutage(ctx, err))
	}
	return answer.Holder, nil
}

// ObserveLeader calls listener with the present leader, and after each change. It returns when ctx
// ends, the Client is closed, or a server refuses the request. Outages go to Options.OnError.
func (c *Client) ObserveLeader(ctx context.Context, name string, listener func(Leader)) error {
	ctx, end, err := c.beginLockWork(ctx)
	if err != nil {
		return err
	}
	defer end()
	query := url.Values{}
	for failures := 0; ; {
		r := request{method: http.MethodGet, path: c.lockPath(name, "", query)}
		answer, err := c.askOfLock(ctx, r, observeWait+c.options.Timeout)
		if c.isClosed() {
			return ErrClosed
		} else if ctx.Err() != nil {
			return ctx.Err()
		}
		if err != nil {
			err = fmt.Errorf("cannot observe the leader of %q: %w", name, err)
			if isFinal(err) {
				return err
			}
			if failures++; failures == len(c.endpoints)+1 {
				c.report(markOutage(ctx, err))
			}
			pause(ctx, err)
			continue
		}
		failures = 0
		if token := strconv.FormatInt(answer.Holder.Token, 10); token != query.Get("token") {
			query.Set("token", token)
			query.Set("wait_ms", strconv.FormatInt(observeWait.Milliseconds(), 10))
			listener(answer.Holder)
		}
	}
}
