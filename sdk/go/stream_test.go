package confman

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"net/url"
	"os"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"
	"time"
)

// These tests cover cases that need a scripted server. tests/sdk has the scenarios against a real
// cluster.

var background = context.Background()

func serve(t *testing.T, options Options, handler http.HandlerFunc) *Client {
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	equal(t, err, nil)
	server := &http.Server{Handler: handler}
	go server.Serve(listener)
	options.Endpoints, options.Timeout = []string{listener.Addr().String()}, time.Minute
	client, err := New(options)
	equal(t, err, nil)
	t.Cleanup(func() {
		client.Close()
		server.Close()
	})
	return client
}

type script struct {
	client        *Client
	subscriptions chan *http.Request
	views, posts  chan string
	errors        chan error
}

func view(revision int, object string) string {
	configs, _ := json.Marshal(itemsOf(object))
	return fmt.Sprintf(`{"type":"view","revision":%d,"configs":%s}`, revision, configs)
}

// scripted starts a server that sends each subscriber a first view with the given configs.
func scripted(t *testing.T, pingMS int, object string) *script {
	s := &script{subscriptions: make(chan *http.Request, 1000), views: make(chan string),
		posts: make(chan string, 1000), errors: make(chan error, 1000)}
	options := Options{Instance: "i", OnError: func(err error) { s.errors <- err }}
	s.client = serve(t, options, func(w http.ResponseWriter, r *http.Request) {
		if r.Method == http.MethodPost {
			body, _ := io.ReadAll(r.Body)
			s.posts <- string(body)
			return
		}
		s.subscriptions <- r
		fmt.Fprintf(w, `data: {"type":"welcome","digest":true,"ping_ms":%d}`+"\n\n", pingMS)
		for next := view(1, object); next != ""; {
			fmt.Fprintf(w, "data: %s\n\n", next)
			w.(http.Flusher).Flush()
			select {
			case next = <-s.views:
			case <-r.Context().Done():
				next = ""
			}
		}
	})
	return s
}

type counter struct {
	N int `confman:"n,required"`
}

func TestPanicRestoresTheSnapshot(t *testing.T) {
	s, calls := scripted(t, 30000, `{"n": 1}`), 0
	config, err := Load(background, s.client, Spec[counter]{Prefix: "app",
		OnChange: func(*counter) error {
			if calls++; calls == 2 {
				panic(strings.Repeat("\x00<", 3000))
			}
			return nil
		}})
	equal(t, err, nil)
	equal(t, <-s.posts, `{"revision":1,"type":"ack"}`)
	s.views <- view(2, `{"n": 2}`)
	ack := <-s.posts
	equal(t, strings.Contains(ack, "panic") && len(ack) < 4096, true)
	fails(t, <-s.errors, "revision 2 was refused")
	equal(t, config.Get().N, 1)
	s.views <- view(3, `{}`)
	equal(t, <-s.posts, `{"revision":3,"type":"ack"}`)
	s.views <- view(4, `{"other": 1}`)
	<-s.posts
	config.Close()
	equal(t, []any{config.Get().N, calls, <-s.posts}, []any{2, 3, `{"type":"leave"}`})
}

func TestServerThatIsTooOldIsReported(t *testing.T) {
	for status, body := range map[int]string{200: "data: {\"type\":\"welcome\"}\n\n",
		400: `{"detail":"topic must be drafts"}`} {
		status, body := status, body
		client := serve(t, Options{}, func(w http.ResponseWriter, r *http.Request) {
			w.WriteHeader(status)
			fmt.Fprint(w, body)
		})
		s := &stream{client: client, ctx: background, query: func() url.Values { return nil }}
		fails(t, s.connect(client.endpoints[0]), "older than release 0.5")
	}
}

func TestCacheReplacesRefusedFirstView(t *testing.T) {
	s := scripted(t, 30000, `{"n": "x"}`)
	file := cacheFile{path: filepath.Join(t.TempDir(), "cache"), environment: "default",
		prefix: "app/"}
	spec := Spec[counter]{Prefix: "app/", CacheFile: file.path}
	equal(t, file.write([]item{{Key: "app/n", Secret: true}}, 1), nil)
	_, err := Load(background, s.client, spec)
	fails(t, err, "it lacks the secrets app/n; set CONFMAN_CACHE_KEY_FILE")
	equal(t, file.write(itemsOf(`{"n": 5}`), 1), nil)
	config, err := Load(background, s.client, spec)
	equal(t, err, nil)
	equal(t, config.Get().N, 5)
	fails(t, <-s.errors, "started from cache file")
	_, err = Load(background, s.client, spec)
	fails(t, err, "in use")
}

