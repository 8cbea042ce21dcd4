package mirror

import (
	"cmp"
	"context"
	"errors"
	"net/http"
	"slices"
	"sync"
	"time"

	"github.com/opencontainers/go-digest"

	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/replication/remote"
)

const (
	// maxWitnesses is how many tags a Mirror remembers for testing its upstream.
	maxWitnesses = 2
	// doubtLifetime is how long after the last failure an unconfirmed doubt ends.
	doubtLifetime = 5 * time.Minute
	// outageTestTimeout limits a test of upstream, so that the status does not wait for long.
	outageTestTimeout = 4 * time.Second
)

// doubt tracks whether upstream works. Clients often cannot tell: they get outdated tags from the
// cache, or a 403 or 404 that looks like their own mistake. A failed request therefore only raises
// a doubt, which Mirror.outage settles with its own requests.
type doubt struct {
	mu sync.Mutex
	// witnesses are tags of different repositories that upstream has served, the latest first.
	witnesses []images.ImageRef
	// lastFailed is the tag of the last failure. It is tested only if there are no witnesses.
	lastFailed images.ImageRef
	// first and last are the times of the failures since upstream last served a tag, or zero.
	first, last time.Time
	isConfirmed bool // the last test has failed
	// isNoRegistry is true if the last failure was a 404 that is not in a registry's format.
	isNoRegistry bool
}

// served records that upstream has served a tag.
func (d *doubt) served(tag images.ImageRef) {
	d.mu.Lock()
	defer d.mu.Unlock()
	others := slices.DeleteFunc(d.witnesses, func(w images.ImageRef) bool { return w.Repository == tag.Repository })
	d.witnesses = append([]images.ImageRef{tag}, others[:min(len(others), maxWitnesses-1)]...)
	d.first = time.Time{}
	d.isConfirmed = false
}

// failed records that a tag could not be resolved. isCached says whether upstream once served it.
func (d *doubt) failed(tag images.ImageRef, isCached bool, err error) {
	d.mu.Lock()
	defer d.mu.Unlock()
	isKnown := slices.ContainsFunc(d.witnesses, func(w images.ImageRef) bool { return w.Repository == tag.Repository })
	if isCached && !isKnown && len(d.witnesses) < maxWitnesses {
		d.witnesses = append(d.witnesses, tag)
	}
	if !d.isOpen() {
		d.first = time.Now()
	}
	d.last = time.Now()
	d.lastFailed = tag
	d.isNoRegistry = errors.Is(err, remote.ErrProxyNotFound)
}

// isOpen reports whether there is a doubt. The caller must hold d.mu.
func (d *doubt) isOpen() bool {
	return !d.first.IsZero() && (d.isConfirmed || time.Since(d.last) < doubtLifetime)
}

// outage returns why upstream serves nothing, or nil. It contacts upstream only if no tag could be
// resolved for the period grace.
func (m *Mirror) outage(ctx context.Context, grace time.Duration) error {
	d := &m.doubt
	d.mu.Lock()
	isDue := d.isOpen() && time.Since(d.first) >= grace
	witnesses := slices.Clone(d.witnesses)
	isNoRegistry := d.isNoRegistry
	lastFailed := d.lastFailed
	d.mu.Unlock()
	if !isDue {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, outageTestTimeout)
	defer cancel()
	err := m.testUpstream(ctx, witnesses, isNoRegistry)
	if err == nil && len(witnesses) == 0 {
		err = m.testUnknownTag(ctx, lastFailed)
	}

	d.mu.Lock()
	defer d.mu.Unlock()
	if err == nil {
		d.first = time.Time{}
	}
	d.isConfirmed = !d.first.IsZero()
	return err
}

// outageBehind returns the outage of upstream if err is a 404 or a denial that a proxy may have
// sent, and upstream serves nothing else either. Otherwise, it returns nil.
func (m *Mirror) outageBehind(ctx context.Context, err error) error {
	failed, isFailure := errors.AsType[*remote.Error](err)
	mayBeFromProxy := errors.Is(err, remote.ErrProxyNotFound) || (isFailure && failed.MayBeFromProxy())
	if !mayBeFromProxy {
		return nil
	}
	_, outage := m.coalesce(ctx, newTagTimeout, "test upstream", func(ctx context.Context) (any, error) {
		m.doubt.mu.Lock()
		witnesses := slices.Clone(m.doubt.witnesses)
		m.doubt.mu.Unlock()
		return nil, m.testUpstream(ctx, witnesses, true)
	})
	if errors.Is(outage, remote.ErrNotFound) {
		return m.notARegistry()
	}
	return outage
}

// unlessOutage returns err, or the outage of upstream if err only looks like "not found".
func (m *Mirror) unlessOutage(ctx context.Context, err error) error {
	if !errors.Is(err, remote.ErrProxyNotFound) {
		return err
	}
	return cmp.Or(m.outageBehind(ctx, err), err)
}

// notARegistry returns the failure for a 404 of a proxy. It is not remote.ErrNotFound.
func (m *Mirror) notARegistry() *remote.Error {
	return &remote.Error{Upstream: m.up.URL.Host, Status: http.StatusNotFound, Err: errors.New("the response is not from a registry")}
}

// testUpstream returns an error if upstream fails as a whole, or for all witnesses.
func (m *Mirror) testUpstream(ctx context.Context, witnesses []images.ImageRef, isNoRegistry bool) error {
	var failures []error
	for _, w := range witnesses {
		_, err := m.upstreamDigest(ctx, w.Repository, w.Tag)
		if err == nil {
			return nil
		}
		failed, isFailure := errors.AsType[*remote.Error](err)
		switch {
		case errors.Is(err, remote.ErrProxyNotFound):
			isNoRegistry = true
			failures = append(failures, err)
		case !isFailure, m.isWithdrawn(ctx, w.Repository, err), m.denialIn(ctx, w.Repository, err).isHidden: // The tag has vanished.
			isNoRegistry = false
		case failed.IsTransient() || failed.IsLimit() || failed.IsLoginRefused():
			return failed
		default:
			failures = append(failures, failed)
		}
	}
	if len(failures) > 0 && len(failures) == len(witnesses) {
		return failures[0]
	}
	err := m.up.Ping(ctx)
	if errors.Is(err, remote.ErrNotFound) && !isNoRegistry {
		return nil // A proxy hides the base path, and the registry behind it lacks the tags.
	}
	return err
}

// testUnknownTag tests upstream with a tag that it has never served. A 404 or a denial is then not
// an error, because the client may have mistyped the name.
func (m *Mirror) testUnknownTag(ctx context.Context, tag images.ImageRef) error {
	_, err := m.upstreamDigest(ctx, tag.Repository, tag.Tag)
	failed, isFailure := errors.AsType[*remote.Error](err)
	if !isFailure || failed.IsInvalidName() || (failed.IsDenied() && !failed.IsLoginRefused()) {
		return nil
	}
	return failed
}

// warnOfMissingLayer logs a blob that upstream denies or lacks, although one of its manifests lists
// the blob. Without that evidence, a broken blob store looks like a client's wrong digest.
func (m *Mirror) warnOfMissingLayer(ctx context.Context, repository string, d digest.Digest, cause error) {
	failed, isFailure := errors.AsType[*remote.Error](cause)
	isDenied := isFailure && failed.IsDenied() && failed.Refusal == ""
	if !isDenied && !errors.Is(cause, remote.ErrNotFound) {
		return
	}
	if _, isListed := m.listedSize(ctx, repository, d); isListed {
		m.opt.Logger.Warn("the upstream registry does not serve a layer of one of its images", "repository", repository, "digest", d, "error", cause)
	}
}
