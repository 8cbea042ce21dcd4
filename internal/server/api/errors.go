package api

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"os"
	"strconv"
	"strings"

	"github.com/elliptics-registry/elliptics-registry/internal/images"
)

// These are the error codes of the OCI distribution specification, plus UNAVAILABLE from Docker's
// API.
const (
	codeBlobUnknown         = "BLOB_UNKNOWN"
	codeUploadInvalid       = "BLOB_UPLOAD_INVALID"
	codeUploadUnknown       = "BLOB_UPLOAD_UNKNOWN"
	codeDigestInvalid       = "DIGEST_INVALID"
	codeManifestBlobUnknown = "MANIFEST_BLOB_UNKNOWN"
	codeManifestInvalid     = "MANIFEST_INVALID"
	codeManifestUnknown     = "MANIFEST_UNKNOWN"
	codeNameInvalid         = "NAME_INVALID"
	codeNameUnknown         = "NAME_UNKNOWN"
	codeSizeInvalid         = "SIZE_INVALID"
	codeUnauthorized        = "UNAUTHORIZED"
	codeDenied              = "DENIED"
	codeUnsupported         = "UNSUPPORTED"
	codeTooManyRequests     = "TOOMANYREQUESTS"
	codeUnavailable         = "UNAVAILABLE"
	codeUnknown             = "UNKNOWN"
)

// retryAfter is the Retry-After for unavailable storage, in seconds.
const retryAfter = "5"

// maxMissing limits how many missing digests an error response lists.
const maxMissing = 100

// statusClientGone is nginx's status for a client that has disconnected. It appears only in logs.
const statusClientGone = 499

// Problem is an error response in the format of the specification.
type Problem struct {
	status int
	header http.Header
	items  []item
}

// item is one entry of the specification's list of errors.
type item struct {
	Code    string `json:"code"`
	Message string `json:"message"`
	Detail  any    `json:"detail,omitempty"`
}

func (p *Problem) Error() string { return p.items[0].Message }

func newProblem(status int, code, message string, detail any) *Problem {
	return &Problem{status: status, items: []item{{code, message, detail}}}
}

// Unavailable returns a 503 response with Retry-After, for a registry that temporarily cannot
// serve. detail may be nil. A Warning header repeats the message, because container clients discard
// the body of a 503.
func Unavailable(message string, detail any) *Problem {
	p := newProblem(http.StatusServiceUnavailable, codeUnavailable, message, detail)
	return p.with("Retry-After", retryAfter).with("Warning", "299 - "+strconv.QuoteToASCII(sentence(p)))
}

// Denied returns a 403 response with the code DENIED.
func Denied(message string) *Problem {
	return newProblem(http.StatusForbidden, codeDenied, message, nil)
}

func (p *Problem) with(key, value string) *Problem {
	if p.header == nil {
		p.header = http.Header{}
	}
	p.header.Set(key, value)
	return p
}

// detail returns the detail field of an error response: the repository, digest, tag, and upload ID
// of the request.
func (c *call) detail() any {
	d := map[string]string{}
	for key, value := range map[string]string{"name": c.route.name, "digest": c.digest.String(), "tag": c.tag} {
		if value != "" {
			d[key] = clip(value)
		}
	}
	if c.route.kind == kindUpload {
		d["upload"] = clip(c.route.ref)
	}
	if len(d) == 0 {
		return nil
	}
	return d
}

