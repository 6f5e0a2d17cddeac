// Prints the evaluations per second of CPU time of confman's SDK and Unleash's, for each flag,
// and the calls of Track.
package main

import (
	"bytes"
	"context"
	"fmt"
	"io"
	"log"
	"net/http"
	"os"
	"syscall"
	"time"

	"confman.invalid/confman"
	"github.com/Unleash/unleash-go-sdk/v6"
	unleashcontext "github.com/Unleash/unleash-go-sdk/v6/context"
)

const users = 1000

// fixedFlags answers every request of Unleash's SDK, so that it connects nowhere.
type fixedFlags []byte

func (f fixedFlags) RoundTrip(req *http.Request) (*http.Response, error) {
	return &http.Response{StatusCode: http.StatusOK, Header: http.Header{}, Request: req,
		Body: io.NopCloser(bytes.NewReader(f))}, nil
}

func must[T any](value T, err error) T {
	if err != nil {
		log.Fatal(err)
	}
	return value
}

func cpuTime() time.Duration {
	var usage syscall.Rusage
	must(0, syscall.Getrusage(syscall.RUSAGE_SELF, &usage))
	return time.Duration(usage.Utime.Nano() + usage.Stime.Nano())
}

func perSecond(evaluate func(user int) bool) int {
	start, count := cpuTime(), 0
	for cpuTime()-start < time.Second {
		for end := count + 10*users; count < end; count++ {
			evaluate(count % users)
		}
	}
	return int(float64(count) / (cpuTime() - start).Seconds())
}

func main() {
	ctx := context.Background()
	client := must(confman.New(confman.Options{}))
	defer client.Close()
	flags := client.Flags(ctx)
	data := must(os.ReadFile(os.Getenv("BENCH_FLAGS")))
	other := must(unleash.NewClient(unleash.WithAppName("bench"), unleash.WithBackupPath("."),
		unleash.WithUrl("http://unleash.invalid/api/"),
		unleash.WithHttpClient(&http.Client{Transport: fixedFlags(data)}),
		unleash.WithStorage(&unleash.BootstrapStorage{Reader: bytes.NewReader(data)})))
	defer other.Close()
	other.WaitForReady()

	var ours [users]confman.FlagContext
	var theirs [users]unleash.FeatureOptions
	for i := range users {
		id, country := fmt.Sprint("user-", i), []string{"DE", "US", "FR"}[i%3]
		email, version := id+"@example.com", fmt.Sprintf("2.%d.0", i%10)
		ours[i] = confman.FlagContext{
			"targetingKey": id, "country": country, "email": email, "version": version}
		theirs[i].Ctx = unleashcontext.Context{UserId: id, Properties: map[string]string{
			"country": country, "email": email, "version": version}}
	}
	for _, name := range []string{"static", "rollout", "targeted"} {
		a := func(user int) bool { return flags.Enabled(ctx, name, false, ours[user]) }
		b := func(user int) bool { return other.IsEnabled(name, theirs[user]) }
		for user := range users { // also the warm-up
			if result := flags.Evaluate(ctx, name, ours[user]); result.Source != "local" ||
				result.ErrorCode != "" || a(user) != b(user) {
				log.Fatalf("user %d: confman gives %+v, and Unleash %v", user, result, b(user))
			}
		}
		fmt.Println("go", name, perSecond(a), perSecond(b))
	}
	project := must(confman.New(confman.Options{Project: "bench"}))
	defer project.Close()
	flags = project.Flags(ctx)
	for _, metric := range []string{"idle", "watched"} {
		track := func(user int) bool { return flags.Track(metric, ours[user], 0) == nil }
		perSecond(track) // the watches arrive meanwhile
		fmt.Println("go", "track-"+metric, perSecond(track), "-")
	}
}
