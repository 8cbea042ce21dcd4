package s3

import (
	"net/http"
	"time"
)

// SetDownloadTimeout replaces downloadTimeout for a client.
func SetDownloadTimeout(c Client, d time.Duration) { c.(*client).downloadTimeout = d }

// NewWithTransport is New for a test that must not use the network.
func NewWithTransport(opt Options, transport http.RoundTripper) (Client, error) {
	return newClient(opt, transport)
}
