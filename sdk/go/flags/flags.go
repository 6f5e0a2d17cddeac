// Package flags connects OpenFeature to a confman cluster. It is a separate module
// so that the confman package has no dependencies.
package flags

import (
	"errors"
	"net/http"

	"confman.invalid/confman"
	"github.com/open-feature/go-sdk-contrib/providers/ofrep"
	"github.com/open-feature/go-sdk/openfeature"
)

// NewProvider returns an OFREP provider that uses the client's endpoints, TLS settings,
// credentials and environment. Each of its evaluations is a request.
func NewProvider(client *confman.Client) *ofrep.Provider {
	// The transport replaces the scheme and host with those of an endpoint.
	return ofrep.NewProvider("http://confman.invalid", ofrep.WithClient(&http.Client{
		Transport: client.Transport(),
		CheckRedirect: func(*http.Request, []*http.Request) error {
			return http.ErrUseLastResponse
		},
	}))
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
