// Package flags connects OpenFeature to a confman cluster. It is a separate module
// so that the confman package has no dependencies.
package flags

import (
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
// for it. It waits for the flags as Client.Flags does.
func Setup(client *confman.Client) (*openfeature.Client, error) {
	if err := openfeature.SetProviderAndWait(NewInProcessProvider(client)); err != nil {
		return nil, err
	}
	return openfeature.NewDefaultClient(), nil
}
