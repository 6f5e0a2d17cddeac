package confman

import (
	"errors"
	"fmt"
	"io"
	"net/http"
	"os"
	"path/filepath"
	"runtime"
	"strings"
	"sync/atomic"
	"testing"
	"time"
)

// flagServer refuses subscriptions with a status, or else sends the messages of its channel.
type flagServer struct {
	client          *Client
	refusal, status atomic.Int64 // of subscriptions, and of all other requests
	messages, usage chan string
	errors          chan error
}

func serveFlags(t *testing.T, cache string, refusal int64) *flagServer {
	s := &flagServer{messages: make(chan string, 10), usage: make(chan string, 1000),
		errors: make(chan error, 1000)}
	s.refusal.Store(refusal)
	s.status.Store(200)
	options := Options{CacheFile: cache, OnError: func(err error) { s.errors <- err }}
	s.client = serve(t, options, func(w http.ResponseWriter, r *http.Request) {
		body, _ := io.ReadAll(r.Body)
		if r.Method == http.MethodPost {
			status := int(s.status.Load())
			if r.URL.Path == "/v1/flag-usage" {
				s.usage <- string(body)
			}
			if w.WriteHeader(status); status == 200 {
				fmt.Fprint(w, `{"value":"remote","reason":"SPLIT"}`)
			} else if status == 404 {
				fmt.Fprint(w, `{"errorCode":"FLAG_NOT_FOUND","errorDetails":"hunter2"}`)
			}
			return
		}
		if status := s.refusal.Load(); status != 0 {
			w.Header().Set("Retry-After", "3600") // ends the start at once
			http.Error(w, `{"detail":"no"}`, int(status))
			return
		}
		for next := `{"type":"welcome","digest":true,"flags":true}`; next != ""; {
			fmt.Fprintf(w, "data: %s\n\n", next)
			if w.(http.Flusher).Flush(); strings.Contains(next, `"denied"`) {
				return // so that the next message goes to the next connection
			}
			select {
			case next = <-s.messages:
			case <-r.Context().Done():
				next = ""
			}
		}
	})
	s.client.now = func() time.Time { return time.Unix(1, 0) }
	return s
}

func (s *flagServer) send(fields string, flags ...string) {
	s.messages <- fmt.Sprintf(`{"type":"flags","environment":"prod",%s,"flags":[%s]}`,
		fields, strings.Join(flags, ","))
}

func flagWith(name, rule string) string {
	return fmt.Sprintf(`{"name":%q,"rule":%s,"results":[{"value":false,"variant":"off"},`+
		`{"value":true,"variant":"on"},{"value":2.0},{"reason":"DISABLED"}]}`, name, rule)
}

func outcome(f *Flags, name, user string) string {
	r := f.Evaluate(background, name, FlagContext{"targetingKey": user, "plan": "hunter2"})
	return strings.TrimSpace(fmt.Sprint(r.Value, " ", r.Source, " ", r.ErrorCode))
}

func changesOf(f *Flags) chan []string {
	changes := make(chan []string, 10)
	f.OnChange(func(names []string) { changes <- names })
	return changes
}

func TestFlagsFollowChanges(t *testing.T) {
	cache := filepath.Join(t.TempDir(), "cache")
	s := serveFlags(t, cache, 0)
	all := []string{flagWith("a", `["shared","s"]`), flagWith("b", `["if",["<",0,1],1,0]`)}
	s.send(`"full":true,"more":true`, all[0])
	s.send(`"shared":{"s":1}`, all[1])
	f := s.client.Flags(background)
	changes := changesOf(f)
	equal(t, outcome(f, "a", "u"), "true local")
	s.send(`"full":true,"shared":{"s":1}`, all...)
	s.send(`"full":true,"shared":{"s":0}`, all...)
	equal(t, []any{<-changes, outcome(f, "a", "u")}, []any{[]string{"a"}, "false local"})
	s.send(`"full":false`, `{"name":"b","deleted":true}`)
	equal(t, <-changes, []string{"b"})
	for i := 0; i < 2; i++ {
		equal(t, outcome(f, "b", "u"), "<nil> local FLAG_NOT_FOUND")
	}
	equal(t, len(s.errors), 1)
	fails(t, <-s.errors, "flag b does not exist in prod")

	equal(t, outcome(serveFlags(t, cache, 503).client.Flags(background), "a", "u"), "false local")
	equal(t, outcome(serveFlags(t, cache, 401).client.Flags(background), "a", "u"),
		"<nil> local PROVIDER_NOT_READY")
	other := serveFlags(t, cache, 503)
	other.client.options.Environment = "test"
	equal(t, outcome(other.client.Flags(background), "a", "u"), "<nil> local PROVIDER_NOT_READY")
	fails(t, <-other.errors, `it is for environment "default"`)
}

