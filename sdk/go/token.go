package confman

import (
	"context"
	"encoding/base64"
	"encoding/json"
	"errors"
	"fmt"
	"strings"
	"sync"
	"time"
	"unicode/utf8"
)

// tokenSource caches the token of a file or a callback, and renews it.
type tokenSource struct {
	fetch   func(context.Context) (string, error)
	timeout time.Duration
	now     func() time.Time

	mu      sync.Mutex
	token   string
	expires time.Time // zero if unknown
	renewAt time.Time
	failure error         // of the last fetch
	asking  bool          // a fetch is running
	fetched chan struct{} // closed and replaced after each fetch
}

// newTokenSource returns nil if the options have neither a token file nor a callback.
func newTokenSource(o *Options) (*tokenSource, error) {
	t := &tokenSource{timeout: o.Timeout, now: time.Now, fetched: make(chan struct{})}
	switch {
	case o.TokenFunc != nil:
		t.fetch = func(ctx context.Context) (token string, err error) {
			err = attempt(func() (err error) { token, err = o.TokenFunc(ctx); return err })
			if err != nil {
				return "", fmt.Errorf("TokenFunc failed: %w", err)
			}
			return cleanToken(token, "the result of TokenFunc")
		}
		return t, nil
	case o.TokenFile != "":
		t.fetch = func(context.Context) (string, error) { return readToken(o.TokenFile) }
		t.record(readToken(o.TokenFile))
		return t, t.failure
	}
	return nil, nil
}

func readToken(path string) (string, error) {
	data, err := readText(path)
	if err != nil {
		return "", fmt.Errorf("cannot read the token file (CONFMAN_TOKEN_FILE): %w", err)
	}
	if !utf8.Valid(data) {
		return "", fmt.Errorf("token file %s is not UTF-8; save it as UTF-8", path)
	}
	return cleanToken(string(data), "token file "+path)
}

func cleanToken(token, origin string) (string, error) {
	if token = strings.TrimSpace(strings.TrimPrefix(token, "\uFEFF")); token == "" {
		return "", errors.New(origin + " is empty")
	}
	if !isPrintable(token) {
		return "", errors.New(origin + " must be one line of ASCII text")
	}
	return token, nil
}

func isPrintable(text string) bool {
	return strings.IndexFunc(text, func(r rune) bool { return r < ' ' || r > '~' }) < 0
}

type jwtClaims struct {
	Exp      float64
	Iss, Sub string
}

// claimsOf does not verify the token. It returns no claims unless that is a JWT.
func claimsOf(token string) (claims jwtClaims) {
	if parts := strings.Split(token, "."); len(parts) == 3 {
		data, _ := base64.RawURLEncoding.DecodeString(strings.TrimRight(parts[1], "="))
		_ = json.Unmarshal(data, &claims)
	}
	return claims
}

// expiry returns the claim exp of a JWT, or the zero time.
func expiry(token string) time.Time {
	if exp := claimsOf(token).Exp; exp > 0 && exp < 1e12 {
		return time.UnixMilli(int64(exp * 1000))
	}
	return time.Time{}
}

// record stores the outcome of a fetch, and plans the next one.
func (t *tokenSource) record(token string, err error) {
	t.mu.Lock()
	defer t.mu.Unlock()
	isNew := err == nil && token != t.token
	if isNew {
		t.token, t.expires = token, expiry(token)
	}
	now := t.now()
	left := t.expires.Sub(now)
	delay := time.Minute // also for a new token that seems expired, because clocks may differ
	switch {
	case isNew && left > 0:
		delay = left / 2
	case isNew, err == nil && t.expires.IsZero():
	case left <= 0:
		delay = time.Second
	case left < 100*time.Second:
		delay = left/10 + 100*time.Millisecond
	default:
		delay = 10 * time.Second
	}
	t.renewAt, t.failure, t.asking = now.Add(delay), err, false
	close(t.fetched)
	t.fetched = make(chan struct{})
}

// ask starts a fetch unless one is running. The caller holds mu.
func (t *tokenSource) ask() {
	if t.asking {
		return
	}
	t.asking = true
	go func() {
		ctx, cancel := context.WithTimeout(context.Background(), t.timeout)
		defer cancel()
		t.record(t.fetch(ctx))
	}()
}

// get returns a token. It waits for the source only if the cached token is missing or expired, or
// is the one that a server has refused.
func (t *tokenSource) get(ctx context.Context, refused string) (string, error) {
	t.mu.Lock()
	token, fetched, now := t.token, t.fetched, t.now()
	due := !now.Before(t.renewAt)
	unusable := token == "" || token == refused ||
		(due && !t.expires.IsZero() && !now.Before(t.expires))
	if due || unusable {
		t.ask()
	}
	t.mu.Unlock()
	if !unusable {
		return token, nil
	}
	select {
	case <-fetched:
	case <-ctx.Done():
		return "", fmt.Errorf("the token source has not answered: %w", ctx.Err())
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.token, t.failure
}

func (t *tokenSource) current() string {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.token
}

// awaitChange renews the token on schedule until it differs from used, or returns false when ctx
// ends.
func (t *tokenSource) awaitChange(ctx context.Context, used string) bool {
	for ctx.Err() == nil {
		t.mu.Lock()
		token, fetched, wait := t.token, t.fetched, t.renewAt.Sub(t.now())
		if wait <= 0 {
			t.ask()
			wait = time.Hour
		}
		t.mu.Unlock()
		if token != used {
			return true
		}
		timer := time.NewTimer(wait)
		select {
		case <-fetched:
		case <-timer.C:
		case <-ctx.Done():
		}
		timer.Stop()
	}
	return false
}
