package mirror

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"net/netip"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/opencontainers/go-digest"
	"golang.org/x/sync/semaphore"
	"golang.org/x/sync/singleflight"

	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/images/gc"
)

// Options configure a Mirror. URL is required.
type Options struct {
	// Name is the first part of names in the storage, as docker.io, if that has
	// images of several registries; "": it has those of this one alone.
	Name string
	// Private reports whether a repository may be served although the mirrored
	// registry refuses it to clients without a login; nil: all may.
	Private func(repository string) bool
	// Dial replaces the dialer, and Lookup the resolver, in tests.
	Dial   func(ctx context.Context, network, address string) (net.Conn, error)
	Lookup func(ctx context.Context, network, host string) ([]netip.Addr, error)
	URL    string // of the mirrored registry, such as https://registry-1.docker.io
	// Aliases are further names that clients have for it, as hosts with or without
	// a port: those of a registry that it mirrors itself.
	Aliases []string
	// Credentials returns the user and the password for it; nil: there are none. It
	// is called for each request; refused reports that the last ones did not do.
	Credentials func(ctx context.Context, refused bool) (user, password string, err error)
	// CheckInterval is how long a tag that is here is served before it is compared
	// with the mirrored registry again, for all clients; 0: each request compares it.
	CheckInterval time.Duration
	// FollowDeletions deletes a tag when the mirrored registry no longer has it.
	// Otherwise the tag stays as long as people pull it.
	FollowDeletions bool
	// MaxManifest bounds a manifest in bytes; default 4 MiB.
	MaxManifest int64
	// ReadOnly disables storing: missing content is only passed on.
	ReadOnly bool
	// Space bounds what is kept; nil: there is no bound.
	Space *gc.Cache
	// Logger is for the operator; default: none.
	Logger *slog.Logger
}

const (
	// newTagTimeout bounds how long the mirrored registry may take to say what a tag
	// is, and knownTagTimeout how long if the tag is here as it was.
	newTagTimeout   = 60 * time.Second
	knownTagTimeout = 5 * time.Second
	// maxConcurrentReads bounds the manifests and lists that are read at the same time, and
	// so the memory that they take.
	maxConcurrentReads = 32
)

// Mirror is a Store with the content of another registry. It is safe for
// concurrent use.
type Mirror struct {
	*images.Store
	opt       Options
	cache     cache
	up        *upstream
	anonymous *upstream // the same without a login; nil: see Options.Private
	numbers   numbers

	reading                                *semaphore.Weighted
	fetching                               *semaphore.Weighted // downloads
	flights                                singleflight.Group  // requests for manifests and lists
	recent                                 cachedList
	brokenUploads                          expiringMap[string]        // uploads of blobs whose download broke off
	notKept                                expiringMap[struct{}]      // blobs that are not kept
	blockedTags                            expiringMap[digest.Digest] // what tags point to upstream that is blocked
	loggedDeletions                        expiringMap[struct{}]      // tags whose deletion upstream was logged
	public                                 expiringMap[struct{}]      // repositories that need no login
	attachments                            attachments
	blocks                                 *blocks
	knownTagTimeout, resumeTime, wrongTime time.Duration // the constants, but for tests
	partWait                               time.Duration // maxPartWait, but for tests

	ctx  context.Context // of what outlives a request
	stop context.CancelFunc

	mu        sync.Mutex
	closed    bool
	wg        sync.WaitGroup
	downloads map[string]*download // by repository and digest
	updates   map[string]*update   // by repository and tag
}

// New returns a Mirror that caches content in store.
func New(store *images.Store, opt Options) (*Mirror, error) {
	if opt.MaxManifest <= 0 {
		opt.MaxManifest = 4 << 20
	}
	if opt.Logger == nil {
		opt.Logger = slog.New(slog.DiscardHandler)
	}
	up, err := newUpstream(opt)
	if err != nil {
		return nil, err
	}
	m := &Mirror{Store: store, blocks: &blocks{store: store, log: opt.Logger}, cache: cache{store, opt.Name, opt.Space}, opt: opt, up: up, knownTagTimeout: knownTagTimeout, resumeTime: resumeTime, wrongTime: wrongBlobTime, partWait: maxPartWait, reading: semaphore.NewWeighted(maxConcurrentReads), fetching: semaphore.NewWeighted(maxDownloads), downloads: make(map[string]*download), updates: make(map[string]*update)}
	if opt.Private != nil && opt.Credentials != nil {
		opt.Credentials = nil
		if m.anonymous, err = newUpstream(opt); err != nil {
			return nil, err
		}
	}
	m.attachments.m = m
	m.ctx, m.stop = context.WithCancel(context.Background())
	return m, nil
}

