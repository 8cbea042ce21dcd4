package remote

import (
	"context"
	"errors"
	"maps"
	"net/http"
	"sync/atomic"
	"time"

	"github.com/opencontainers/go-digest"

	"github.com/elliptics-registry/elliptics-registry/internal/base/sleep"
)

const (
	// rangeAttempts is how many requests in a row may add no bytes to a range before it has failed.
	rangeAttempts = 3
	// maxOutagePause is the longest pause between two attempts to use a broken link.
	maxOutagePause = 2 * time.Second
)

// blobSource sends the requests of one download. It is safe for concurrent use.
type blobSource struct {
	up         *Endpoint
	repository string
	digest     digest.Digest

	target atomic.Pointer[http.Request] // upstream's last redirect to another host, or nil
}

// open implements Endpoint.Blob.
func (s *blobSource) open(ctx context.Context, offset, length int64) (*body, error) {
	return s.up.openBlob(ctx, s.digest, offset, length, func(ctx context.Context, header http.Header) (*http.Response, error) {
		resp, err := s.up.do(ctx, http.MethodGet, s.repository, "blobs/"+s.digest.String(), nil, header)
		if err != nil {
			return nil, err
		}
		if err := s.up.checkBlobResponse(resp, s.digest); err != nil {
			return nil, err
		}
		return resp, nil
	})
}

// reopen opens a stream in the middle of a download. It waits up to requestTimeout for the end of a
// rate limit, which the download's own ranges may have exhausted, and up to maxOutage for a broken
// link.
func (s *blobSource) reopen(ctx context.Context, offset int64, maxOutage time.Duration) (_ *body, hadOutage bool, err error) {
	began := time.Now()
	for pause := firstRetryPause; ; pause = min(2*pause, maxRetryPause) {
		stream, err := s.open(ctx, offset, 0)
		var wait, limit time.Duration
		switch {
		case isTooManyRequests(err):
			wait = max(pause, burstPause, s.up.limits.wait(blobRequest))
			limit = requestTimeout
		case isBreak(err):
			hadOutage = true
			wait = min(pause, maxOutagePause)
			limit = maxOutage
		default:
			return stream, hadOutage, err
		}
		if time.Since(began)+wait > limit {
			return nil, hadOutage, err
		}
		if err := sleep.For(ctx, wait); err != nil {
			return nil, hadOutage, err
		}
	}
}

// fetch fills a range. After a break, it requests only the missing bytes.
func (s *blobSource) fetch(ctx context.Context, r *bufferedRange) error {
	ctx, end := s.up.limits.beginRange(ctx)
	defer end()
	for failures := 0; ; {
		missing := r.missing()
		content, err := s.up.openBlob(ctx, s.digest, r.end-missing, missing, s.requestRange)
		if err == nil {
			err = r.fill(content)
			_ = content.Close()
		}
		if isTooManyRequests(err) {
			s.up.limits.pauseRanges()
			return err
		}
		failures++
		if missing-r.missing() > int64(s.up.minProgress) {
			failures = 0
		}
		if err == nil || IsFinal(err) || failures == rangeAttempts {
			return err
		}
		if err := sleep.For(ctx, firstRetryPause); err != nil {
			return err
		}
	}
}

// requestRange prefers the target of the last redirect, which spares upstream's rate limit. If the
// target fails, as it does when its signature has expired, requestRange asks upstream again.
func (s *blobSource) requestRange(ctx context.Context, header http.Header) (*http.Response, error) {
	ctx = withoutExtension(ctx) // Upstream has begun to send the blob, so it has no reason to be slow.
	if target := s.target.Load(); target != nil {
		resp, err := s.requestTarget(ctx, target, header)
		if err == nil || isTooManyRequests(err) {
			return resp, err
		}
		s.target.CompareAndSwap(target, nil)
	}
	// A range is optional, so its refusal must not pause other downloads, as it would with send.
	name := s.up.wireName(s.repository)
	resp, err := s.up.sendNow(ctx, http.MethodGet, name, s.up.URL.JoinPath("v2", name, "blobs", s.digest.String()), header)
	if err != nil {
		return nil, err
	}
	if resp.StatusCode != http.StatusPartialContent {
		resp.Body.Close()
		return nil, &Error{Upstream: s.up.URL.Host, Sent: "a whole blob instead of a range", Err: errors.New("it ignores ranges")}
	}
	s.rememberTarget(resp)
	return resp, nil
}

// requestTarget repeats a redirected request for another range. The clone has no credentials and
// keeps its chain of redirects, so the transport treats it like the original.
func (s *blobSource) requestTarget(ctx context.Context, target *http.Request, header http.Header) (*http.Response, error) {
	req := target.Clone(ctx)
	maps.Copy(req.Header, header)
	resp, err := s.up.http.Do(req)
	if err != nil {
		return nil, s.up.Failed(err)
	}
	if resp.StatusCode != http.StatusPartialContent {
		defer resp.Body.Close()
		return nil, s.up.refused(resp)
	}
	return resp, nil
}

func (s *blobSource) rememberTarget(resp *http.Response) {
	if s.up.isOtherHost(resp.Request.URL) {
		s.target.Store(resp.Request)
	}
}

// isBreak reports whether a connection has failed, rather than upstream refusing a request.
func isBreak(err error) bool {
	failed, ok := errors.AsType[*Error](err)
	return ok && failed.Status == 0 && failed.Sent == "" && !errors.Is(err, context.Canceled)
}

// isTooManyRequests is like Error.IsLimit, but includes the targets of redirects.
func isTooManyRequests(err error) bool {
	refused, ok := errors.AsType[*Error](err)
	return ok && refused.Status == http.StatusTooManyRequests
}