func TestTypedValuesAndHooks(t *testing.T) {
	s := serveFlags(t, "", 0)
	s.send(`"full":true`, flagWith("two", "2"), flagWith("off", "3"))
	f := s.client.Flags(background)
	var seen []string
	f.OnEvaluation(func(Evaluation, FlagContext) { panic("broken") })
	f.OnEvaluation(func(e Evaluation, _ FlagContext) { seen = append(seen, e.Reason+e.ErrorCode) })
	number, _ := FlagValue(background, f, "two", uint8(1), nil)
	text, _ := FlagValue(background, f, "two", "default", nil)
	equal(t, []any{number, text, f.Enabled(background, "two", true, nil),
		f.Enabled(background, "off", true, nil)}, []any{uint8(2), "default", true, true})
	equal(t, seen, []string{"", "ERRORTYPE_MISMATCH", "ERRORTYPE_MISMATCH", "DISABLED"})
	fails(t, <-s.errors, "the hook for flag two failed: panic: broken")
	fails(t, <-s.errors, "the hook for flag off failed")
	equal(t, len(s.errors), 0)
}

func TestCallersDoNotShareValues(t *testing.T) {
	s := serveFlags(t, "", 0)
	s.send(`"full":true`, `{"name":"a","rule":0,"results":[{"value":[{"n":1}],"metadata":{"m":1}}]}`)
	f := s.client.Flags(background)
	spoil := func(e Evaluation, _ FlagContext) {
		equal(t, fmt.Sprint(e.Value, e.Metadata), "[map[n:1]] map[m:1]")
		e.Value.([]any)[0].(map[string]any)["n"], e.Metadata["m"] = 2, 2
	}
	f.OnEvaluation(spoil)
	for i := 0; i < 2; i++ {
		spoil(f.Evaluate(background, "a", nil), nil)
		_, details := FlagValue[any](background, f, "a", nil, nil)
		spoil(details, nil)
	}
	equal(t, len(s.errors), 0)
}

func TestErrorListenerMayUseFlagsDuringTheStart(t *testing.T) {
	for _, refusal := range []int64{401, 503} {
		s, seen := serveFlags(t, "", refusal), make(chan string, 10)
		s.client.options.OnError = func(error) { seen <- outcome(s.client.Flags(background), "a", "u") }
		s.client.Flags(background)
		equal(t, <-seen, "<nil> local PROVIDER_NOT_READY")
	}
}

func TestMemberThatHangsDelaysOnlyOneEvaluation(t *testing.T) {
	var seconds, requests atomic.Int64
	resumed := make(chan struct{})
	client := serve(t, Options{}, func(w http.ResponseWriter, r *http.Request) {
		if r.Method == http.MethodGet {
			w.WriteHeader(http.StatusForbidden)
			return
		}
		if n := requests.Add(1); n == 2 {
			seconds.Add(5)
			panic(http.ErrAbortHandler)
		} else if n > 2 {
			<-resumed
		}
		fmt.Fprint(w, `{"value":1,"reason":"STATIC"}`)
	})
	client.now = func() time.Time { return time.Unix(seconds.Load(), 0) }
	client.endpoints[0].transport.DisableKeepAlives = true // or net/http repeats the failed request
	f := client.Flags(background)
	equal(t, outcome(f, "a", "u"), "1 server")
	for i := 0; i < 10; i++ {
		equal(t, outcome(f, "a", "u"), "1 cache")
		seconds.Add(3600)
	}
	close(resumed)
	for outcome(f, "a", "u") != "1 server" {
		runtime.Gosched()
	}
}