// Close stops downloads, and waits for them. They stay as unfinished uploads.
func (m *Mirror) Close() {
	m.mu.Lock()
	m.closed = true
	m.mu.Unlock()
	m.stop()
	m.wg.Wait()
	m.up.close()
	if m.anonymous != nil {
		m.anonymous.close()
	}
}

// background runs f until it ends or the Mirror is closed. It returns false if
// the Mirror is already closed.
func (m *Mirror) background(f func(context.Context)) bool {
	m.mu.Lock()
	defer m.mu.Unlock()
	if !m.closed {
		m.wg.Go(func() { f(m.ctx) })
	}
	return !m.closed
}

// Pulled records the day of a pull.
func (m *Mirror) Pulled(repository string, d digest.Digest) {
	m.cache.pulled(m.up.name(repository), d)
}

// Manifest returns a manifest from the cache or the mirrored registry.
func (m *Mirror) Manifest(ctx context.Context, repository string, d digest.Digest) (*images.Manifest, error) {
	repository = m.up.name(repository)
	if err := m.blocked(ctx, repository, "", d); err != nil {
		return nil, err
	}
	have, err := m.cache.manifest(ctx, repository, d)
	if err == nil {
		if err := m.blockedManifest(ctx, repository, "", have); err != nil {
			return nil, err
		}
		m.numbers.hits.Add(1)
		return have, nil
	}
	m.logStorageError(err, images.ErrManifestUnknown)
	if err := m.unknown(ctx, repository+"@"+string(d), images.ErrManifestUnknown); err != nil {
		return nil, err
	}
	if err := m.mayServe(ctx, repository, images.ErrManifestUnknown); err != nil {
		return nil, err
	}
	if have := m.formerManifest(ctx, repository, d); have != nil {
		m.numbers.hits.Add(1)
		return have, nil
	}
	now, err := m.once(ctx, newTagTimeout, repository+"@"+string(d), func(ctx context.Context) (any, error) { return m.fetch(ctx, repository, d.String()) })
	switch {
	case err == nil:
		return now.(*images.Manifest), nil
	case errors.Is(err, errNotFound):
		return nil, fmt.Errorf("%s@%s: %w in the mirrored registry", repository, d, images.ErrManifestUnknown)
	}
	return nil, err
}

// fetch reads a manifest from the mirrored registry, and stores it under the given new tags.
func (m *Mirror) fetch(ctx context.Context, repository, reference string, tags ...string) (*images.Manifest, error) {
	if err := m.reading.Acquire(ctx, 1); err != nil {
		return nil, m.up.failed(err)
	}
	defer m.reading.Release(1)
	got, err := m.up.manifest(ctx, repository, reference, m.opt.MaxManifest)
	if err != nil {
		return nil, err
	}
	m.numbers.misses.Add(1)
	m.numbers.received.Add(uint64(got.Size))
	if err := m.checkBlocked(ctx, repository, reference, got.Digest); err != nil {
		return nil, err
	}
	if err := m.blockedManifest(ctx, repository, "", got); err != nil {
		return nil, err
	}
	return m.keep(ctx, repository, got, nil, tags...), nil
}

// keep stores a manifest, and sets tags that pointed to have (nil: to nothing).
// Clients get the manifest even if that fails.
func (m *Mirror) keep(ctx context.Context, repository string, got, have *images.Manifest, tags ...string) *images.Manifest {
	if m.opt.ReadOnly || m.cache.check(ctx) != nil {
		return got
	}
	put := images.PutManifest{Content: got.Content, Digest: got.Digest, Tags: tags}
	if m.cache.origin != "" && len(tags) > 0 { // there may be a concurrent push
		if have == nil {
			put.IfNoneMatch = []digest.Digest{"*"}
		} else {
			put.IfMatch = []digest.Digest{have.Digest, got.Digest}
		}
	}
	if slices.Contains(manifestTypes, got.MediaType) { // else the manifest says it: some registries send application/json
		put.MediaType = got.MediaType
	}
	kept, err := m.cache.putManifest(ctx, repository, put)
	if err != nil {
		m.opt.Logger.Log(ctx, levelOf(err), "cannot store a manifest; only passing it on", "repository", repository, "digest", got.Digest, "tags", tags, "error", err)
		return got
	}
	return kept
}

