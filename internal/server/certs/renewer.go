package certs

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"log/slog"
	"math/rand/v2"
	"sync"
	"time"

	"github.com/elliptics-registry/elliptics-registry/internal/base/loop"
)

const (
	// Failed attempts are repeated with exponential backoff, because Let's Encrypt limits failed
	// validations to five per hour, and pauses a name that keeps failing more than once a day.
	firstBackoff = time.Minute
	maxBackoff   = 24 * time.Hour
	// urgentBackoff is the pause around the expiry, which stays within that hourly limit.
	urgentBackoff = 15 * time.Minute
	// maxRetryAfter limits how long a renewer waits when the CA's rate limit asks for a delay.
	maxRetryAfter = 24 * time.Hour
	// checkInterval is the longest sleep between two checks of a valid certificate. A single long
	// timer could fire too late, because timers do not account for system suspend or clock changes.
	checkInterval  = time.Hour
	attemptTimeout = 5 * time.Minute
)

var errAlreadyDue = errors.New("the new certificate is already due for renewal")

// renewer keeps one certificate valid.
type renewer struct {
	authority *authority
	name      string
	rsa       bool
	log       *slog.Logger
	// jitter is a random number in [0, 1) that slightly delays the renewal, so that machines that
	// share a cache directory do not renew at the same time.
	jitter    float64
	wake      chan struct{} // wakes the renewal loop before its timer fires
	attempted chan struct{} // closed after the first attempt to obtain the certificate

	// Only the renewal loop uses these two fields.
	suggested map[string]time.Time // the authority's time for the renewal, by certificateID
	nextQuery time.Time            // when to query the authority's renewal information again

	mu      sync.Mutex
	current *tls.Certificate // the certificate to serve, which may have expired; nil if there is none yet
	failure *Failure
}

func newRenewer(a *authority, name string, rsa bool, log *slog.Logger) *renewer {
	r := &renewer{
		authority: a, name: name, rsa: rsa, log: log, jitter: rand.Float64(),
		wake: make(chan struct{}, 1), attempted: make(chan struct{}), suggested: make(map[string]time.Time),
	}
	// Ignore the error: if the cached certificate is missing or unusable, run obtains a new one.
	r.current, _ = a.load(context.Background(), r.cacheKey())
	return r
}

func (r *renewer) cacheKey() string {
	if r.rsa {
		return r.name + "+rsa"
	}
	return r.name
}

// run renews the certificate until ctx ends.
func (r *renewer) run(ctx context.Context) {
	endFirstAttempt := sync.OnceFunc(func() { close(r.attempted) })
	defer endFirstAttempt()
	if r.rsa {
		select {
		case <-r.wake: // An RSA certificate is ordered only once a client needs it.
		case <-ctx.Done():
			return
		}
	}
	backoff := firstBackoff
	for {
		leaf, err := r.refresh(ctx)
		if ctx.Err() != nil {
			return
		}
		var delay time.Duration
		if err == nil {
			r.setFailure(nil)
			delay = min(r.untilRenewal(leaf), checkInterval)
			backoff = firstBackoff
		} else {
			failure := explain(err, r.name, r.authority.options)
			r.setFailure(failure)
			delay = max(r.limitBackoff(backoff, time.Now()), min(failure.retryAfter, maxRetryAfter))
			backoff = min(2*backoff, maxBackoff)
			r.log.Error(failure.Cause+"; "+failure.Remedy, "retry_in", delay.Round(time.Second).String())
		}
		endFirstAttempt()
		select {
		case <-time.After(delay):
		case <-r.wake:
		case <-ctx.Done():
			return
		}
	}
}

// limitBackoff shortens a pause, so that several attempts remain before the certificate expires.
func (r *renewer) limitBackoff(backoff time.Duration, now time.Time) time.Duration {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.current == nil {
		return backoff
	}
	// After the expiry, the pauses grow again.
	return min(backoff, max(r.current.Leaf.NotAfter.Sub(now).Abs()/4, urgentBackoff))
}

