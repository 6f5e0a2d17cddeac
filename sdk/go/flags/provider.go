package flags

import (
	"context"
	"strings"
	"sync"

	"confman.invalid/confman"
	"github.com/open-feature/go-sdk/openfeature"
)

// InProcessProvider is an OpenFeature provider that evaluates with Client.Flags.
type InProcessProvider struct {
	flags  func() *confman.Flags
	events chan openfeature.Event
}

// NewInProcessProvider returns the provider that Setup uses, for one of OpenFeature's domains.
func NewInProcessProvider(client *confman.Client) *InProcessProvider {
	p := &InProcessProvider{events: make(chan openfeature.Event, 256)}
	p.flags = sync.OnceValue(func() *confman.Flags {
		flags := client.Flags(context.Background())
		flags.OnChange(p.announce)
		return flags
	})
	return p
}

func (p *InProcessProvider) announce(names []string) {
	select {
	case p.events <- openfeature.Event{ProviderName: p.Metadata().Name,
		EventType:            openfeature.ProviderConfigChange,
		ProviderEventDetails: openfeature.ProviderEventDetails{FlagChanges: names}}:
	default: // nobody reads the events of a provider that has been replaced
	}
}

// Init waits as Client.Flags does, and never fails.
func (p *InProcessProvider) Init(openfeature.EvaluationContext) error {
	p.flags()
	return nil
}

// Shutdown does nothing, because the subscription belongs to the Client.
func (p *InProcessProvider) Shutdown() {}

// Metadata names the provider.
func (p *InProcessProvider) Metadata() openfeature.Metadata {
	return openfeature.Metadata{Name: "confman"}
}

// Hooks returns none.
func (p *InProcessProvider) Hooks() []openfeature.Hook { return nil }

// EventChannel delivers an event for each change of flags.
func (p *InProcessProvider) EventChannel() <-chan openfeature.Event { return p.events }

// BooleanEvaluation evaluates a boolean flag.
func (p *InProcessProvider) BooleanEvaluation(ctx context.Context, name string, fallback bool,
	user openfeature.FlattenedContext) openfeature.BoolResolutionDetail {
	return resolve(ctx, p, name, fallback, user)
}

// StringEvaluation evaluates a string flag.
func (p *InProcessProvider) StringEvaluation(ctx context.Context, name string, fallback string,
	user openfeature.FlattenedContext) openfeature.StringResolutionDetail {
	return resolve(ctx, p, name, fallback, user)
}

// FloatEvaluation evaluates a number flag.
func (p *InProcessProvider) FloatEvaluation(ctx context.Context, name string, fallback float64,
	user openfeature.FlattenedContext) openfeature.FloatResolutionDetail {
	return resolve(ctx, p, name, fallback, user)
}

// IntEvaluation evaluates an integer flag.
func (p *InProcessProvider) IntEvaluation(ctx context.Context, name string, fallback int64,
	user openfeature.FlattenedContext) openfeature.IntResolutionDetail {
	return resolve(ctx, p, name, fallback, user)
}

// ObjectEvaluation evaluates a flag of any type.
func (p *InProcessProvider) ObjectEvaluation(ctx context.Context, name string, fallback any,
	user openfeature.FlattenedContext) openfeature.InterfaceResolutionDetail {
	return resolve(ctx, p, name, fallback, user)
}

func resolve[T any](ctx context.Context, p *InProcessProvider, name string, fallback T,
	user openfeature.FlattenedContext) openfeature.GenericResolutionDetail[T] {
	// Programs that have used the OFREP provider write the % of a name as %25.
	name = strings.ReplaceAll(name, "%25", "%")
	value, result := confman.FlagValue(ctx, p.flags(), name, fallback, user)
	return openfeature.GenericResolutionDetail[T]{Value: value,
		ProviderResolutionDetail: openfeature.ProviderResolutionDetail{
			Reason: openfeature.Reason(result.Reason), Variant: result.Variant,
			FlagMetadata: result.Metadata, ResolutionError: resolutionError(result)}}
}

func resolutionError(result confman.Evaluation) openfeature.ResolutionError {
	switch message := result.ErrorMessage; openfeature.ErrorCode(result.ErrorCode) {
	case "":
		return openfeature.ResolutionError{}
	case openfeature.ProviderNotReadyCode:
		return openfeature.NewProviderNotReadyResolutionError(message)
	case openfeature.FlagNotFoundCode:
		return openfeature.NewFlagNotFoundResolutionError(message)
	case openfeature.ParseErrorCode:
		return openfeature.NewParseErrorResolutionError(message)
	case openfeature.TypeMismatchCode:
		return openfeature.NewTypeMismatchResolutionError(message)
	case openfeature.TargetingKeyMissingCode:
		return openfeature.NewTargetingKeyMissingResolutionError(message)
	case openfeature.InvalidContextCode:
		return openfeature.NewInvalidContextResolutionError(message)
	default:
		return openfeature.NewGeneralResolutionError(message)
	}
}
