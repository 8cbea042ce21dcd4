package mirror

import (
	"cmp"
	"context"
	"crypto/x509"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"net/netip"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/opencontainers/go-digest"
	"golang.org/x/sync/semaphore"
	"golang.org/x/sync/singleflight"

	"github.com/elliptics-registry/elliptics-registry/internal/base/expiring"
	"github.com/elliptics-registry/elliptics-registry/internal/base/memo"
	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/images/db"
	"github.com/elliptics-registry/elliptics-registry/internal/replication/delay"
	"github.com/elliptics-registry/elliptics-registry/internal/replication/mirrorcache"
	"github.com/elliptics-registry/elliptics-registry/internal/replication/remote"
	"github.com/elliptics-registry/elliptics-registry/internal/supplychain/pullrules"
)

// Options configure a Mirror. URL is required.
type Options struct {
	// Name is the prefix under which upstream's repositories are stored, such as docker.io in
	// docker.io/library/alpine. It is empty if the storage holds images of this upstream registry
	// only.
	Name string
	// Private selects the private repositories that the mirror may serve: it returns true for each
	// allowed one. A repository is private if upstream refuses it to anonymous clients. If Private
	// is nil, all private repositories may be served.
	Private func(repository string) bool
	// Dial and Lookup let tests replace the dialer and the DNS resolver.
	Dial   func(ctx context.Context, network, address string) (net.Conn, error)
	Lookup func(ctx context.Context, network, host string) ([]netip.Addr, error)
	URL    string // the upstream registry's URL, such as https://registry-1.docker.io
	// Aliases are other host names, with optional ports, that clients may use for the upstream
	// registry. For example, if upstream is itself a mirror of Docker Hub, docker.io is an alias.
	Aliases []string
	// Credentials returns the user and password for upstream, and is called for each request. Its
	// parameter refused is true if upstream rejected the previous credentials. If Credentials is
	// nil, requests are anonymous.
	Credentials func(ctx context.Context, refused bool) (user, password string, err error)
	// TrustedRealms restricts the token servers. See remote.EndpointOptions.
	TrustedRealms []string
	// RootCAs, if set, is called once, and returns the CAs to trust. The default is the system's
	// CAs.
	RootCAs func() (*x509.CertPool, error)
	// CheckInterval is how long a cached tag is served before it is compared with upstream again.
	// If it is 0, every request compares the tag.
	CheckInterval time.Duration
	// Delay is how long a cached tag keeps its old digest after the tag has moved upstream. The
	// default, 0, means no delay. A delay works only if Name is set.
	Delay time.Duration
	// MinLifetime makes a delayed tag skip an image that upstream replaces sooner (see
	// delay.Rules). The default, 0, skips no image.
	MinLifetime time.Duration
	// FollowDeletions deletes a tag when upstream no longer has it. Otherwise the tag stays until
	// it is evicted.
	FollowDeletions bool
	// Connections limits the connections of one download. 1 turns ranges off, and 0 means 16.
	Connections int
	// MaxManifest is the maximum size of a manifest in bytes. The default is 4 MiB.
	MaxManifest int64
	// Machine distinguishes this process from all others that use the storage at the same time, and
	// must stay the same after a restart. If it is empty, no download survives a restart.
	Machine string
	// ReadOnly disables storing, so that missing content is only proxied.
	ReadOnly bool
	// Space limits the size of the cache. If it is nil, there is no limit.
	Space *mirrorcache.Cache
	// Rules judges the pulls in CheckPull, and the new images of moved tags. It may be nil if
	// CheckPull is not called.
	Rules *pullrules.Checker
	// Logger receives messages for the operator. If it is nil, they are discarded.
	Logger *slog.Logger
}

const (
	// newTagTimeout limits how long a client waits for upstream if nothing is cached.
	// knownTagTimeout applies instead if a cached value can be served.
	newTagTimeout   = 60 * time.Second
	knownTagTimeout = 5 * time.Second
	// maxConcurrentReads limits the number of manifests and lists that are read from upstream
	// concurrently, and thereby the memory that they use.
	maxConcurrentReads = 32
	// maxDownloads limits the concurrent blob downloads from one upstream registry, and thereby
	// their memory. Even a stalled download holds 64 KiB.
	maxDownloads = 500
)

