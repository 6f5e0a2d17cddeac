// Package flags connects OpenFeature to a confman cluster. It is a separate module
// so that the confman package has no dependencies.
package flags

import (
	"context"
	"errors"
	"net/http"

	"confman.invalid/confman"
	"github.com/open-feature/go-sdk-contrib/providers/ofrep"
	"github.com/open-feature/go-sdk/openfeature"
)

type tracker struct{ client *confman.Client }

// Track passes the value of the details to Client.Track. Errors go to Options.OnError.
func (t tracker) Track(_ context.Context, metric string, user openfeature.EvaluationContext,
	details openfeature.TrackingEventDetails) {
	fields := user.Attributes() // a copy
	if user.TargetingKey() != "" {
		fields[openfeature.TargetingKey] = user.TargetingKey()
	}
	_ = t.client.Track(metric, fields, details.Value())
}

// RemoteProvider is OpenFeature's OFREP provider, with tracking.
type RemoteProvider struct {
	*ofrep.Provider
	tracker
}

// NewProvider returns an OFREP provider that uses the client's endpoints, TLS settings,
// credentials and environment. Each of its evaluations is a request.
func NewProvider(client *confman.Client) *RemoteProvider {
	// The transport replaces the scheme and host with those of an endpoint.
	provider := ofrep.NewProvider("http://confman.invalid", ofrep.WithClient(&http.Client{
		Transport: client.Transport(),
		CheckRedirect: func(*http.Request, []*http.Request) error {
			return http.ErrUseLastResponse
		},
	}))
	return &RemoteProvider{provider, tracker{client}}
}

// Setup makes NewInProcessProvider(client) OpenFeature's default provider, and returns a client
// for it. It waits for the flags as Client.Flags does. It does not fail without them; the provider's
// status is ERROR then.
func Setup(client *confman.Client) (*openfeature.Client, error) {
	provider := NewInProcessProvider(client)
	err := openfeature.SetProviderAndWait(provider)
	var missing *openfeature.ProviderInitError
	if errors.As(err, &missing) {
		// After a failed Init, only SetProvider listens for the event that the flags have arrived.
		err = openfeature.SetProvider(provider)
	} else if err == nil {
		provider.follow()
	}
	if err != nil {
		return nil, err
	}
	return openfeature.NewDefaultClient(), nil
}