func TestResultsAreKeptUntilTheFlagChanges(t *testing.T) {
	s := serveFlags(t, "", 0)
	s.send(`"full":true`, flagWith("a", `["remote","1"]`), flagWith("b", `["later"]`))
	f := s.client.Flags(background)
	changes := changesOf(f)
	equal(t, []string{outcome(f, "a", "u"), outcome(f, "b", "u")},
		[]string{"remote server", "remote server"})
	s.status.Store(503)
	equal(t, []string{outcome(f, "a", "u"), outcome(f, "a", "v")},
		[]string{"remote cache", "<nil> local GENERAL"})
	s.send(`"full":false`, flagWith("a", `["remote","2"]`))
	<-changes
	equal(t, []string{outcome(f, "a", "u"), outcome(f, "b", "u")},
		[]string{"<nil> local GENERAL", "remote cache"})
	s.status.Store(403)
	equal(t, outcome(f, "b", "u"), "<nil> server GENERAL")
	s.status.Store(503)
	equal(t, outcome(f, "b", "u"), "<nil> local GENERAL")
	equal(t, f.Evaluate(background, "a", FlagContext{"f": t.Log}).ErrorCode, "INVALID_CONTEXT")
}

func TestResultsAfterADeniedSubscriptionSurviveARestart(t *testing.T) {
	cache := filepath.Join(t.TempDir(), "cache")
	for _, user := range []string{"u", "v"} {
		s := serveFlags(t, cache, 403)
		equal(t, outcome(s.client.Flags(background), "a", user), "remote server")
		s.status.Store(404)
		equal(t, outcome(s.client.Flags(background), "gone", user), "<nil> server FLAG_NOT_FOUND")
		equal(t, s.client.Close(), nil)
	}
	data, err := os.ReadFile(cache + ".flags")
	equal(t, []any{err, strings.Contains(string(data), "hunter2")}, []any{nil, false})
	// Only subscriptions fail here, so "cache" shows that no evaluation was sent.
	f := serveFlags(t, cache, 503).client.Flags(background)
	equal(t, []string{outcome(f, "a", "u"), outcome(f, "a", "v"), outcome(f, "a", "w")},
		[]string{"remote cache", "remote cache", "<nil> local GENERAL"})
	equal(t, outcome(f, "gone", "u"), "<nil> cache FLAG_NOT_FOUND")
}

func TestRevokedPermissionEndsLocalResults(t *testing.T) {
	s := serveFlags(t, "", 0)
	s.send(`"full":true`, flagWith("a", "1"))
	f := s.client.Flags(background)
	changes := changesOf(f)
	s.status.Store(403)
	for i := 0; i < 3; i++ {
		s.messages <- `{"type":"denied","id":1}`
	}
	equal(t, []any{<-changes, outcome(f, "a", "u")}, []any{[]string{"a"}, "<nil> server GENERAL"})
	equal(t, errors.Is(<-s.errors, ErrDenied), true)
}

func TestDeniedSubscriptionAsksTheServer(t *testing.T) {
	s := serveFlags(t, "", 403)
	equal(t, outcome(s.client.Flags(background), "a", "u"), "remote server")
	equal(t, errors.Is(<-s.errors, ErrDenied), true)
}

func TestLeastRecentlyUsedResultIsDropped(t *testing.T) {
	var kept keptResults
	for i := 0; i <= maxKeptResults; i++ {
		kept.put(keptResult{Flag: "a", Digest: fmt.Sprint(i)}, func() bool { return true })
		kept.get("a", "0")
	}
	_, hasFirst := kept.get("a", "0")
	_, hasSecond := kept.get("a", "1")
	equal(t, []any{hasFirst, hasSecond, len(kept.all())}, []any{true, false, maxKeptResults})
}

func TestCountsAreKeptUntilTheyArrive(t *testing.T) {
	s := serveFlags(t, "", 0)
	s.send(`"full":true`, flagWith("a", `["if",["variant","b"],1,0]`), flagWith("b", "1"))
	f := s.client.Flags(background)
	outcome(f, "a", "u")
	s.status.Store(503)
	f.sendUsage()
	equal(t, <-s.usage, `{"counts":{"a":1,"b":1}}`)
	outcome(f, "b", "u")
	s.status.Store(200)
	equal(t, s.client.Close(), nil)
	equal(t, <-s.usage, `{"counts":{"a":1,"b":2}}`)
}

func TestFlagsAreReadyIfTheyAreTooManyToSend(t *testing.T) {
	s := serveFlags(t, "", 0)
	for i := 0; i < 2; i++ { // the first denial may mean only that a token has expired
		s.messages <- `{"type":"denied","code":"answer_too_large","detail":"too many"}`
	}
	if status := s.client.Flags(background).Status(); status.State != FlagsReady {
		t.Fatal(status)
	}
}