// Mirror is a Store that caches one upstream registry. It is safe for concurrent use.
type Mirror struct {
	*images.Store
	opt   Options
	cache cache
	up    *upstream
	// anonymous is a client of the same upstream without credentials, for finding out whether a
	// repository is public. It is nil without Options.Private.
	anonymous *remote.Endpoint
	counters  counters
	delayed   *delay.Store // the stored state of delayed tags; nil without Options.Delay
	started   time.Time    // when the Mirror was created; zero without Options.Delay

	readSlots     *semaphore.Weighted
	downloadSlots *semaphore.Weighted
	flights       singleflight.Group // coalesces requests for manifests and lists
	lastList      cachedList
	lastPages     expiring.Map[time.Time]     // when the latest page of each list arrived
	loggedLists   expiring.Map[struct{}]      // repositories whose incomplete tag list was logged
	resumable     expiring.Map[string]        // upload IDs of interrupted downloads
	proxyOnly     expiring.Map[struct{}]      // blobs that recently could not be stored
	served        expiring.Map[struct{}]      // blobs that a plain GET has recently confirmed
	vouched       expiring.Map[struct{}]      // blobs that an image's manifest lists; see vouchForBlobs
	blockedTags   expiring.Map[digest.Digest] // tags that point to blocked digests upstream
	probed        expiring.Map[digest.Digest] // images that CheckUpstream has found
	loggedTags    expiring.Map[struct{}]      // see warnDaily
	public        expiring.Map[struct{}]      // repositories that upstream serves anonymously
	guarded       expiring.Map[struct{}]      // repositories in which upstream has refused a manifest; see noteRefusal
	incomplete    expiring.Map[digest.Digest] // missing parts of the images that delayed tags serve; see refuseIncomplete
	refuted       expiring.Map[struct{}]      // absences that are outdated, but may still be stored
	attachments   attachments
	doubt         doubt
	namespaces    namespaceRefusals
	unchecked     unchecked
	losses        losses
	gate          gate
	held          heldTags

	attestations       fetchQueue
	attestationsQueued memo.Cache[string, time.Time]
	completion         *completion
	pullOrder          pullOrder

	// These fields default to the constants with the same names. Tests override them.
	knownTagTimeout, resumeTimeout, mismatchTTL time.Duration
	partWait                                    time.Duration // maxPartWait, unless a test overrides it

	ctx  context.Context // the context of background work; canceled by Close
	stop context.CancelFunc

	mu           sync.Mutex
	closed       bool
	wg           sync.WaitGroup
	downloads    map[string]*download        // running blob downloads, by repository and digest
	leaders      map[digest.Digest]*download // the downloads that other repositories can join
	sizeRequests map[string]*sizeRequest     // running requests for sizes, by repository and digest
	updates      map[string]*update          // running updates of moved tags, by repository and tag
}

