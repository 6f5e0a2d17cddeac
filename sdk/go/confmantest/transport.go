package confmantest

// This file answers the Client's requests from the Server's state.

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"runtime/debug"
	"sort"
	"strings"

	"confman.invalid/confman"
)

type object = map[string]any

type config struct {
	Key     string          `json:"key"`
	Value   json.RawMessage `json:"value"`
	Type    string          `json:"type,omitempty"`
	Version int64           `json:"version"`
}

type registration struct {
	confman.Instance
	Service string
	Weights struct{ Passing int }
}

type change struct {
	config
	Op        string
	IfVersion *int64 `json:"if_version"`
}

// input has the fields of all request bodies.
type input struct {
	registration
	InstanceID     string `json:"instance_id"`
	Changes        []change
	Error, Restart string
	Value          string // of a lock's holder
	WaitMS         int64  `json:"wait_ms"`
}

type transport struct{ *Server }

func (s transport) RoundTrip(req *http.Request) (*http.Response, error) {
	var in input
	if req.Body != nil {
		defer req.Body.Close()
		if err := json.NewDecoder(req.Body).Decode(&in); err != nil && err != io.EOF {
			return nil, err
		}
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	resp := &http.Response{StatusCode: http.StatusOK, Header: http.Header{}, Request: req}
	if req.URL.Path == "/v1/subscribe" {
		resp.Body = s.subscribe(req)
		return resp, nil
	}
	var answer any
	if target := strings.TrimPrefix(req.URL.Path, "/v1/locks/"); target != req.URL.Path {
		answer = s.answerOfLock(req, target, in)
	} else {
		resp.StatusCode, answer = s.answer(req.Method, req.URL.Path, in)
	}
	for req.URL.Path == "/v1/txn" && s.isBusy() && !inListener() {
		s.changed.Wait()
	}
	data, err := json.Marshal(answer)
	resp.Body = io.NopCloser(bytes.NewReader(data))
	return resp, err
}

// inListener reports whether the caller runs on a subscription's goroutine. A write would then wait
// for itself, so its change is handled after the listener has returned.
func inListener() bool {
	return bytes.Contains(debug.Stack(), []byte("confman.(*stream).run("))
}

func problem(status int, code, detail string) (int, any) {
	return status, object{"code": code, "detail": detail}
}

func (s *Server) answer(method, path string, in input) (int, any) {
	switch {
	case method == http.MethodGet && strings.HasPrefix(path, "/v1/config/"):
		if found, ok := s.configs[strings.TrimPrefix(path, "/v1/config/")]; ok {
			return http.StatusOK, found
		}
		return problem(http.StatusNotFound, "config_not_found", "there is no config with this key")
	case path == "/v1/txn":
		return s.transact(in.Changes)
	case path == "/v1/subscribe/test":
		if in.Error+in.Restart != "" {
			s.refusal = errors.New(in.Error + in.Restart)
		}
	case path == "/v1/register":
		in.Weight = in.Weights.Passing
		in.Instance = withDefaults(in.Instance)
		id := in.Service + "/" + in.ID
		s.registrations[id] = in.registration
		s.publish()
		return http.StatusOK, object{"instance_id": id}
	case path == "/v1/deregister":
		delete(s.registrations, in.InstanceID)
		s.publish()
	case path != "/v1/heartbeat" && path != "/v1/flag-usage":
		return problem(http.StatusNotFound, "not_found",
			"confmantest does not support "+method+" "+path)
	}
	return http.StatusOK, object{}
}

func (s *Server) transact(changes []change) (int, any) {
	seen := map[string]bool{}
	for _, c := range changes {
		version := s.configs[c.Key].Version
		switch {
		case c.Key == "":
			return problem(http.StatusBadRequest, "bad_request", "a key is empty")
		case seen[c.Key]:
			return problem(http.StatusBadRequest, "key_duplicate", c.Key+" is changed twice")
		case c.IfVersion != nil && *c.IfVersion != version:
			return problem(http.StatusPreconditionFailed, "precondition",
				fmt.Sprintf("%s has version %d, not %d", c.Key, version, *c.IfVersion))
		case c.Op == "delete" && version == 0:
			return problem(http.StatusPreconditionFailed, "precondition",
				c.Key+" cannot be deleted, because it does not exist")
		}
		seen[c.Key] = true
	}
	for _, c := range changes {
		if old := s.configs[c.Key]; c.Op == "delete" {
			delete(s.configs, c.Key)
		} else if !bytes.Equal(old.Value, c.Value) || old.Type != c.Type {
			c.Version = old.Version + 1
			s.configs[c.Key] = c.config
		}
	}
	s.publish()
	return http.StatusOK, object{}
}

func withDefaults(instance confman.Instance) confman.Instance {
	if instance.Host == "" {
		instance.Host = "127.0.0.1"
	}
	if instance.ID == "" {
		instance.ID = instance.Address()
	}
	if instance.Health == "" {
		instance.Health = "passing"
	}
	if instance.Weight == 0 {
		instance.Weight = 1
	}
	return instance
}

func (s *Server) registered(service string) (list []confman.Instance) {
	for _, r := range s.registrations {
		if r.Service == service {
			list = append(list, r.Instance)
		}
	}
	sort.Slice(list, func(i, j int) bool { return list[i].ID < list[j].ID })
	return list
}

// content returns the full message for a subscription, without its revision.
func (s *Server) content(req *http.Request) object {
	query := req.URL.Query()
	switch query.Get("topic") {
	case "services":
		name := query.Get("service")
		return object{"type": "services", "up": append(s.registered(name), s.instances[name]...)}
	case "flags":
		var flags []object
		for _, name := range sortedKeys(s.flags) {
			result := object{"value": s.flags[name], "reason": "STATIC"}
			if string(s.flags[name]) == "null" {
				result = object{"reason": "DISABLED"}
			}
			flags = append(flags, object{"name": name, "results": []object{result}, "rule": 0})
		}
		return object{"type": "flags", "environment": "default", "flags": flags}
	}
	var configs []config
	for _, key := range sortedKeys(s.configs) {
		if strings.HasPrefix(key, query.Get("prefix")) {
			configs = append(configs, s.configs[key])
		}
	}
	return object{"type": "view", "configs": configs}
}

func sortedKeys[V any](m map[string]V) (keys []string) {
	for key := range m {
		keys = append(keys, key)
	}
	sort.Strings(keys)
	return keys
}

// subscription is the body of a stream. The Client reads again only after it has handled all that
// it has read, so a Read that finds nothing shows that the listeners have run.
type subscription struct {
	server  *Server
	request *http.Request
	last    []byte // the content that was queued last
	queue   bytes.Buffer
	idle    bool
}

func (s *Server) subscribe(req *http.Request) *subscription {
	sub := &subscription{server: s, request: req}
	// A day between pings keeps the Client from taking silence for a broken connection.
	sub.send(object{"type": "welcome", "stream": "test", "ping_ms": 86_400_000, "resolve": true,
		"restart": true, "flags": true, "digest": true})
	sub.refresh()
	s.subscriptions[sub] = true
	go func() {
		<-req.Context().Done()
		sub.Close()
	}()
	return sub
}

func (sub *subscription) send(message object) {
	data, _ := json.Marshal(message) // the setters accept only values with a JSON form
	fmt.Fprintf(&sub.queue, "data: %s\n\n", data)
	sub.idle = false
}

func (sub *subscription) refresh() {
	message := sub.server.content(sub.request)
	if content, _ := json.Marshal(message); !bytes.Equal(content, sub.last) {
		sub.last = content
		message["full"], message["revision"] = true, sub.server.revision
		sub.send(message)
	}
}

func (sub *subscription) Read(p []byte) (int, error) {
	s := sub.server
	s.mu.Lock()
	defer s.mu.Unlock()
	for sub.queue.Len() == 0 && s.subscriptions[sub] {
		if !sub.idle {
			sub.idle = true
			s.changed.Broadcast()
		}
		s.changed.Wait()
	}
	return sub.queue.Read(p)
}

func (sub *subscription) Close() error {
	s := sub.server
	s.mu.Lock()
	defer s.mu.Unlock()
	delete(s.subscriptions, sub)
	s.changed.Broadcast()
	return nil
}
