// Package httperr interprets the failures of an HTTP client.
package httperr

import (
	"errors"
	"net/url"
	"strings"
)

var errBadRedirect = errors.New("the response redirects to a malformed URL")

// WithoutURL returns the cause that a *url.Error wraps, so that the message omits the request's
// URL, which may contain a password, a signature, or the secret of a webhook. It returns other
// errors unchanged.
func WithoutURL(err error) error {
	failed, ok := errors.AsType[*url.Error](err)
	switch {
	case !ok:
		return err
	case strings.HasPrefix(failed.Err.Error(), "failed to parse Location header"): // net/http has no type for this error.
		return errBadRedirect
	}
	return failed.Err
}