// New returns a Mirror that caches content in store.
func New(store *images.Store, opt Options) (*Mirror, error) {
	if opt.MaxManifest <= 0 {
		opt.MaxManifest = db.DefaultMaxManifest
	}
	if opt.Logger == nil {
		opt.Logger = slog.New(slog.DiscardHandler)
	}
	endpoint := remote.EndpointOptions{URL: opt.URL, Name: opt.Name, Aliases: opt.Aliases, Credentials: opt.Credentials, Dial: opt.Dial, Lookup: opt.Lookup}
	endpoint.Connections = opt.Connections
	endpoint.TrustedRealms = opt.TrustedRealms
	if opt.RootCAs != nil {
		var err error
		if endpoint.RootCAs, err = opt.RootCAs(); err != nil {
			return nil, err
		}
	}
	up, err := remote.NewEndpoint(endpoint)
	if err != nil {
		return nil, err
	}
	m := &Mirror{
		Store: store, opt: opt,
		cache: cache{store: store, origin: opt.Name, space: opt.Space, marks: newMarks(store), private: opt.Private},
		up:    &upstream{Endpoint: up}, knownTagTimeout: knownTagTimeout, resumeTimeout: resumeTimeout, mismatchTTL: mismatchTTL,
		partWait: maxPartWait, readSlots: semaphore.NewWeighted(maxConcurrentReads),
		downloadSlots: semaphore.NewWeighted(maxDownloads), downloads: make(map[string]*download),
		leaders: make(map[digest.Digest]*download), updates: make(map[string]*update),
		sizeRequests: make(map[string]*sizeRequest),
	}
	if opt.Private != nil {
		endpoint.Credentials = nil
		if m.anonymous, err = remote.NewEndpoint(endpoint); err != nil {
			return nil, err
		}
	}
	if opt.Delay > 0 && store != nil { // A Mirror that is used only to resolve names has no store.
		m.delayed = delay.NewStore(store.Records())
		m.started = store.Records().Now().Time()
	}
	m.losses.m = m
	m.gate.m = m
	m.held = heldTags{m: m, tags: make(map[string]HeldTag)}
	m.attachments.m = m
	m.attachments.queue = fetchQueue{m: m, what: "signatures", fetch: m.attachments.fetchOwn}
	m.attestations = fetchQueue{m: m, what: "attestations", fetch: m.fetchAttestations}
	m.attestationsQueued.Capacity = maxRemembered
	m.completion = newCompletion(m)
	m.pullOrder.last.Capacity = maxRemembered
	m.ctx, m.stop = context.WithCancel(context.Background())
	return m, nil
}

// Close cancels background work and waits for it. Interrupted downloads remain as unfinished
// uploads.
func (m *Mirror) Close() {
	m.mu.Lock()
	m.closed = true
	m.mu.Unlock()
	m.stop()
	m.wg.Wait()
	m.up.Close()
	if m.anonymous != nil {
		m.anonymous.Close()
	}
}

// background runs f in a goroutine, with a context that Close cancels. It returns false if the
// Mirror is already closed.
func (m *Mirror) background(f func(context.Context)) bool {
	m.mu.Lock()
	defer m.mu.Unlock()
	if !m.closed {
		m.wg.Go(func() { f(m.ctx) })
	}
	return !m.closed
}

// Pulled records a pull of an image, for retention rules and for the order of eviction. It also
// starts to fetch missing attestations.
func (m *Mirror) Pulled(repository string, d digest.Digest) {
	repository = m.up.Name(repository)
	m.cache.pulled(repository, d)
	m.pullOrder.record(repository, d, m.Records().Now())
	m.queueAttestations(repository, d)
}

// Manifest returns a manifest from the cache or from upstream.
func (m *Mirror) Manifest(ctx context.Context, repository string, d digest.Digest) (*images.Manifest, error) {
	found, err := m.manifest(ctx, repository, d)
	if errors.Is(err, images.ErrManifestUnknown) {
		err = m.explainMissing(ctx, m.up.Name(repository), d, err)
	}
	return found, err
}

