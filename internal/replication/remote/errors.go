package remote

import (
	"bytes"
	"cmp"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"slices"
	"strings"

	"oras.land/oras-go/v2/registry/remote/auth"
	"oras.land/oras-go/v2/registry/remote/errcode"

	"github.com/elliptics-registry/elliptics-registry/internal/base/httperr"
	"github.com/elliptics-registry/elliptics-registry/internal/images"
)

// ErrNotFound stands for status 404 from upstream.
var ErrNotFound = errors.New("not found")

// errManifestUnknown is a 404 with the code MANIFEST_UNKNOWN, or with Quay's code TAG_EXPIRED.
var errManifestUnknown = fmt.Errorf("%w", ErrNotFound)

// errHarborNotFound is a 404 with the code NOT_FOUND. Harbor sends this code both for a missing
// manifest and for a missing repository.
var errHarborNotFound = fmt.Errorf("%w", ErrNotFound)

// ErrProxyNotFound is a 404 whose body is not in a registry's error format. Reverse proxies send
// such a response when the registry behind them is down.
var ErrProxyNotFound = fmt.Errorf("%w, but the response is not from a registry", ErrNotFound)

// errRedirectTarget marks the failure of a server to which upstream redirected a request.
var errRedirectTarget = errors.New("it redirects to another server, which fails")

// redirectError wraps errRedirectTarget, and names the server.
type redirectError struct {
	error
	host string
}

func (e redirectError) Unwrap() error { return e.error }

func (u *Endpoint) redirectFailed(r *http.Request, err error) error {
	return redirectError{fmt.Errorf("%w: %w", errRedirectTarget, err), u.redact(r.URL.Host, nil)}
}

// Error means that upstream is unreachable, or that its response is unusable. Content that does not
// exist is reported with other errors.
type Error struct {
	Upstream   string // host of the upstream registry
	Status     int    // HTTP status; 0 if there was no valid response
	RetryAfter string // Retry-After header of the response, if any
	Err        error

	// Sent describes an unusable response with status 200. It completes the sentence "the upstream
	// registry sent ...", and is empty for other failures.
	Sent string
	// Refusal is the explanation that the registry gave when it denied a request with status 403,
	// or with status 412, which Harbor sends for policy violations. It is empty for other failures.
	Refusal      string
	invalidName  string // the registry's explanation, if it refuses the repository's name with status 400
	unreachable  bool   // upstream does not respond to any request
	unchallenged bool   // the status is 401, but the response does not say how to log in
	badLogin     bool   // see IsLoginRefused
	noToken      bool   // see IsTokenRefused
}

func (e *Error) Error() string { return e.Upstream + ": " + e.Err.Error() }

func (e *Error) Unwrap() error { return e.Err }

// Is makes the refusal of another registry's block match images.ErrBlocked.
func (e *Error) Is(target error) bool {
	return target == images.ErrBlocked && strings.Contains(e.Refusal, target.Error())
}

// RedirectHost returns the host to which upstream has redirected the request that failed, or "".
func (e *Error) RedirectHost() string {
	redirect, _ := errors.AsType[redirectError](e.Err)
	return redirect.host
}

// Failure returns the response that the mirror sends to its client for this error. A 401 from
// upstream becomes a 403, because it concerns the mirror's credentials and not the client's.
func (e *Error) Failure() (status int, message, retryAfter string) {
	mirrored := "the upstream registry " + e.Upstream
	switch {
	case e.IsProxyFailure():
		return e.gatewayStatus(), "the cache's HTTP proxy " + e.proxyFault() + ", so " + mirrored + " cannot be reached", ""
	case e.Refusal != "":
		return http.StatusForbidden, mirrored + " denies the request: " + e.Refusal, ""
	case e.IsInvalidName():
		return http.StatusNotFound, mirrored + " refuses the name: " + e.invalidName, ""
	case e.IsDenied():
		return http.StatusForbidden, mirrored + " denies access to this cache, or does not have it", ""
	case e.Status == http.StatusTooManyRequests:
		return e.Status, mirrored + " limits the number of requests", e.RetryAfter
	case e.Status == http.StatusServiceUnavailable:
		return e.Status, mirrored + " is not available", e.RetryAfter
	case e.Status != 0:
		return http.StatusBadGateway, fmt.Sprintf("%s returned status %d", mirrored, e.Status), ""
	}
	if e.timeout() {
		return http.StatusGatewayTimeout, mirrored + " does not respond", ""
	}
	return http.StatusBadGateway, mirrored + " " + e.fault(), ""
}

