package api

import (
	"context"
	"encoding/json"
	"io"
	"net/http"
	"strings"
)

// inProcessHeader marks the requests of NewRequestFor, so that they are never held.
const inProcessHeader = "Elliptics-In-Process"

// NewRequestFor returns a request that the registry sends to its own API for the sender of caller.
// prefix is the path before /v2/, and target is the path and the query after it. The request has
// none of the caller's credentials.
func NewRequestFor(ctx context.Context, caller *http.Request, method, prefix, target string, body io.Reader) (*http.Request, error) {
	r, err := http.NewRequestWithContext(ctx, method, "/v2/"+target, body)
	if err != nil {
		return nil, err
	}
	r.URL.Path = strings.TrimRight(prefix, "/") + r.URL.Path
	r.Header.Set("User-Agent", caller.UserAgent())
	r.Header.Set(inProcessHeader, "1")
	// Webhooks derive the client's address and the registry's URL from these.
	for name, values := range caller.Header {
		if name == "Forwarded" || strings.HasPrefix(name, "X-Forwarded-") {
			r.Header[name] = values
		}
	}
	r.TLS = caller.TLS
	r.Host = caller.Host
	r.RemoteAddr = caller.RemoteAddr
	return r, nil
}

// ErrorMessage returns the first message in the body of an error response, or "" if it has none.
func ErrorMessage(body []byte) string {
	var failure struct{ Errors []struct{ Message string } }
	if json.Unmarshal(body, &failure) != nil || len(failure.Errors) == 0 {
		return ""
	}
	return failure.Errors[0].Message
}