// manifest is Manifest for the mirror's own use. It reports a missing part of a delayed tag's image
// as unknown, because its callers would skip a refused platform as if it were blocked.
func (m *Mirror) manifest(ctx context.Context, repository string, d digest.Digest) (*images.Manifest, error) {
	repository = m.up.Name(repository)
	if err := m.blocked(ctx, repository, "", d); err != nil {
		return nil, err
	}
	if err := m.checkMark(ctx, repository, images.ErrManifestUnknown); err != nil {
		return nil, err
	}
	have, err := m.cache.manifest(ctx, repository, d)
	if err == nil {
		if err := m.blockedManifest(ctx, repository, "", have); err != nil {
			return nil, err
		}
		if err := m.checkDigest(ctx, repository, have); err != nil {
			return nil, err
		}
		m.counters.hits.Add(1)
		return have, nil
	}
	m.logStorageError(err, images.ErrManifestUnknown)
	if err := m.checkNamespace(ctx, repository+"@"+string(d), images.ErrManifestUnknown); err != nil {
		return nil, err
	}
	if err := m.checkPublic(ctx, repository, images.ErrManifestUnknown); err != nil {
		return nil, err
	}
	if have := m.legacyManifest(ctx, repository, d); have != nil {
		m.counters.hits.Add(1)
		return have, nil
	}
	now, err := m.coalesce(ctx, newTagTimeout, repository+"@"+string(d), func(ctx context.Context) (any, error) { return m.fetch(ctx, repository, d.String()) })
	err = m.unlessOutage(ctx, err)
	switch {
	case err == nil:
		return now.(*images.Manifest), nil
	case errors.Is(err, remote.ErrNotFound):
		return nil, fmt.Errorf("%s@%s: %w in the upstream registry", repository, d, images.ErrManifestUnknown)
	}
	return nil, err
}

// fetch reads a manifest from upstream, stores it, and creates the given tags.
func (m *Mirror) fetch(ctx context.Context, repository, reference string, tags ...string) (*images.Manifest, error) {
	got, err := m.receive(ctx, repository, reference)
	if err != nil {
		return nil, err
	}
	return m.storeManifest(ctx, repository, got, nil, tags...), nil
}

// receive reads a manifest from upstream, and fails if the manifest is blocked.
func (m *Mirror) receive(ctx context.Context, repository, reference string) (*images.Manifest, error) {
	if err := m.readSlots.Acquire(ctx, 1); err != nil {
		return nil, m.up.Failed(err)
	}
	defer m.readSlots.Release(1)
	got, err := m.up.Manifest(ctx, repository, reference, m.opt.MaxManifest)
	if err != nil {
		m.noteRefusal(repository, err)
		return nil, err
	}
	m.counters.misses.Add(1)
	m.counters.received.Add(uint64(got.Size))
	if err := m.checkBlocked(ctx, repository, reference, got.Digest); err != nil {
		return nil, err
	}
	if err := m.blockedManifest(ctx, repository, "", got); err != nil {
		return nil, err
	}
	m.vouchForBlobs(repository, got)
	return got, nil
}

// storeManifest stores a manifest that was received from upstream, and points the given tags to it.
// previous is the manifest that the tags are expected to point to now, or nil if the tags are new.
// storeManifest returns the manifest even if storing fails, so that clients still receive it.
func (m *Mirror) storeManifest(ctx context.Context, repository string, received, previous *images.Manifest, tags ...string) *images.Manifest {
	if m.opt.ReadOnly || m.cache.check(ctx) != nil {
		return received
	}
	if m.cache.collidesWithHidden(ctx, repository, received.Digest, tags) {
		m.warnDaily("a pushed image has the tag or digest of an upstream image, which is therefore not cached; delete the pushed image", repository, strings.Join(tags, ","))
		return received
	}
	put := images.PutManifest{Content: received.Content, Digest: received.Digest, Tags: tags}
	if m.cache.origin != "" && len(tags) > 0 {
		// Set the tags conditionally, so that a concurrent push is not overwritten.
		if previous == nil {
			put.IfNoneMatch = []digest.Digest{"*"}
		} else {
			put.IfMatch = []digest.Digest{previous.Digest, received.Digest}
		}
	}
	if slices.Contains(remote.ManifestTypes, received.MediaType) {
		// Use upstream's Content-Type only if it is a manifest type, because some registries send
		// application/json. If put.MediaType stays empty, the manifest's own mediaType field is
		// used.
		put.MediaType = received.MediaType
	}
	kept, err := m.cache.putManifest(ctx, repository, put)
	if errors.Is(err, images.ErrPrecondition) {
		// Another member of a cluster may have just cached the same tag, which is not a failure.
		if other, err := m.cache.tagged(ctx, repository, tags[0]); err == nil && other.Digest == received.Digest {
			return other
		}
	}
	if err != nil {
		m.opt.Logger.Log(ctx, levelOf(err), "cannot store a manifest; proxying it instead", "repository", repository, "digest", received.Digest, "tags", tags, "error", err)
		return received
	}
	return kept
}