// fault explains why there was no usable response. It returns a phrase such as "cannot be reached",
// which the caller appends to the registry's name.
func (e *Error) fault() string {
	var broken *net.OpError
	switch {
	case e.Sent != "":
		return "sent " + e.Sent
	case errors.As(e.Err, new(*tls.CertificateVerificationError)):
		return "has a certificate that this cache does not trust"
	case errors.Is(e.Err, io.ErrUnexpectedEOF), errors.Is(e.Err, io.EOF), errors.As(e.Err, &broken) && broken.Op != "dial":
		return "closed the connection before its response was complete"
	}
	return "cannot be reached"
}

// describeContent describes unexpected content for an error message. instead names the expected
// content. For example, if instead is "a manifest", the result may be "a web page instead of a
// manifest".
func describeContent(content []byte, instead string) string {
	if text := bytes.TrimSpace(content); len(text) > 0 && text[0] == '<' { // such as a login or maintenance page
		return "a web page instead of " + instead
	}
	return "something other than " + instead
}

// IsLimit reports whether the upstream registry has refused the request because of its rate limit.
// A 429 from a server to which upstream has redirected the request does not count.
func (e *Error) IsLimit() bool {
	return e.Status == http.StatusTooManyRequests && !errors.Is(e.Err, errRedirectTarget)
}

// IsUnavailable reports whether the registry is unreachable or is rate-limiting requests, so that
// requests for other content would fail too.
func (e *Error) IsUnavailable() bool { return e.unreachable || e.IsLimit() }

// IsTransient reports whether the failure is of a kind that is often temporary: there was no valid
// response, or the status was 5xx. A rate limit does not count (see IsLimit).
func (e *Error) IsTransient() bool {
	return e.Status == 0 || e.Status >= http.StatusInternalServerError
}

// IsFinal reports whether the same request would fail again, even after a pause.
func (e *Error) IsFinal() bool {
	return e.Sent != "" || !e.IsTransient() && e.Status != http.StatusTooManyRequests
}

// IsFinal reports whether an error is an *Error for which a retry would not help.
func IsFinal(err error) bool {
	e, ok := errors.AsType[*Error](err)
	return ok && e.IsFinal()
}

// IsDenied reports whether the registry has rejected the credentials, or requires a login.
func (e *Error) IsDenied() bool {
	return e.Status == http.StatusUnauthorized || e.Status == http.StatusForbidden
}

// IsInvalidName reports whether the registry can have no repository with the requested name, as
// with a name without a project in Harbor. That never proves a deletion.
func (e *Error) IsInvalidName() bool { return e.invalidName != "" }

// IsLoginRefused reports whether the registry has rejected the configured credentials themselves.
// In contrast, IsDenied is also true for a repository that is private or does not exist.
func (e *Error) IsLoginRefused() bool { return e.badLogin }

// MayBeFromProxy reports whether a denial is not in a registry's format, as with a firewall's.
func (e *Error) MayBeFromProxy() bool {
	return e.unchallenged || (e.Status == http.StatusForbidden && e.Refusal == "" && !e.noToken)
}

// IsTokenRefused reports whether the token server has denied a token, as GHCR's does for a
// repository that is private or does not exist.
func (e *Error) IsTokenRefused() bool { return e.noToken }