// problem converts an error to a response. An unknown error is a bug and results in 500.
func (c *call) problem(err error) *Problem {
	var (
		known   *Problem
		missing *images.MissingError
		used    *images.InUseError
		offset  *images.OffsetError
		rule    *images.PolicyError
		failure Failure
	)
	respond := func(status int, code string) *Problem {
		return newProblem(status, code, sentence(err), c.detail())
	}
	if reason := c.h.opt.Unavailable(err); reason != "" {
		c.log().Error("storage is unavailable", "error", err)
		return Unavailable(reason, c.detail())
	}
	switch {
	case errors.As(err, &known):
		return known
	case errors.As(err, &failure):
		return c.failure(failure)
	case errors.As(err, &missing):
		p := &Problem{status: http.StatusBadRequest}
		var remedy string
		if missing.HasPlatform {
			remedy = `; push all platforms, or allow partial indexes with "validation.manifests.indexes.platforms: none"`
		}
		for _, d := range missing.Digests[:min(len(missing.Digests), maxMissing)] {
			p.items = append(p.items, item{codeManifestBlobUnknown,
				"the manifest refers to a blob or manifest missing in this repository: " + d.String() + remedy, map[string]string{"digest": d.String()}})
		}
		return p
	case errors.Is(err, images.ErrBeingDeleted), errors.As(err, &used) && used.User == images.UnfinishedPush:
		return Unavailable(sentence(err), c.detail())
	case errors.As(err, &used) && used.Pending:
		if c.route.kind == kindManifest {
			return Unavailable(sentence(err), c.detail())
		}
		return respond(http.StatusMethodNotAllowed, codeUnsupported).with("Allow", c.allowed(http.MethodDelete))
	case errors.As(err, &used):
		message := used.Error()
		if c.route.kind == kindManifest {
			// Many tools try to delete a tag by deleting the manifest that it points to, so explain
			// how to delete only the tag.
			message = fmt.Sprintf("%s is part of index %s: delete that first; to remove only the tag, DELETE the tag instead of the digest", used.Digest, used.User)
		}
		p := newProblem(http.StatusMethodNotAllowed, codeUnsupported, message, map[string]string{"digest": used.Digest.String(), "user": used.User})
		return p.with("Allow", c.allowed(http.MethodDelete))
	case errors.As(err, &rule) && rule.Kept:
		return respond(http.StatusMethodNotAllowed, codeUnsupported).with("Allow", c.allowed(http.MethodDelete))
	case errors.As(err, &offset):
		return respond(http.StatusRequestedRangeNotSatisfiable, codeUploadInvalid).with("Range", uploadRange(offset.Want))
	case errors.Is(err, images.ErrNameInvalid):
		return respond(http.StatusBadRequest, codeNameInvalid)
	case errors.Is(err, images.ErrTagInvalid):
		return respond(http.StatusBadRequest, codeManifestInvalid)
	case errors.Is(err, images.ErrNameUnknown):
		return respond(http.StatusNotFound, codeNameUnknown)
	case errors.Is(err, images.ErrBlobUnknown):
		return respond(http.StatusNotFound, codeBlobUnknown)
	case errors.Is(err, images.ErrManifestUnknown), errors.Is(err, images.ErrTagUnknown):
		return respond(http.StatusNotFound, codeManifestUnknown)
	case errors.Is(err, images.ErrUploadUnknown):
		return respond(http.StatusNotFound, codeUploadUnknown)
	case errors.Is(err, images.ErrDigestInvalid), errors.Is(err, images.ErrDigestMismatch):
		return respond(http.StatusBadRequest, codeDigestInvalid)
	case errors.Is(err, images.ErrManifestInvalid):
		return respond(http.StatusBadRequest, codeManifestInvalid)
	case errors.Is(err, images.ErrTooLarge):
		return respond(http.StatusRequestEntityTooLarge, codeManifestInvalid)
	case errors.Is(err, images.ErrPrecondition):
		return respond(http.StatusPreconditionFailed, codeDenied)
	case errors.Is(err, images.ErrDenied):
		return respond(http.StatusForbidden, codeDenied)
	case c.body != nil && c.body.err != nil:
		return c.brokenBody()
	case errors.Is(err, context.DeadlineExceeded):
		c.log().Error("request timed out", "error", err)
		return Unavailable("the registry did not finish this request in time; try again shortly", c.detail())
	}
	c.log().Error("unexpected error", "error", err)
	return newProblem(http.StatusInternalServerError, codeUnknown, "internal error: see the log of the registry", c.detail())
}

// failure converts the failure of an upstream server to a response.
func (c *call) failure(f Failure) *Problem {
	status, message, retryAfter := f.Failure()
	code := codeUnavailable
	switch status {
	case http.StatusNotFound: // It is the client's mistake, which needs no warning.
		return newProblem(status, codeNameUnknown, message, c.detail())
	case http.StatusForbidden:
		code = codeDenied
	case http.StatusTooManyRequests:
		code = codeTooManyRequests
	}
	c.log().Warn("upstream server failed", "error", f)
	p := newProblem(status, code, message, c.detail())
	if retryAfter != "" {
		p = p.with("Retry-After", retryAfter)
	}
	return p
}