// logStorageError logs a failed read of the storage, unless err is the expected "not found". The
// callers then fall back to upstream.
func (m *Mirror) logStorageError(err, expected error) {
	if !errors.Is(err, expected) && !errors.Is(err, context.Canceled) {
		m.opt.Logger.Warn("cannot read the storage; using the upstream registry", "error", err)
	}
}

// coalesce runs f once for all concurrent callers with the same key (singleflight). Each caller
// waits no longer than the given limit. The function f keeps running when its callers stop waiting.
func (m *Mirror) coalesce(ctx context.Context, limit time.Duration, key string, f func(context.Context) (any, error)) (any, error) {
	started := time.Now()
	answer := m.join(key, newTagTimeout, f)
	late := time.NewTimer(limit)
	defer late.Stop()
	select {
	case a := <-answer:
		return a.Val, a.Err
	case <-late.C:
		return nil, m.up.NoResponse(started)
	case <-ctx.Done():
		return nil, ctx.Err()
	}
}

// join starts f with a timeout, unless a function with the same key is running. The channel
// receives the result of either.
func (m *Mirror) join(key string, timeout time.Duration, f func(context.Context) (any, error)) <-chan singleflight.Result {
	return m.flights.DoChan(key, func() (any, error) {
		m.mu.Lock()
		if m.closed {
			m.mu.Unlock()
			return nil, context.Canceled
		}
		m.wg.Add(1)
		m.mu.Unlock()
		defer m.wg.Done()
		ctx, cancel := context.WithTimeout(m.ctx, timeout)
		defer cancel()
		return f(ctx)
	})
}

// RequestBlob returns a blob from the cache. If the blob is not cached, the returned blob is
// fetched from upstream while it is read.
func (m *Mirror) RequestBlob(ctx context.Context, r images.BlobRequest) (*images.Blob, error) {
	found, err := m.blob(ctx, r)
	if errors.Is(err, images.ErrBlobUnknown) {
		err = m.explainMissing(ctx, m.up.Name(r.Repository), r.Digest, err)
	}
	return found, err
}

// blob is RequestBlob for the mirror's own use, like manifest.
func (m *Mirror) blob(ctx context.Context, r images.BlobRequest) (*images.Blob, error) {
	repository, d := m.up.Name(r.Repository), r.Digest
	if err := m.blockedBlob(ctx, repository, d); err != nil {
		return nil, err
	}
	if err := m.checkMark(ctx, repository, images.ErrBlobUnknown); err != nil {
		return nil, err
	}
	have, err := m.cache.blob(ctx, repository, d)
	if err == nil {
		m.counters.hits.Add(1)
		return have, nil
	}
	m.logStorageError(err, images.ErrBlobUnknown)
	if err := m.checkNamespace(ctx, repository+"@"+string(d), images.ErrBlobUnknown); err != nil {
		return nil, err
	}
	if err := m.checkPublic(ctx, repository, images.ErrBlobUnknown); err != nil {
		return nil, err
	}
	if have := m.legacyBlob(ctx, repository, d); have != nil {
		m.counters.hits.Add(1)
		return have, nil
	}
	fetch := m.blobAfterHead
	if r.WillRead && m.mustDownload(ctx, repository, d) {
		fetch = m.blobWithoutHead
	}
	found, err := fetch(ctx, repository, d)
	if err != nil {
		m.warnOfMissingLayer(ctx, repository, d, err)
		err = m.unlessOutage(ctx, err)
	}
	if errors.Is(err, remote.ErrNotFound) {
		return nil, fmt.Errorf("%s: %w %s in the upstream registry", d, images.ErrBlobUnknown, repository)
	}
	return found, err
}