func (e *Error) timeout() bool {
	var timeout net.Error
	return errors.Is(e.Err, context.DeadlineExceeded) || errors.As(e.Err, &timeout) && timeout.Timeout()
}

// Failed converts an error of the HTTP client into an *Error. It removes the URL from the error,
// because the URL may be signed and grant access to a blob.
func (u *Endpoint) Failed(err error) *Error {
	e := &Error{Upstream: u.URL.Host, Err: httperr.WithoutURL(err)}
	var response *errcode.ErrorResponse // an error response from the token server
	switch {
	case errors.As(err, &response):
		if response.URL != nil {
			e.RetryAfter, _ = u.retryAfter.Get(response.URL.Host + response.URL.Path)
		}
		details := slices.Clone(response.Errors) // Requests for the same token share the response.
		// Remove credentials from the error codes before the message is formatted. Formatting
		// converts the codes to lower case, after which redact would not recognize a secret in
		// them.
		for i := range details {
			details[i].Code = u.redact(details[i].Code, nil)
		}
		e.Status = response.StatusCode
		e.Err = fmt.Errorf("its token server responds with %s", http.StatusText(e.Status))
		if len(details) > 0 {
			e.Err = fmt.Errorf("%w: %w", e.Err, details)
		}
		e.badLogin = u.credentials != nil && e.Status == http.StatusUnauthorized
		e.noToken = e.IsDenied()
	case errors.Is(err, errTokenRefused):
		e.Status, e.Err = http.StatusUnauthorized, errTokenRefused
	case errors.Is(err, auth.ErrBasicCredentialNotFound):
		e.badLogin = u.credentials != nil
		e.Status, e.Err = http.StatusUnauthorized, errors.New("it requires a password: "+u.loginHint)
		return e
	}
	e.Err = redactedError{e.Err, u.redact(e.Err.Error(), nil)}
	return e
}

// redactedError wraps an error whose message may quote a response, and so may contain credentials.
// Its Error method returns that message with the credentials removed.
type redactedError struct {
	error
	text string
}

func (e redactedError) Error() string { return e.text }

func (e redactedError) Unwrap() error { return e.error }

// refused returns the error for an unexpected response.
func (u *Endpoint) refused(resp *http.Response) error {
	code, detail, known := errorMessage(resp)
	if resp.StatusCode == http.StatusNotFound {
		switch direct := !u.isRedirected(resp.Request); {
		case direct && (code == "MANIFEST_UNKNOWN" || code == "TAG_EXPIRED"):
			return errManifestUnknown
		case direct && code == "NOT_FOUND":
			return errHarborNotFound
		case known || resp.Request.Method == http.MethodHead:
			return ErrNotFound
		}
		return ErrProxyNotFound
	}
	detail = u.redact(detail, resp.Request.Header)
	detail = detail[:min(len(detail), 200)]
	text := http.StatusText(resp.StatusCode)
	if detail != "" {
		text += ": " + detail
	}
	e := &Error{
		Upstream: u.URL.Host, Status: resp.StatusCode, RetryAfter: resp.Header.Get("Retry-After"),
		Err: fmt.Errorf("status %d %s", resp.StatusCode, strings.TrimSpace(text)),
	}
	switch {
	case u.isRedirected(resp.Request):
		e.Err = u.redirectFailed(resp.Request, e.Err)
	case e.Status == http.StatusUnauthorized:
		e.unchallenged = resp.Header.Get("Www-Authenticate") == ""
		e.badLogin = u.isLoginRefused(resp)
	case e.Status == http.StatusBadRequest && (code == "NAME_INVALID" || strings.Contains(detail, "invalid repository name")):
		e.invalidName = cmp.Or(strings.ToValidUTF8(detail, "?"), text)
	case known && (e.Status == http.StatusForbidden || e.Status == http.StatusPreconditionFailed):
		e.Refusal = cmp.Or(strings.ToValidUTF8(detail, "?"), text)
	}
	return e
}