// brokenBody responds to a request whose body ended early or stalled.
func (c *call) brokenBody() *Problem {
	if errors.Is(c.body.err, errSize) {
		return newProblem(http.StatusBadRequest, codeSizeInvalid,
			fmt.Sprintf("the body does not have the %d bytes of Content-Range", c.body.size), c.detail())
	}
	if errors.Is(c.body.err, os.ErrDeadlineExceeded) {
		return newProblem(http.StatusRequestTimeout, codeUploadInvalid,
			fmt.Sprintf("the request stalled for %s", c.h.opt.StallTimeout), c.detail()).with("Connection", "close")
	}
	return newProblem(http.StatusBadRequest, codeUploadInvalid, "the request ended before its body was complete", c.detail())
}

// refused converts an error from Options.Authorize to an error response.
func (c *call) refused(err error) error {
	r, ok := errors.AsType[*Refusal](err)
	if !ok {
		return err
	}
	p := newProblem(http.StatusUnauthorized, codeUnauthorized, r.Message, c.detail())
	switch r.Status {
	case http.StatusForbidden:
		p.status, p.items[0].Code = r.Status, codeDenied
	case http.StatusTooManyRequests:
		p.status, p.items[0].Code = r.Status, codeTooManyRequests
	}
	if p.status == http.StatusUnauthorized && c.withholdsChallenge() {
		return c.insteadOfChallenge()
	}
	if p.items[0].Message == "" {
		p.items[0].Message = "authentication is required"
	}
	p.header = r.Header.Clone()
	return p
}

// fail sends an error response. If the response has already begun, it aborts the response instead,
// because the client could mistake an error message for content.
func (c *call) fail(err error) {
	if r := recorderOf(c.w); r != nil {
		r.RecordError(err)
	}
	reading := c.r.Method == http.MethodGet || c.r.Method == http.MethodHead
	if c.w.err != nil || c.body.cut() || c.r.Context().Err() != nil && (reading || errors.Is(err, context.Canceled)) {
		switch { // The client has disconnected or stopped reading, so no error can be sent.
		case c.w.status == 0:
			c.w.WriteHeader(statusClientGone)
		case c.r.ProtoMajor >= 2:
			panic(http.ErrAbortHandler) // In HTTP/2, this resets only this request's stream.
		}
		return // In HTTP/1, net/http itself closes the connection after an incomplete body.
	}
	if c.w.status != 0 {
		c.log().Error("incomplete response", "error", err)
		panic(http.ErrAbortHandler)
	}
	c.reportRefusal(err)
	c.send(c.problem(err))
}

func (c *call) send(p *Problem) {
	for _, key := range []string{"ETag", "Cache-Control", "Content-Range", "Accept-Ranges", "Content-Disposition", "Docker-Content-Digest", "Link", "Location"} {
		c.w.Header().Del(key) // These headers describe the content that could not be sent.
	}
	if c.route.kind == kindDelta {
		c.w.Header().Set("Cache-Control", "no-store")
	}
	p.ServeHTTP(c.w, c.r)
}

// ServeHTTP sends the problem.
func (p *Problem) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	h := w.Header()
	for key, values := range p.header {
		h[http.CanonicalHeaderKey(key)] = values
	}
	body, err := json.Marshal(map[string][]item{"errors": p.items})
	if err != nil {
		body = []byte(`{"errors":[{"code":"UNKNOWN","message":"unknown error"}]}`)
	}
	h.Set("Content-Type", "application/json")
	h.Set("Content-Length", strconv.Itoa(len(body)))
	w.WriteHeader(p.status)
	if r.Method != http.MethodHead {
		_, _ = w.Write(body)
	}
}

// sentence formats an error as one line of limited length.
func sentence(err error) string {
	s := strings.Join(strings.Fields(err.Error()), " ")
	if len(s) > 500 {
		s = strings.ToValidUTF8(s[:500], "") + "…"
	}
	return s
}