// mustDownload reports whether a missing blob will be neither mounted nor proxied.
func (m *Mirror) mustDownload(ctx context.Context, repository string, d digest.Digest) bool {
	_, isProxied := m.proxyOnly.Get(blobKey(repository, d))
	if isProxied || m.opt.ReadOnly || m.cache.check(ctx) != nil {
		return false
	}
	source, err := m.MountSource(ctx, m.cache.mountSources(ctx, d), d)
	return err == nil && source == ""
}

// blobWithoutHead starts a blob's download, and takes the size from its response. An upstream that
// is itself a cache may answer a HEAD only after it has downloaded the whole blob.
func (m *Mirror) blobWithoutHead(ctx context.Context, repository string, d digest.Digest) (*images.Blob, error) {
	running := m.download(repository, d, unconfirmed)
	size, err := running.confirmedSize(ctx)
	if err != nil {
		return nil, err
	}
	m.counters.misses.Add(1)
	return m.growingBlob(ctx, repository, d, size, func() *download { return running })
}

// blobAfterHead asks upstream for a blob's size, and downloads the blob only when it is read.
func (m *Mirror) blobAfterHead(ctx context.Context, repository string, d digest.Digest) (*images.Blob, error) {
	size, err := m.upstreamSize(ctx, repository, d)
	if err != nil {
		return nil, err
	}
	if m.opt.ReadOnly && size >= 0 {
		return m.proxiedBlob(repository, d, size), nil
	}
	// Reuse the blob if it is cached in another repository. That gives the client no extra access,
	// because upstream has just confirmed that the requested repository has the blob too.
	if have := m.mounted(ctx, repository, d); have != nil {
		m.counters.hits.Add(1)
		return have, nil
	}
	m.counters.misses.Add(1)
	if _, ok := m.proxyOnly.Get(blobKey(repository, d)); ok && size >= 0 {
		return m.proxiedBlob(repository, d, size), nil
	}
	return m.growingBlob(ctx, repository, d, size, func() *download { return m.download(repository, d, size) })
}

// growingBlob returns a blob that is read from the download that start returns. Upstream must
// have confirmed the blob. If it has not stated a size, a cached manifest supplies one.
func (m *Mirror) growingBlob(ctx context.Context, repository string, d digest.Digest, size int64, start func() *download) (*images.Blob, error) {
	isSizeAssumed := size < 0
	if isSizeAssumed {
		size, _ = m.listedSize(ctx, repository, d)
	}
	if size <= 0 { // The size is unknown, or the blob is empty.
		return start().whole(ctx)
	}
	start = sync.OnceValue(start) // A reader must use the download that Await has waited for.
	b := images.NewBlob(d, size, func(ctx context.Context, r images.RangeRequest) images.BlobReader {
		return &reader{ctx: ctx, from: start(), size: size, isSizeAssumed: isSizeAssumed, offset: r.Offset, left: r.Length, inParts: r.InParts}
	})
	b.Await = func(ctx context.Context, offset int64) {
		m.up.Hurry(d)
		_, _ = start().after(ctx, offset) // The reader handles a failure.
	}
	return b, nil
}

// mounted tries to link a blob from another cached repository of the same upstream registry. It
// returns nil if no such repository has the blob. cache.mount explains why other repositories are
// excluded.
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

// Stats holds counters that cover the time since the mirror started.
type Stats struct {
	Hits   uint64 // manifests and blobs served from the cache
	Misses uint64 // manifests and blobs fetched from upstream
	Stale  uint64 // cached tags served because upstream failed
	Bytes  uint64 // bytes received from upstream
	Limits []remote.Limit
}

type counters struct{ hits, misses, stale, received atomic.Uint64 }

// Stats returns the counters of the mirror.
func (m *Mirror) Stats() Stats {
	n := &m.counters
	s := Stats{Hits: n.hits.Load(), Misses: n.misses.Load(), Stale: n.stale.Load(), Bytes: n.received.Load()}
	if reported, ok := m.up.ReportedLimit(); ok {
		reported.Registry = cmp.Or(m.opt.Name, m.up.URL.Host)
		s.Limits = []remote.Limit{reported}
	}
	return s
}
