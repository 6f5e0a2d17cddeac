package confman

import (
	"errors"
	"fmt"
	"net/http"
	"sync/atomic"
	"testing"
	"time"
)

func TestWriteIsRepeatedOnlyIfItWasNotApplied(t *testing.T) {
	for answer, want := range map[string]error{"503 no_leader": nil, "429 rate_limited": nil,
		"503 stopped": ErrOutcomeUnknown, "504 timeout": ErrOutcomeUnknown, "503": ErrOutcomeUnknown,
		"0": ErrOutcomeUnknown, "412 precondition": ErrConflict} {
		var requests atomic.Int64
		status, code := 0, ""
		fmt.Sscan(answer, &status, &code)
		client := serve(t, Options{}, func(w http.ResponseWriter, _ *http.Request) {
			if requests.Add(1) > 1 {
				return
			}
			if status == 0 {
				panic(http.ErrAbortHandler)
			}
			http.Error(w, fmt.Sprintf(`{"code":%q}`, code), status)
		})
		err := client.Put(background, "k", 1)
		equal(t, []any{answer, errors.Is(err, want), requests.Load() == 2},
			[]any{answer, true, want == nil})
	}
}

func TestDeleteOfAMissingConfig(t *testing.T) {
	client := serve(t, Options{}, func(w http.ResponseWriter, _ *http.Request) {
		http.Error(w, `{"code":"precondition"}`, http.StatusPreconditionFailed)
	})
	equal(t, []bool{errors.Is(client.Delete(background, "k"), ErrNotFound),
		errors.Is(client.Delete(background, "k", IfVersion(1)), ErrConflict),
		errors.Is(client.Transact(background, "", Delete("k")), ErrConflict)},
		[]bool{true, true, true})
}

func TestStrictReadFailsAfterTheTimeout(t *testing.T) {
	s := scripted(t, 30000, `{"n": 1}`)
	var seconds atomic.Int64
	s.client.now = func() time.Time { return time.Unix(seconds.Load(), 0) }
	s.client.options.StrictReads = true
	config, err := Load(background, s.client, Spec[counter]{Prefix: "app/"})
	equal(t, err, nil)
	isUnavailableAt := func(now int64) bool {
		seconds.Store(now)
		_, err := config.Read()
		return errors.Is(err, ErrUnavailable)
	}
	equal(t, isUnavailableAt(1000), false)
	config.Close()
	equal(t, []bool{isUnavailableAt(1060), isUnavailableAt(1061)}, []bool{false, true})
}