// logStorageError logs that the storage cannot be read. The mirrored registry has
// everything.
func (m *Mirror) logStorageError(err, expected error) {
	if !errors.Is(err, expected) && !errors.Is(err, context.Canceled) {
		m.opt.Logger.Warn("cannot read the storage; using the mirrored registry", "error", err)
	}
}

// once lets all who want the same at a time have one answer. The request ends
// neither with the first of them, nor when they give up on it after limit.
func (m *Mirror) once(ctx context.Context, limit time.Duration, key string, f func(context.Context) (any, error)) (any, error) {
	began := time.Now()
	answer := m.flights.DoChan(key, func() (any, error) {
		m.mu.Lock()
		if m.closed {
			m.mu.Unlock()
			return nil, context.Canceled
		}
		m.wg.Add(1)
		m.mu.Unlock()
		defer m.wg.Done()
		ctx, cancel := context.WithTimeout(m.ctx, newTagTimeout)
		defer cancel()
		return f(ctx)
	})
	late := time.NewTimer(limit)
	defer late.Stop()
	select {
	case a := <-answer:
		return a.Val, a.Err
	case <-late.C:
		return nil, m.up.noResponse(began, limit)
	case <-ctx.Done():
		return nil, ctx.Err()
	}
}

// Blob returns a blob from the cache, or one that is fetched while it is read.
func (m *Mirror) Blob(ctx context.Context, repository string, d digest.Digest) (*images.Blob, error) {
	repository = m.up.name(repository)
	if err := m.blocked(ctx, repository, "", d); err != nil {
		return nil, err
	}
	have, err := m.cache.blob(ctx, repository, d)
	if err == nil {
		m.numbers.hits.Add(1)
		return have, nil
	}
	m.logStorageError(err, images.ErrBlobUnknown)
	if err := m.unknown(ctx, repository+"@"+string(d), images.ErrBlobUnknown); err != nil {
		return nil, err
	}
	if err := m.mayServe(ctx, repository, images.ErrBlobUnknown); err != nil {
		return nil, err
	}
	if have := m.formerBlob(ctx, repository, d); have != nil {
		m.numbers.hits.Add(1)
		return have, nil
	}
	asking, cancel := context.WithTimeout(ctx, newTagTimeout)
	defer cancel()
	size, err := m.up.size(asking, repository, d)
	switch {
	case errors.Is(err, errNotFound):
		return nil, fmt.Errorf("%s: %w %s in the mirrored registry", d, images.ErrBlobUnknown, repository)
	case err != nil:
		return nil, err
	case m.opt.ReadOnly && size >= 0:
		return m.passedOn(repository, d, size), nil
	}
	// Another repository may have it here: that this one has it, too, was just said.
	if have := m.mounted(ctx, repository, d); have != nil {
		m.numbers.hits.Add(1)
		return have, nil
	}
	m.numbers.misses.Add(1)
	if _, ok := m.notKept.get(repository + "@" + string(d)); ok && size >= 0 {
		return m.passedOn(repository, d, size), nil
	}
	if size <= 0 { // unknown, or nothing to read
		return m.download(repository, d, size).whole(ctx)
	}
	return images.NewBlob(d, size, func(ctx context.Context, offset, length int64) images.BlobReader {
		if length < 0 {
			length = size - offset
		}
		return &reader{ctx: ctx, from: m.download(repository, d, size), offset: offset, left: length}
	}), nil
}

// mounted gives a repository a blob that another one of the same registry has here;
// nil: none has it. A storage with images of another origin is no source: the
// mirrored registry could open any blob by claiming to have it.
func (m *Mirror) mounted(ctx context.Context, repository string, d digest.Digest) *images.Blob {
	if m.cache.check(ctx) != nil {
		return nil
	}
	b, err := m.cache.mount(ctx, repository, d)
	if err != nil {
		return nil
	}
	return b
}

// Stats are counters since the start of the mirror.
type Stats struct {
	Hits   uint64 // manifests and blobs from the cache
	Misses uint64 // fetched
	Stale  uint64 // cached tags served because the mirrored registry was unavailable
	Bytes  uint64 // received from it
	Limits []Limit
}

type numbers struct{ hits, misses, stale, received atomic.Uint64 }

// Stats returns the counters of the mirror.
func (m *Mirror) Stats() Stats {
	n := &m.numbers
	s := Stats{Hits: n.hits.Load(), Misses: n.misses.Load(), Stale: n.stale.Load(), Bytes: n.received.Load()}
	if said, ok := m.up.limits.last(); ok {
		said.Registry = cmp.Or(m.opt.Name, m.up.url.Host)
		s.Limits = []Limit{said}
	}
	return s
}
