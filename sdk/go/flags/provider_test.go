package flags

import (
	"reflect"
	"testing"

	"confman.invalid/confman/confmantest"
	"github.com/open-feature/go-sdk/openfeature"
)

func TestSetup(t *testing.T) {
	equal := func(got, want any) {
		t.Helper()
		if !reflect.DeepEqual(got, want) {
			t.Fatalf("got %#v, want %#v", got, want)
		}
	}
	client, server := confmantest.New(t)
	server.SetFlag("5%", 5)
	server.SetFlag("limits", map[string]int{"a": 1})
	features, err := Setup(client)
	equal(err, nil)
	t.Cleanup(openfeature.Shutdown)
	ctx, user := t.Context(), openfeature.NewEvaluationContext("u", nil)
	equal(features.Int(ctx, "5%", 0, user), int64(5))
	equal(features.Float(ctx, "5%25", 0, user), 5.0)
	equal(features.Object(ctx, "limits", nil, user), map[string]any{"a": 1.0})
	details, _ := features.StringValueDetails(ctx, "limits", "default", user)
	equal([]any{details.Value, details.ErrorCode}, []any{"default", openfeature.TypeMismatchCode})

	changes := make(chan []string, 1)
	handler := func(event openfeature.EventDetails) { changes <- event.FlagChanges }
	features.AddHandler(openfeature.ProviderConfigChange, &handler)
	server.SetFlag("on", true)
	equal(<-changes, []string{"on"})
	equal(features.Boolean(ctx, "on", false, user), true)
}

func TestBothProvidersTrack(t *testing.T) {
	client, server := confmantest.New(t)
	t.Cleanup(openfeature.Shutdown)
	user := openfeature.NewEvaluationContext("ann", map[string]any{"plan": "pro"})
	for _, provider := range []openfeature.FeatureProvider{
		NewProvider(client), NewInProcessProvider(client)} {
		if err := openfeature.SetProviderAndWait(provider); err != nil {
			t.Fatal(err)
		}
		openfeature.NewDefaultClient().Track(t.Context(), "latency", user,
			openfeature.NewTrackingEventDetails(2.5))
	}
	want := confmantest.Outcome{Metric: "latency", Value: 2.5,
		Context: map[string]any{"targetingKey": "ann", "plan": "pro"}}
	if got := server.Tracked(); !reflect.DeepEqual(got, []confmantest.Outcome{want, want}) {
		t.Fatalf("got %v, want %v twice", got, want)
	}
}