func TestTwoLoadsAreTwoInstances(t *testing.T) {
	s := scripted(t, 30000, `{"n": 1}`)
	for _, instance := range []string{"instance=i", "instance=i%232"} {
		unwritable := filepath.Join(t.TempDir(), "missing", "cache")
		_, err := Load(background, s.client, Spec[counter]{Prefix: "app/", CacheFile: unwritable})
		equal(t, err, nil)
		fails(t, <-s.errors, "cannot write cache file")
		equal(t, <-s.posts, `{"revision":1,"type":"ack"}`)
		header := (<-s.subscriptions).Header.Get("X-Confman-Client")
		equal(t, strings.Split(header, "; ")[1], instance)
	}
}

func TestSilentConnectionIsReplaced(t *testing.T) {
	s := scripted(t, 5, `{"n": 1}`)
	_, err := Load(background, s.client, Spec[counter]{Prefix: "app/"})
	equal(t, err, nil)
	equal(t, (<-s.subscriptions).URL.Query().Get("runs"), "0")
	equal(t, (<-s.subscriptions).URL.Query().Get("runs"), "1")
}

func TestKoanfWatchMissesNothing(t *testing.T) {
	s := scripted(t, 30000, `{"db/port": 1}`)
	provider, err := NewKoanfProvider(background, s.client, Spec[map[string]any]{Prefix: "app/"})
	equal(t, err, nil)
	ports := make(chan any, 3)
	read := func(any, error) {
		values, _ := provider.Read()
		ports <- values["db"].(map[string]any)["port"]
	}
	read(nil, nil)
	<-s.posts
	s.views <- view(2, `{"db/port": 2}`)
	<-s.posts
	equal(t, provider.Watch(read), nil)
	s.views <- view(3, `{"db/port": 3}`)
	equal(t, []any{<-ports, <-ports, <-ports}, []any{int64(1), int64(2), int64(3)})
}

func TestRefusedPasswordIsReadAgain(t *testing.T) {
	options := Options{User: "ann", PasswordFile: filepath.Join(t.TempDir(), "password")}
	equal(t, os.WriteFile(options.PasswordFile, []byte("old"), 0o600), nil)
	client := serve(t, options, func(w http.ResponseWriter, r *http.Request) {
		if _, password, _ := r.BasicAuth(); password != "new" {
			w.WriteHeader(http.StatusUnauthorized)
		}
	})
	call := func() error { return client.call(background, time.Minute, post("/a", "", nil), nil) }
	equal(t, errors.Is(call(), ErrDenied), true)
	equal(t, os.WriteFile(options.PasswordFile, []byte("new\n"), 0o600), nil)
	equal(t, call(), nil)
}

func TestRefusedPasswordIsPaused(t *testing.T) {
	options := Options{User: "ann", PasswordFile: filepath.Join(t.TempDir(), "password")}
	equal(t, os.WriteFile(options.PasswordFile, []byte("old"), 0o600), nil)
	var received atomic.Int64
	client := serve(t, options, func(w http.ResponseWriter, r *http.Request) {
		received.Add(1)
		status, code := 401, "auth_failed"
		fmt.Sscanf(r.URL.Path, "/v1/%d/%s", &status, &code)
		if r.URL.Path == "/health" {
			status, code = 200, ""
		}
		w.WriteHeader(status)
		fmt.Fprintf(w, `{"code":%q}`, code)
	})
	now := time.Now()
	client.throttle.now = func() time.Time { return now }
	// expect makes five calls, and checks how many requests reach the server.
	expect := func(path string, requests int64) (err error) {
		for i := 0; i < 5; i++ {
			resp, failure := client.send(background, client.endpoints[0], post(path, "", nil))
			equal(t, failure, nil)
			err = decode(resp, nil)
		}
		equal(t, []any{path, received.Swap(0)}, []any{path, requests})
		return err
	}
	expect("/v1/403", 5)
	expect("/v1/401/auth_old_revision", 10)
	fails(t, expect("/v1/401", 3), "401 auth_failed")
	_, err := Load(background, client, Spec[counter]{})
	equal(t, errors.Is(err, ErrDenied), true)
	expect("/v1/200", 0)
	now = now.Add(10 * time.Second)
	expect("/v1/503", 5)
	expect("/health", 5)
	expect("/v1/401", 1)
	now = now.Add(10 * time.Second)
	expect("/v1/200", 5)
	expect("/v1/401", 3)
	equal(t, os.WriteFile(options.PasswordFile, []byte("new"), 0o600), nil)
	expect("/v1/200", 5)
}