// refresh obtains a new certificate if the current one is missing or due for renewal, and makes
// sure that the certificate is stored in the cache directory.
func (r *renewer) refresh(ctx context.Context) (*x509.Certificate, error) {
	ctx, cancel := context.WithTimeout(ctx, attemptTimeout)
	defer cancel()
	r.queryRenewalTime(ctx)
	// Another machine that shares the cache may have renewed the certificate.
	if cached, err := r.authority.load(ctx, r.cacheKey()); err == nil && r.isFresh(ctx, cached) {
		r.setCertificate(cached)
		r.authority.recordOrigin(ctx, r.cacheKey(), cached.Leaf) // Earlier versions did not.
		return cached.Leaf, nil
	}
	cert := r.certificate()
	if !r.isFresh(ctx, cert) {
		var err error
		if cert, err = r.authority.obtain(ctx, r.name, r.rsa); err != nil {
			return nil, err
		}
		r.setCertificate(cert) // Serve the new certificate even if storing it in the cache fails below.
		r.log.Info("obtained a certificate", "name", r.name, "expires", cert.Leaf.NotAfter.Format(time.RFC3339))
		// An authority that calls every certificate due must not cause a stream of orders.
		r.nextQuery = time.Now().Add(checkInterval)
	}
	if !r.isFresh(ctx, cert) {
		return nil, errAlreadyDue
	}
	if err := r.authority.store(ctx, r.cacheKey(), cert); err != nil {
		return nil, err
	}
	r.authority.recordOrigin(ctx, r.cacheKey(), cert.Leaf)
	return cert.Leaf, nil
}

// isFresh reports whether a certificate needs no replacement yet.
func (r *renewer) isFresh(ctx context.Context, cert *tls.Certificate) bool {
	if cert == nil || cert.Leaf.VerifyHostname(r.name) != nil {
		return false
	}
	return r.untilRenewal(cert.Leaf) > 0 && !r.authority.isForeign(ctx, r.cacheKey(), cert.Leaf)
}

// queryRenewalTime periodically asks the authority when to renew the current certificate. If that
// fails, the certificate is still renewed before it expires.
func (r *renewer) queryRenewalTime(ctx context.Context) {
	cert := r.certificate()
	if time.Now().Before(r.nextQuery) || !r.isFresh(ctx, cert) {
		return
	}
	r.nextQuery = time.Now().Add(defaultQueryInterval)
	info, err := r.authority.renewalInfo(ctx, cert.Leaf)
	if err != nil && ctx.Err() == nil {
		r.log.Info("cannot ask the authority when to renew the certificate", "name", r.name, "error", err)
	}
	if info != nil {
		window := info.SuggestedWindow
		offset := time.Duration(r.jitter * float64(window.End.Sub(window.Start)))
		r.suggested[certificateID(cert.Leaf)] = window.Start.Add(offset)
		r.nextQuery = time.Now().Add(info.queryInterval)
	}
}

// untilRenewal returns the time until a certificate is due for renewal. A certificate is due a
// margin before it expires. The margin is a third of its lifetime, but at most 30 days. r.jitter
// delays the renewal by up to 1% of that margin. The authority can ask for an earlier renewal.
func (r *renewer) untilRenewal(leaf *x509.Certificate) time.Duration {
	margin := min(leaf.NotAfter.Sub(leaf.NotBefore)/3, 30*24*time.Hour)
	jitter := time.Duration(r.jitter * float64(margin/100))
	left := time.Until(leaf.NotAfter) - margin + jitter
	if suggested, ok := r.suggested[certificateID(leaf)]; ok {
		return min(left, time.Until(suggested))
	}
	return left
}

// await returns the current certificate, or nil if there is no valid certificate. Before it returns
// nil, it waits until the first attempt to obtain a certificate has finished, or until ctx ends.
func (r *renewer) await(ctx context.Context) *tls.Certificate {
	select {
	case <-r.attempted:
		return r.certificate()
	default:
	}
	if r.rsa {
		r.wakeUp()
	}
	if r.certificate() == nil {
		select {
		case <-r.attempted:
		case <-ctx.Done():
		}
	}
	return r.certificate()
}

func (r *renewer) wakeUp() { loop.Wake(r.wake) }

// certificate returns the current certificate, or nil if it is missing or has expired.
func (r *renewer) certificate() *tls.Certificate {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.current == nil || time.Now().After(r.current.Leaf.NotAfter) {
		return nil
	}
	return r.current
}

func (r *renewer) setCertificate(cert *tls.Certificate) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.current = cert
}

func (r *renewer) setFailure(f *Failure) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.failure = f
}

func (r *renewer) status() Status {
	s := Status{Name: r.name}
	if cert := r.certificate(); cert != nil {
		s.Leaf = cert.Leaf
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	s.Failure = r.failure
	return s
}
