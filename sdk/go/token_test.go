package confman

import (
	"context"
	"encoding/base64"
	"errors"
	"fmt"
	"io"
	"net/http"
	"os"
	"path/filepath"
	"sync/atomic"
	"testing"
	"time"
)

func jwt(exp int64) string {
	return "e30." + base64.RawURLEncoding.EncodeToString(fmt.Appendf(nil, `{"exp":%d}`, exp)) + ".s"
}

func TestTokenSchedule(t *testing.T) {
	now := time.Unix(1000, 0)
	source := &tokenSource{now: func() time.Time { return now }, fetched: make(chan struct{})}
	for _, step := range []struct {
		token string
		err   error
		next  time.Duration
	}{
		{"opaque", nil, time.Minute}, {"opaque", nil, time.Minute}, {"", io.EOF, time.Second},
		{jwt(1121 + 3600), nil, 30 * time.Minute}, {jwt(1121 + 3600), nil, 10 * time.Second},
		{jwt(2931 + 20), nil, 10 * time.Second}, {"", io.EOF, 1100 * time.Millisecond},
		{jwt(5), nil, time.Minute},
	} {
		source.record(step.token, step.err)
		equal(t, source.renewAt.Sub(now), step.next)
		now = source.renewAt
	}
}

func TestFailingSourceLeavesAValidToken(t *testing.T) {
	var seconds atomic.Int64
	source, _ := newTokenSource(&Options{Timeout: time.Minute,
		TokenFunc: func(context.Context) (string, error) { panic("down") }})
	source.now = func() time.Time { return time.Unix(seconds.Load(), 0) }
	source.record(jwt(100), nil)
	fetched := source.fetched
	seconds.Store(60)
	for i := 0; i < 2; i++ {
		token, err := source.get(background, "")
		equal(t, []any{token, err}, []any{jwt(100), nil})
		<-fetched
	}
	seconds.Store(100)
	_, err := source.get(background, "")
	fails(t, err, "TokenFunc failed: panic: down")
}

func TestRefusedTokenIsReadAgain(t *testing.T) {
	options := Options{TokenFile: filepath.Join(t.TempDir(), "token")}
	equal(t, os.WriteFile(options.TokenFile, []byte("\uFEFFhunter2\r\n"), 0o600), nil)
	var requests atomic.Int64
	client := serve(t, options, func(w http.ResponseWriter, r *http.Request) {
		if requests.Add(1); r.Header.Get("Authorization") != "Bearer b" {
			w.WriteHeader(http.StatusUnauthorized)
		}
	})
	equal(t, []any{errors.Is(client.Put(background, "k", 1), ErrDenied), requests.Swap(0)},
		[]any{true, int64(1)})
	equal(t, os.WriteFile(options.TokenFile, []byte("b\n"), 0o600), nil)
	equal(t, []any{client.Put(background, "k", 1), requests.Load()}, []any{nil, int64(2)})
	equal(t, os.WriteFile(options.TokenFile, []byte("\xff\xfeb\x00\n\x00"), 0o600), nil)
	_, err := New(options)
	fails(t, err, "is not UTF-8")
	options.User = "ann"
	_, err = New(options)
	fails(t, err, "conflicts")
}

func TestSubscriptionMovesToARenewedTokenQuietly(t *testing.T) {
	s, validations := scripted(t, 30000, `{"n": 1}`), 0
	s.client.tokens, _ = newTokenSource(&Options{Timeout: time.Minute,
		TokenFunc: func(context.Context) (string, error) { return "a", nil }})
	config, err := Load(background, s.client, Spec[counter]{Prefix: "app/",
		Validate: func(*counter) error { validations++; return nil }})
	equal(t, err, nil)
	for _, next := range []string{"b", "c", ""} {
		equal(t, (<-s.subscriptions).Header.Get("Authorization"), "Bearer "+s.client.tokens.current())
		equal(t, <-s.posts, `{"revision":1,"type":"ack"}`)
		if next != "" {
			s.client.tokens.record(next, nil)
		}
	}
	config.Close()
	equal(t, []any{<-s.posts, validations, len(s.errors)}, []any{`{"type":"leave"}`, 1, 0})
}