func TestCacheIsTriedBeforeTheDeadline(t *testing.T) {
	client := serve(t, Options{}, func(_ http.ResponseWriter, r *http.Request) {
		<-r.Context().Done()
	})
	// The context never ends, so the result does not depend on the speed of the machine.
	ctx := deadlineOnly{background, time.Now().Add(50 * time.Millisecond)}
	_, err := Load(ctx, client, Spec[counter]{CacheFile: filepath.Join(t.TempDir(), "none")})
	fails(t, err, "cannot start from cache file")
}

// besideSilent returns a client of good's server that first tries a member that never answers.
func besideSilent(t *testing.T, good *Client, onRequest func()) *Client {
	silent := serve(t, Options{}, func(_ http.ResponseWriter, r *http.Request) {
		onRequest()
		<-r.Context().Done()
	})
	client, err := New(Options{Timeout: time.Minute,
		Endpoints: []string{silent.endpoints[0].name, good.endpoints[0].name}})
	equal(t, err, nil)
	client.preferred.Store(0)
	t.Cleanup(func() { client.Close() })
	return client
}

func TestAbandonedRequestMovesToTheNextMember(t *testing.T) {
	ctx, cancel := context.WithCancel(background)
	good := serve(t, Options{}, func(http.ResponseWriter, *http.Request) {})
	client := besideSilent(t, good, cancel)
	for i := 0; i < 2; i++ { // the second request is not sent, and blames no member
		_, err := client.failover(ctx, request{method: http.MethodGet, path: "/"}, time.Minute)
		equal(t, []any{errors.Is(err, context.Canceled), client.preferred.Load()},
			[]any{true, int64(1)})
	}
}

func TestRequestsLeaveALeaderlessMemberOnlyForOneThatDelivers(t *testing.T) {
	var client *Client
	var meanwhile atomic.Int64
	member := func(message string) string {
		return serve(t, Options{}, func(w http.ResponseWriter, r *http.Request) {
			if r.Method == http.MethodGet {
				meanwhile.Store(client.preferred.Load())
				fmt.Fprintf(w, "data: %s\n\ndata: %s\n\n", `{"type":"welcome","digest":true}`, message)
				w.(http.Flusher).Flush()
				<-r.Context().Done()
			}
		}).endpoints[0].name
	}
	client, err := New(Options{Timeout: time.Minute, Endpoints: []string{
		member(`{"type":"error","id":0,"code":"no_leader"}`), member(view(1, `{"n": 1}`))}})
	equal(t, err, nil)
	defer client.Close()
	client.preferred.Store(0)
	_, err = Load(background, client, Spec[counter]{Prefix: "app/"})
	equal(t, []any{err, meanwhile.Load(), client.preferred.Load()}, []any{nil, int64(0), int64(1)})
}

func TestSilentMemberLeavesTimeForTheOthers(t *testing.T) {
	client := besideSilent(t, scripted(t, 30000, `{"n": 1}`).client, func() {})
	s := &stream{client: client, giveUp: time.Now().Add(time.Minute)}
	equal(t, s.connectLimit() <= 30*time.Second, true)
	s.giveUp = time.Time{}
	equal(t, s.connectLimit(), time.Minute)
}

type deadlineOnly struct {
	context.Context
	deadline time.Time
}

func (c deadlineOnly) Deadline() (time.Time, bool) { return c.deadline, true }

func TestInvalidSubscriptionFailsAtOnce(t *testing.T) {
	client := serve(t, Options{}, func(w http.ResponseWriter, _ *http.Request) {
		http.Error(w, `{"detail":"invalid environment"}`, http.StatusBadRequest)
	})
	_, err := Load(background, client, Spec[counter]{})
	fails(t, err, "refused the subscription: invalid environment")
}

func TestContextEndsTheStart(t *testing.T) {
	ctx, cancel := context.WithCancel(background)
	client := serve(t, Options{}, func(_ http.ResponseWriter, r *http.Request) {
		cancel()
		<-r.Context().Done()
	})
	_, err := Load(ctx, client, Spec[counter]{})
	equal(t, err, context.Canceled)
	client.Close()
	_, err = client.Service(background, "web")
	equal(t, errors.Is(err, ErrClosed), true)
}

