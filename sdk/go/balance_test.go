package confman

import (
	"fmt"
	"net/http"
	"sort"
	"strings"
	"sync/atomic"
	"testing"
	"time"
)

func TestPickByWeightZoneAndFailure(t *testing.T) {
	client := serve(t, Options{}, func(w http.ResponseWriter, r *http.Request) {
		fmt.Fprint(w, `data: {"type":"services","full":true,"up":[{"id":"a","weight":2,"zone":"x"},`+
			`{"id":"b","weight":1,"zone":"y"},{"id":"c","weight":0,"zone":"y"}]}`+"\n\n")
		w.(http.Flusher).Flush()
		<-r.Context().Done()
	})
	var seconds atomic.Int64
	client.now = func() time.Time { return time.Unix(seconds.Load(), 0) }
	picks := func(options ServiceOptions) string {
		service, err := client.ServiceWith(background, "web", options)
		equal(t, err, nil)
		var ids []string
		for i := 0; i < 6; i++ {
			instance, _ := service.Pick()
			ids = append(ids, instance.ID)
		}
		if !options.Weighted {
			sort.Strings(ids) // round robin starts at a random instance
		}
		return strings.Join(ids, "")
	}
	plain, inX := ServiceOptions{}, ServiceOptions{Zone: "x"}
	equal(t, picks(plain), "aabbcc")
	equal(t, picks(ServiceOptions{Weighted: true}), "abaaba")
	equal(t, picks(ServiceOptions{Weighted: true, Zone: "y"}), "bbbbbb")
	service, _ := client.Service(background, "web")
	service.ReportFailure(Instance{ID: "a"})
	seconds.Store(29)
	equal(t, picks(inX), "bbbccc")
	service.ReportFailure(Instance{ID: "b"})
	equal(t, picks(ServiceOptions{Weighted: true}), "cccccc")
	service.ReportFailure(Instance{ID: "c"})
	equal(t, picks(plain), "aabbcc")
	seconds.Store(30)
	equal(t, picks(plain), "aaaaaa")
}
