package confman

import (
	"bytes"
	"encoding/json"
	"io"
	"net/http"
	"strings"
	"sync"
	"time"
)

const (
	refusalsBeforePause = 3
	passwordPause       = 10 * time.Second
)

// passwordThrottle keeps a client below the server's limit on wrong passwords. During a pause, it
// repeats the server's last refusal instead of sending the request.
type passwordThrottle struct {
	now           func() time.Time
	mu            sync.Mutex
	authorization string // the header to which the other fields apply
	refusals      int
	notBefore     time.Time
	refusal       http.Response
	body          []byte
}

func (p *passwordThrottle) roundTrip(e *endpoint, req *http.Request) (*http.Response, error) {
	if refusal := p.check(req); refusal != nil {
		return refusal, nil
	}
	resp, err := e.transport.RoundTrip(req)
	var body []byte
	if err == nil && resp.StatusCode == http.StatusUnauthorized {
		body, _ = io.ReadAll(resp.Body) // callers need only the status
		resp.Body.Close()
		resp = withBody(*resp, body)
	}
	p.record(req, resp, body)
	return resp, err
}

// check returns nil if the request may be sent.
func (p *passwordThrottle) check(req *http.Request) *http.Response {
	p.mu.Lock()
	defer p.mu.Unlock()
	if header := req.Header.Get("Authorization"); header != p.authorization {
		p.authorization, p.refusals = header, 0
	}
	if p.refusals >= refusalsBeforePause && p.now().Before(p.notBefore) {
		p.refusal.Request = req
		return withBody(p.refusal, p.body)
	}
	p.notBefore = p.now().Add(passwordPause) // only one request is sent after a pause
	return nil
}

// record takes a nil response for a network error.
func (p *passwordThrottle) record(req *http.Request, resp *http.Response, body []byte) {
	p.mu.Lock()
	defer p.mu.Unlock()
	var problem struct{ Code string }
	switch {
	case req.Header.Get("Authorization") != p.authorization: // the password has changed meanwhile
	case json.Unmarshal(body, &problem) == nil && problem.Code == "auth_failed":
		p.refusals++
		p.refusal, p.body, p.notBefore = *withBody(*resp, nil), body, p.now().Add(passwordPause)
	case resp != nil && passwordWasAccepted(req.URL.Path, resp.StatusCode):
		p.refusals = 0
	default:
		p.notBefore = time.Time{}
	}
}

// passwordWasAccepted is false for paths such as /health, which do not check the password.
func passwordWasAccepted(path string, status int) bool {
	return (strings.HasPrefix(path, "/v1/") || strings.HasPrefix(path, "/ofrep/")) &&
		(status < 300 || status == 403 || status == 404)
}

// withBody returns a copy of a response whose body is in memory.
func withBody(resp http.Response, body []byte) *http.Response {
	resp.Header, resp.Body = resp.Header.Clone(), io.NopCloser(bytes.NewReader(body))
	return &resp
}