// Behind a load balancer, only a new connection reaches another member.
func TestSilentConnectionIsNotUsedAgain(t *testing.T) {
	ctx, giveUp := context.WithCancel(background)
	defer giveUp()
	var silent atomic.Value
	finished := make(chan struct{})
	handler := func(_ http.ResponseWriter, r *http.Request) {
		if silent.CompareAndSwap(nil, r.RemoteAddr) {
			giveUp()
			<-finished // an earlier response could overtake the closing of the connection
		} else if silent.Load() == r.RemoteAddr {
			t.Error("the silent connection was used again")
		}
	}
	server := httptest.NewUnstartedServer(http.HandlerFunc(handler))
	server.EnableHTTP2 = true
	server.TLS = &tls.Config{NextProtos: []string{"h2", "http/1.1"}}
	server.StartTLS()
	defer server.Close()
	defer close(finished)
	client, err := New(Options{Endpoints: []string{server.URL}})
	equal(t, err, nil)
	defer client.Close()
	transport := client.endpoints[0].transport
	transport.CloseIdleConnections() // makes it choose its protocols, as without TLS options
	if transport.TLSClientConfig == nil {
		transport.TLSClientConfig = &tls.Config{}
	}
	transport.TLSClientConfig.RootCAs = x509.NewCertPool()
	transport.TLSClientConfig.RootCAs.AddCert(server.Certificate())
	_, err = client.failover(ctx, post("/", "", nil), time.Minute)
	fails(t, err, "canceled")
	_, err = client.failover(background, post("/", "", nil), time.Minute)
	equal(t, err, nil)
}

func TestRefusalHidesTheSecretsOfOtherConfigs(t *testing.T) {
	s := scripted(t, 30000, `{}`)
	_, err := Load(background, s.client, Spec[struct{}]{Prefix: "app/"})
	equal(t, err, nil)
	s.views <- `{"type":"view","revision":2,"warning":"mistyped",` +
		`"configs":[{"key":"app/p","value":"hunter2","secret":true}]}`
	fails(t, <-s.errors, "mistyped")
	<-s.posts
	<-s.posts
	_, err = Load(background, s.client, Spec[struct{}]{Prefix: "other/",
		Validate: func(*struct{}) error { return errors.New("not hunter2") }})
	fails(t, err, "not [secret]")
	equal(t, strings.Contains(<-s.posts, "not [secret]"), true)
}

func TestTransportRepeatsOnlyReads(t *testing.T) {
	var requests atomic.Int64
	client := serve(t, Options{}, func(w http.ResponseWriter, _ *http.Request) {
		requests.Add(1)
		w.WriteHeader(http.StatusGatewayTimeout)
	})
	down, err := newEndpoint("unix:"+filepath.Join(t.TempDir(), "none"), nil, time.Minute)
	equal(t, err, nil)
	client.endpoints = []*endpoint{down, client.endpoints[0], client.endpoints[0]}
	for line, want := range map[string]int64{"GET /v1/config/a": 2, "POST /ofrep/v1/x": 2,
		"POST /v1/txn": 1, "DELETE /v1/config/a": 1} {
		method, path, _ := strings.Cut(line, " ")
		client.preferred.Store(0)
		_, err := client.Transport().RoundTrip(httptest.NewRequest(method, path, nil))
		fails(t, err, "504")
		equal(t, requests.Swap(0), want)
	}
}

func TestSilentHandshakeIsEnded(t *testing.T) {
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	equal(t, err, nil)
	defer listener.Close()
	e, err := newEndpoint(listener.Addr().String(), &tls.Config{}, 50*time.Millisecond)
	equal(t, err, nil)
	request, _ := http.NewRequest(http.MethodGet, e.base, nil)
	_, err = e.transport.RoundTrip(request)
	fails(t, err, "timeout")
}

func TestLateResponseDoesNotUndoAMoveToAnotherMember(t *testing.T) {
	var client *Client
	client = serve(t, Options{}, func(http.ResponseWriter, *http.Request) {
		client.preferred.Store(1)
	})
	client.endpoints = append(client.endpoints, client.endpoints[0])
	_, err := client.failover(background, post("/", "", nil), time.Minute)
	equal(t, []any{err, client.preferred.Load()}, []any{nil, int64(1)})
}
