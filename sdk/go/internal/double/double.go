// Package double lets confmantest create a Client without adding to the API of package confman.
package double

import "net/http"

// NewClient returns a *confman.Client that sends every request to server, and reads no environment
// variables. Package confman sets it.
var NewClient func(server http.RoundTripper, project string, onError func(error),
	onTrack func(metric string, user map[string]any, value float64)) any
