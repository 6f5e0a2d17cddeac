package confman

import (
	"sync"
	"time"
)

// saver combines the writes of one cache file. A write takes time in proportion to the entries, and
// so does the pause after it: 50 ms for each full hundred, and at most 5 s.
type saver struct {
	report func(error)

	mu        sync.Mutex
	write     func() error // nil if the file is up to date
	pause     time.Duration
	notBefore time.Time
	timer     *time.Timer
}

// submit replaces the waiting write. It writes at once unless the last write was recent.
func (s *saver) submit(entries int, write func() error) {
	s.mu.Lock()
	wait := time.Until(s.notBefore)
	if s.write == nil && wait > 0 {
		s.timer = time.AfterFunc(wait, s.flush)
	}
	s.write, s.pause = write, time.Duration(entries/100)*50*time.Millisecond
	if s.pause > 5*time.Second {
		s.pause = 5 * time.Second
	}
	s.mu.Unlock()
	if wait <= 0 {
		s.flush()
	}
}

// flush makes the waiting write, and returns when no write is running.
func (s *saver) flush() {
	var err error
	s.mu.Lock()
	if s.timer != nil {
		s.timer.Stop()
	}
	if s.write != nil {
		err = s.write()
		s.write, s.notBefore = nil, time.Now().Add(s.pause)
	}
	s.mu.Unlock()
	if err != nil {
		s.report(err)
	}
}
