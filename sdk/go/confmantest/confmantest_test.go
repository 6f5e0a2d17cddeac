package confmantest_test

import (
	"context"
	"errors"
	"reflect"
	"strings"
	"testing"
	"time"

	"confman.invalid/confman"
	"confman.invalid/confman/confmantest"
)

var ctx = context.Background()

func equal(t *testing.T, got, want any) {
	t.Helper()
	if !reflect.DeepEqual(got, want) {
		t.Fatalf("got %#v, want %#v", got, want)
	}
}

type settings struct {
	Timeout time.Duration `confman:"timeout,required"`
}

func TestChangesAreHandledBeforeTheSetterReturns(t *testing.T) {
	t.Setenv("CONFMAN_TIMEOUT", "invalid")
	client, server := confmantest.New(t)
	equal(t, server.SetConfig("app/timeout", time.Second), nil)
	calls := 0
	config, err := confman.Load(ctx, client, confman.Spec[settings]{Prefix: "app/",
		OnChange: func(*settings) error { calls++; return client.Put(ctx, "other/calls", calls) }})
	equal(t, err, nil)
	equal(t, server.SetConfig("app/timeout", "2s"), nil)
	equal(t, []any{config.Get().Timeout, calls}, []any{2 * time.Second, 2})
	refusal := server.DeleteConfig("app/timeout")
	equal(t, refusal != nil && strings.Contains(refusal.Error(), "app/timeout"), true)
	equal(t, []any{config.Get().Timeout, len(server.Errors())}, []any{2 * time.Second, 1})
	equal(t, client.Put(ctx, "app/timeout", "3s"), nil)
	equal(t, config.Get().Timeout, 3*time.Second)
}

func TestCompareAndSet(t *testing.T) {
	client, _ := confmantest.New(t)
	equal(t, client.Put(ctx, "a b/%", []byte{1}, confman.IfVersion(0)), nil)
	err := client.Transact(ctx, "", confman.Put("n", 1), confman.Delete("a b/%", confman.IfVersion(2)))
	equal(t, errors.Is(err, confman.ErrConflict), true)
	_, err = client.Get(ctx, "n")
	equal(t, errors.Is(err, confman.ErrNotFound), true)
	entry, err := client.Get(ctx, "a b/%")
	equal(t, []any{entry.Value, entry.Version, err}, []any{[]byte{1}, int64(1), nil})
	equal(t, client.Put(ctx, "a b/%", "7", confman.IfVersion(entry.Version)), nil)
	entry, _ = client.Get(ctx, "a b/%")
	var n uint8
	equal(t, entry.Decode(&n), nil)
	equal(t, n, uint8(7))
}

func TestFlags(t *testing.T) {
	client, server := confmantest.New(t)
	flags := client.Flags(ctx)
	var changed []string
	flags.OnChange(func(names []string) { changed = append(changed, names...) })
	server.SetFlag("a", true)
	equal(t, []any{flags.Enabled(ctx, "a", false, nil), changed}, []any{true, []string{"a"}})
	server.SetFlag("a", nil)
	equal(t, flags.Evaluate(ctx, "a", nil).Reason, "DISABLED")
	server.DeleteFlag("a")
	equal(t, flags.Evaluate(ctx, "a", nil).ErrorCode, "FLAG_NOT_FOUND")
}

func TestServices(t *testing.T) {
	client, server := confmantest.New(t)
	web, err := client.Service(ctx, "web")
	equal(t, err, nil)
	server.SetInstances("web", confman.Instance{Host: "h", Port: 1})
	instance, err := web.Pick()
	equal(t, []any{instance.Address(), err}, []any{"h:1", nil})
	own := confman.Instance{ID: "i", Host: "me", Port: 2, Zone: "z", Weight: 3, Health: "passing"}
	registration, err := client.Register(ctx, "web", own, 0)
	equal(t, err, nil)
	server.Wait()
	equal(t, []any{server.Registrations("web"), len(web.Instances())},
		[]any{[]confman.Instance{own}, 2})
	equal(t, registration.Close(), nil)
	equal(t, len(server.Registrations("web")), 0)
}

func TestShortNames(t *testing.T) {
	client, server := confmantest.NewInProject(t, "shop")
	equal(t, server.SetConfig("timeout", time.Second), nil)
	server.SetFlag("fast", true)
	config, err := confman.Load(ctx, client, confman.Spec[settings]{})
	equal(t, err, nil)
	equal(t, config.Get().Timeout, time.Second)
	for _, name := range []string{"fast", "shop.fast"} {
		result := client.Flags(ctx).Evaluate(ctx, name, nil)
		equal(t, []any{result.Flag, result.Value}, []any{"shop.fast", true})
	}
}

func TestLockPassesToTheNextInTheQueue(t *testing.T) {
	client, server := confmantest.New(t)
	first, err := client.Campaign(ctx, "job", "a")
	equal(t, err, nil)
	leaders, observed := make(chan string, 10), make(chan error)
	go func() {
		observed <- client.ObserveLeader(ctx, "job", func(l confman.Leader) { leaders <- l.Value })
	}()
	equal(t, <-leaders, "a")
	_, err = client.TryLock(ctx, "job")
	equal(t, errors.Is(err, confman.ErrLockBusy), true)
	next := make(chan *confman.Lock)
	go func() {
		lock, _ := client.Campaign(ctx, "job", "b")
		next <- lock
	}()
	server.LoseLock("job")
	equal(t, []bool{first.Held(), errors.Is(first.Err(), confman.ErrLockLost)}, []bool{false, true})
	second := <-next
	equal(t, second.Held() && second.Token() > first.Token(), true)
	leader, err := client.Leader(ctx, "job")
	equal(t, []any{leader, err}, []any{confman.Leader{Value: "b", Token: second.Token()}, nil})
	for <-leaders != "b" {
	}
	second.Release(ctx)
	equal(t, []any{second.Held(), second.Err()}, []any{false, nil})
	third, err := client.TryLock(ctx, "job")
	equal(t, err, nil)
	equal(t, client.Close(), nil)
	<-third.Lost()
	equal(t, <-observed, confman.ErrClosed)
}

func TestOutcomesAreRecorded(t *testing.T) {
	client, server := confmantest.New(t)
	config, err := confman.Load(ctx, client, confman.Spec[struct{}]{})
	equal(t, err, nil)
	user := confman.FlagContext{"targetingKey": "ann"}
	equal(t, client.Flags(ctx).Track("failed", user, 1), nil)
	user["targetingKey"] = "bob"
	equal(t, config.Track("latency", 12.5), nil)
	refusal := config.Track("latency", 1e16)
	equal(t, server.Errors(), []error{refusal})
	equal(t, server.Tracked(), []confmantest.Outcome{
		{Metric: "failed", Context: confman.FlagContext{"targetingKey": "ann"}, Value: 1},
		{Metric: "latency", Context: confman.FlagContext{}, Value: 12.5}})
}
