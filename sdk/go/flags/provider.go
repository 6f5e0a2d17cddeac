package flags

import (
	"context"
	"slices"
	"strings"
	"sync"
	"time"

	"confman.invalid/confman"
	"github.com/open-feature/go-sdk/openfeature"
)

// OpenFeature sets the status after Init has returned, and would overwrite an earlier event. It does
// not tell a provider when it has done so.
const firstEventDelay = 100 * time.Millisecond

// InProcessProvider is an OpenFeature provider that evaluates with Client.Flags. Its status is ERROR
// until there are flags, and STALE while no server keeps them current.
type InProcessProvider struct {
	tracker
	flags  func() *confman.Flags
	events chan openfeature.Event

	mu        sync.Mutex
	announced confman.FlagState // the state that OpenFeature knows
	delay     *time.Timer       // from Init until the first event; nil after Shutdown
	following bool
}

// NewInProcessProvider returns the provider that Setup uses, for one of OpenFeature's domains.
// Register it with SetNamedProvider: after a failed Init, the functions that wait ignore its events.
func NewInProcessProvider(client *confman.Client) *InProcessProvider {
	p := &InProcessProvider{tracker: tracker{client}, events: make(chan openfeature.Event, 256)}
	p.flags = sync.OnceValue(func() *confman.Flags {
		flags := client.Flags(context.Background())
		flags.OnChange(func(names []string) {
			p.emit(openfeature.ProviderConfigChange,
				openfeature.ProviderEventDetails{FlagChanges: withShortNames(client, names)})
		})
		flags.OnStatus(func(confman.FlagStatus) { p.announce() })
		return flags
	})
	return p
}

// withShortNames adds the short names of the project's flags, by which a handler may know them.
func withShortNames(client *confman.Client, names []string) []string {
	all := slices.Clone(names)
	for _, name := range names {
		if short, ok := strings.CutPrefix(name, client.Project()+"."); ok && client.Project() != "" {
			all = append(all, short)
		}
	}
	return all
}

func (p *InProcessProvider) emit(kind openfeature.EventType,
	details openfeature.ProviderEventDetails) {
	select {
	case p.events <- openfeature.Event{ProviderName: p.Metadata().Name, EventType: kind,
		ProviderEventDetails: details}:
	default: // nobody reads the events of a provider that has been replaced
	}
}

// announce emits the state of the flags, unless OpenFeature knows it.
func (p *InProcessProvider) announce() {
	flags := p.flags()
	p.mu.Lock()
	defer p.mu.Unlock()
	status := flags.Status()
	if !p.following || status.State == p.announced {
		return
	}
	switch p.announced = status.State; status.State {
	case confman.FlagsReady:
		p.emit(openfeature.ProviderReady, openfeature.ProviderEventDetails{})
	case confman.FlagsStale:
		p.emit(openfeature.ProviderStale,
			openfeature.ProviderEventDetails{Message: status.Cause.Error()})
	case confman.FlagsMissing:
		p.emit(openfeature.ProviderError, openfeature.ProviderEventDetails{
			Message: status.Cause.Error(), ErrorCode: openfeature.ProviderNotReadyCode})
	}
}

func (p *InProcessProvider) follow() {
	p.mu.Lock()
	p.following = p.delay != nil
	p.mu.Unlock()
	p.announce()
}

// Init waits as Client.Flags does, and fails if there are no flags. The provider keeps trying.
func (p *InProcessProvider) Init(openfeature.EvaluationContext) error {
	status := p.flags().Status()
	p.Shutdown()
	p.mu.Lock()
	defer p.mu.Unlock()
	p.announced, p.delay = confman.FlagsReady, time.AfterFunc(firstEventDelay, p.follow)
	if status.State != confman.FlagsMissing {
		return nil
	}
	p.announced = status.State
	return &openfeature.ProviderInitError{ErrorCode: openfeature.ProviderNotReadyCode,
		Message: status.Cause.Error()}
}

// Shutdown ends the events of the status. The subscription belongs to the Client.
func (p *InProcessProvider) Shutdown() {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.delay != nil {
		p.delay.Stop()
	}
	p.delay, p.following = nil, false
}

// Metadata names the provider.
func (p *InProcessProvider) Metadata() openfeature.Metadata {
	return openfeature.Metadata{Name: "confman"}
}

// Hooks returns none.
func (p *InProcessProvider) Hooks() []openfeature.Hook { return nil }

// EventChannel delivers an event for each change of flags, and of their status.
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
