package confman

// This file asks a server for the flags that cannot be evaluated in the process.

import (
	"container/list"
	"context"
	"crypto/sha256"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"sync"
	"time"
)

func (f *Flags) evaluateRemotely(ctx context.Context, set *flagSet, name string, user FlagContext,
) *Evaluation {
	if user == nil {
		user = FlagContext{}
	}
	body, err := json.Marshal(map[string]any{"context": user}) // it sorts the keys
	if err != nil {
		return failedEvaluation(name, "local", "INVALID_CONTEXT",
			"the context has no JSON form: "+err.Error())
	}
	digest := fmt.Sprintf("%x", sha256.Sum256(body))
	result, err := f.ask(ctx, name, body)
	changed := false
	switch {
	case serverError(err).Status == http.StatusForbidden:
		result = flagResult{ErrorCode: "GENERAL", ErrorDetails: err.Error()}
		changed = f.kept.drop(func(other string) bool { return other == name })
	case err != nil:
		if result, found := f.kept.get(name, digest); found {
			f.usage.add(name, 1)
			return result.evaluation(name, "cache")
		}
		return failedEvaluation(name, "local", "GENERAL",
			fmt.Sprintf("flag %s needs a server: %v", name, err))
	default:
		kept := keptResult{name, digest, result}
		if result.ErrorCode != "" { // the details may quote the context
			kept.Result.ErrorDetails = "the last evaluation by a server failed"
		}
		changed = f.kept.put(kept, func() bool {
			return f.set.Load().flags.get(name) == set.flags.get(name)
		})
	}
	if result.ErrorCode == "FLAG_NOT_FOUND" {
		result.ErrorDetails = f.warnOfMissing(set, name)
	}
	if changed {
		select {
		case f.unsaved <- struct{}{}:
		default:
		}
	}
	return result.evaluation(name, "server")
}

// ask returns an error if no server has evaluated the flag. A failed evaluation is a result.
func (f *Flags) ask(ctx context.Context, name string, body []byte) (result flagResult, err error) {
	if f.offline.Load() || f.stalled.Load() {
		return result, ErrUnavailable
	}
	c := f.client
	r := request{method: http.MethodPost, identity: c.identity(1),
		path: "/ofrep/v1/evaluate/flags/" + url.PathEscape(name), body: body}
	start := c.now()
	resp, err := c.failover(ctx, r, c.options.Timeout)
	if err != nil {
		waited := c.now().Sub(start)
		if (waited >= time.Second || waited >= c.options.Timeout) && !f.stalled.Swap(true) {
			go f.awaitAnswer(r)
		}
		return result, markOutage(ctx, err)
	}
	data, _ := io.ReadAll(resp.Body) // it is in memory
	isValid := json.Unmarshal(data, &result) == nil && result.Reason+result.ErrorCode != ""
	switch status := resp.StatusCode; {
	case isValid && (status == 200 || status == 400 || status == 404):
		return result, nil
	case isValid:
		return result, &ServerError{Status: status, Detail: result.ErrorDetails}
	case status == 200:
		return result, errors.New("the response is invalid")
	}
	return result, decode(withBody(*resp, data), nil)
}

// awaitAnswer waits for members that hang, so that the application's evaluations do not.
func (f *Flags) awaitAnswer(r request) {
	defer f.stalled.Store(false)
	for failures := 1; ; failures++ {
		_, err := f.client.failover(f.stream.ctx, r, f.client.options.Timeout)
		if err == nil || !sleep(f.stream.ctx, backoff(failures)) {
			return
		}
	}
}

const maxKeptResults = 10_000

// keptResult is the server's last result for a flag and a context.
type keptResult struct {
	Flag   string     `json:"flag"`
	Digest string     `json:"digest"` // of the context
	Result flagResult `json:"result"`
}

// keptResults drops the least recently used result when it is full.
type keptResults struct {
	mu     sync.Mutex
	order  list.List // of keptResult, the most recently used last
	byFlag map[string]map[string]*list.Element
}

func (k *keptResults) get(name, digest string) (flagResult, bool) {
	k.mu.Lock()
	defer k.mu.Unlock()
	element := k.byFlag[name][digest]
	if element == nil {
		return flagResult{}, false
	}
	k.order.MoveToBack(element)
	return element.Value.(keptResult).Result, true
}

// put returns true if the result is new. It calls isCurrent under the lock, so that a result for a
// flag that has changed meanwhile cannot come after drop.
func (k *keptResults) put(kept keptResult, isCurrent func() bool) bool {
	k.mu.Lock()
	defer k.mu.Unlock()
	if !isCurrent() {
		return false
	}
	if element := k.byFlag[kept.Flag][kept.Digest]; element != nil {
		isNew := !sameJSON(element.Value, kept)
		element.Value = kept
		k.order.MoveToBack(element)
		return isNew
	}
	if k.order.Len() >= maxKeptResults {
		k.remove(k.order.Front())
	}
	if k.byFlag == nil {
		k.byFlag = map[string]map[string]*list.Element{}
	}
	if k.byFlag[kept.Flag] == nil {
		k.byFlag[kept.Flag] = map[string]*list.Element{}
	}
	k.byFlag[kept.Flag][kept.Digest] = k.order.PushBack(kept)
	return true
}

func (k *keptResults) remove(element *list.Element) {
	kept := k.order.Remove(element).(keptResult)
	if delete(k.byFlag[kept.Flag], kept.Digest); len(k.byFlag[kept.Flag]) == 0 {
		delete(k.byFlag, kept.Flag)
	}
}

// drop removes the results of the outdated flags, and returns false if there are none.
func (k *keptResults) drop(isOutdated func(name string) bool) (dropped bool) {
	k.mu.Lock()
	defer k.mu.Unlock()
	for name, elements := range k.byFlag {
		if isOutdated(name) {
			for _, element := range elements {
				k.remove(element)
			}
			dropped = true
		}
	}
	return dropped
}

func (k *keptResults) all() []keptResult {
	k.mu.Lock()
	defer k.mu.Unlock()
	results := make([]keptResult, 0, k.order.Len())
	for element := k.order.Front(); element != nil; element = element.Next() {
		results = append(results, element.Value.(keptResult))
	}
	return results
}
