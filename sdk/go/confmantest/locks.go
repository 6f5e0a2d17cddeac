package confmantest

import (
	"context"
	"fmt"
	"net/http"
	"strconv"
	"strings"
	"time"
)

// place is a position in the queue of a lock. The first one holds the lock.
type place struct {
	id    string
	Value string `json:"value"`
	Token int64  `json:"token"`
}

// LoseLock takes a lock from its holder, and returns when Lock.Lost is closed. The test fails if
// nobody holds the lock.
func (s *Server) LoseLock(name string) {
	s.t.Helper()
	s.mu.Lock()
	defer s.mu.Unlock()
	id := s.holder(name).id
	if id == "" {
		s.t.Errorf("nobody holds lock %s", name)
		return
	}
	s.leave(name, id)
	for s.takenAway = id; s.takenAway == id; { // the holder answers with a release
		s.changed.Wait()
	}
}

func (s *Server) holder(name string) place {
	if queue := s.locks[name]; len(queue) > 0 {
		return queue[0]
	}
	return place{}
}

func (s *Server) join(name string, in input) {
	for _, p := range s.locks[name] {
		if p.id == in.ID {
			return
		}
	}
	s.tokens++
	s.locks[name] = append(s.locks[name], place{in.ID, in.Value, s.tokens})
	s.changed.Broadcast()
}

func (s *Server) leave(name, id string) {
	var rest []place
	for _, p := range s.locks[name] {
		if p.id != id {
			rest = append(rest, p)
		}
	}
	if s.locks[name] = rest; s.takenAway == id {
		s.takenAway = ""
	}
	s.changed.Broadcast()
}

// await releases s.mu until isDone returns true, the time is over, or the request has ended.
func (s *Server) await(req *http.Request, ms int64, isDone func() bool) {
	ctx, cancel := context.WithTimeout(req.Context(), time.Duration(ms)*time.Millisecond)
	defer cancel()
	go func() {
		<-ctx.Done()
		s.mu.Lock()
		defer s.mu.Unlock()
		s.changed.Broadcast()
	}()
	for ctx.Err() == nil && !isDone() {
		s.changed.Wait()
	}
}

func (s *Server) answerOfLock(req *http.Request, target string, in input) object {
	name, verb, _ := strings.Cut(target, ":")
	holds := func() bool { return s.holder(name).id == in.ID }
	switch verb {
	case "acquire":
		s.join(name, in)
		s.await(req, in.WaitMS, holds)
	case "renew":
		s.await(req, in.WaitMS, func() bool { return !holds() })
	case "release":
		s.leave(name, in.ID)
	default:
		query := req.URL.Query()
		ms, _ := strconv.ParseInt(query.Get("wait_ms"), 10, 64) // 0 if there is none
		s.await(req, ms, func() bool { return fmt.Sprint(s.holder(name).Token) != query.Get("token") })
	}
	holder := s.holder(name)
	return object{"held": holds(), "holder": holder, "token": holder.Token,
		"fence": fmt.Sprintf("%s:%d", name, holder.Token)}
}
