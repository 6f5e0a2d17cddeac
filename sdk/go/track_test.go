package confman

import (
	"encoding/json"
	"fmt"
	"net/http"
	"sync"
	"testing"
)

// The race detector checks this test. tests/sdk has the scenarios against a real cluster.
func TestNoOutcomeIsLostBetweenGoroutinesAndReports(t *testing.T) {
	var mu sync.Mutex
	totals, reports, answered := map[string]float64{}, 0, make(chan struct{})
	client := serve(t, Options{}, func(w http.ResponseWriter, r *http.Request) {
		var report struct {
			Counts []struct {
				Group string
				Cells [][4]float64
			}
		}
		_ = json.NewDecoder(r.Body).Decode(&report) // the totals show a failure
		mu.Lock()
		defer mu.Unlock()
		for _, count := range report.Counts {
			for _, cell := range count.Cells {
				totals[count.Group] += cell[2]
			}
		}
		if reports++; reports == 2 {
			close(answered)
		}
		fmt.Fprintf(w, `{"interval_ms": 1, "metrics": [{"name": "m", "kind": "mean"}], "watches": [
			{"watch": "hosts", "metrics": [{"name": "m", "limit": 1}]},
			{"watch": "wave %d", "metrics": [{"name": "m"}],
			 "flag": {"results": [{"variant": "new"}], "rule": 0}}]}`, reports)
	})
	equal(t, client.Track("m", nil, 0), nil)
	<-answered
	var workers sync.WaitGroup
	for i := 0; i < 8; i++ {
		workers.Add(1)
		go func() {
			defer workers.Done()
			for user := 0; user < 1000; user++ {
				_ = client.Track("m", FlagContext{"targetingKey": user}, 2)
			}
		}()
	}
	workers.Wait()
	equal(t, client.Close(), nil)
	equal(t, totals, map[string]float64{"": 8000, "new": 16000})
	equal(t, client.Track("m", nil, 0), ErrClosed)
}
