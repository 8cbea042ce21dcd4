package mirror

import (
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"

	"github.com/opencontainers/go-digest"
	v1 "github.com/opencontainers/image-spec/specs-go/v1"

	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/replication/remote"
)

// Registry configures one of several upstream registries.
type Registry struct {
	Options // Options.Name is required
	// Has reports whether a repository is mirrored. If Has is nil, all repositories are mirrored.
	Has func(repository string) bool
}

// Registries is a Store that caches several upstream registries in addition to storing pushed
// images. The name of a mirrored repository begins with the name of its upstream registry, as in
// docker.io/library/alpine. Images that were pushed under such a name earlier are never replaced.
type Registries struct {
	*images.Store
	// SuggestPrefix makes the error for an unknown name without an upstream suggest one. It is for
	// a registry that accepts no pushes, and must be set before the first request.
	SuggestPrefix bool

	mirrors     []*mirrored
	marks       *marks
	own         []string // the host names of this registry
	hidesPushed bool     // see HidePushed
}

type mirrored struct {
	*Mirror
	listed func(repository string) bool
}

// has reports whether a repository is mirrored. The configuration may omit library/ for Docker
// Hub's official images.
func (m *mirrored) has(repository string) bool {
	name := m.up.Name(repository)
	return m.listed(name) || m.up.IsHub && m.listed(strings.TrimPrefix(name, "library/"))
}

// NewRegistries returns a Store that caches the listed registries. ownHosts are the host names of
// this registry itself.
func NewRegistries(store *images.Store, list []Registry, ownHosts ...string) (*Registries, error) {
	r := &Registries{Store: store, marks: newMarks(store)}
	for _, name := range ownHosts {
		r.own = append(r.own, remote.HostName(name, "https"))
	}
	for _, one := range list {
		m, err := New(store, one.Options)
		if err != nil {
			r.Close()
			return nil, fmt.Errorf("%s: %w", one.Name, err)
		}
		if one.Has == nil {
			one.Has = func(string) bool { return true }
		}
		m.cache.marks = r.marks
		r.mirrors = append(r.mirrors, &mirrored{m, one.Has})
	}
	return r, nil
}

// Close cancels background work and waits for it.
func (r *Registries) Close() {
	for _, m := range r.mirrors {
		m.Close()
	}
}

// requestedRegistry is the context key for the upstream registry that a client named.
type requestedRegistry struct{}

// Namespace handles the ns query parameter, in which a client names the registry that an image
// comes from. It returns the context for such a request, and reports whether the named registry is
// served here. The value of ns is only compared with known names, and is never used as an address
// to connect to.
func (r *Registries) Namespace(ctx context.Context, ns string) (context.Context, bool) {
	if r.IsOwnHost(ns) {
		return ctx, true
	}
	host := remote.HostName(ns, "https")
	for _, m := range r.mirrors {
		if slices.Contains(m.up.Names, host) || remote.HostName(m.opt.Name, "https") == host {
			return context.WithValue(ctx, requestedRegistry{}, m), true
		}
	}
	return context.WithValue(ctx, otherRegistry{}, ns), false
}

// IsOwnHost implements api.Renamer.
func (r *Registries) IsOwnHost(ns string) bool {
	return slices.Contains(r.own, remote.HostName(ns, "https"))
}

// CheckNamespace implements api.Proxy.
func (r *Registries) CheckNamespace(ctx context.Context, repository string, _ bool, unknown error) error {
	if ns, ok := ctx.Value(otherRegistry{}).(string); ok {
		return fmt.Errorf("%s: %w here: %s is not among mirror.registries", repository, unknown, ns)
	}
	return nil
}

// FullName returns the name under which a requested repository is stored.
func (r *Registries) FullName(ctx context.Context, repository string) string {
	if m, name := r.find(ctx, repository); m != nil {
		return m.opt.Name + "/" + m.up.Name(name)
	}
	return repository
}

// HasUpstream reports whether a requested repository is mirrored.
func (r *Registries) HasUpstream(ctx context.Context, repository string) bool {
	m, name := r.find(ctx, repository)
	return m != nil && m.has(name)
}

// find returns the mirror of the upstream registry that a repository belongs to, and the
// repository's name upstream. It does not check whether the configuration excludes the repository
// from mirroring. The mirror is nil if the repository belongs to no upstream registry.
func (r *Registries) find(ctx context.Context, repository string) (*mirrored, string) {
	m, _ := ctx.Value(requestedRegistry{}).(*mirrored)
	if m != nil {
		// The client has named the upstream registry in the ns query parameter. Some clients also
		// put that name at the start of the repository, so remove it.
		return m, strings.TrimPrefix(repository, m.opt.Name+"/")
	}
	host, rest, ok := strings.Cut(repository, "/")
	if !ok {
		return nil, repository
	}
	for _, m := range r.mirrors {
		if m.opt.Name == host {
			return m, rest
		}
	}
	return nil, repository
}

// source decides where a repository is read from. For a mirrored repository, it returns the mirror
// and the repository's name upstream. For any other repository, it returns a nil mirror and the
// name in the storage.
//
// source fails if the client's ns query parameter named a registry that is not mirrored, or if a
// repository that is not mirrored is withheld. The caller passes a suitable "not found" error as
// unknown, and source wraps that error.
func (r *Registries) source(ctx context.Context, repository string, unknown error) (m *mirrored, name string, err error) {
	if err := r.CheckNamespace(ctx, repository, false, unknown); err != nil {
		return nil, "", err
	}
	m, name = r.find(ctx, repository)
	if m != nil && m.has(name) {
		return m, name, nil
	}
	if m == nil && r.hidesPushed {
		return nil, "", r.explain(ctx, repository, fmt.Errorf("%s: %w", repository, unknown))
	}
	name = r.FullName(ctx, repository)
	if r.Withholds(ctx, name) {
		if err := r.marks.checkKnown(ctx, name); err != nil {
			return nil, "", err // An outage must not look like a deletion.
		}
		return nil, "", fmt.Errorf("%s: %w here: it may be private, and is no longer mirrored", repository, unknown)
	}
	return nil, name, nil
}

// explain adds the reason to a "not found" error if the repository belongs to a mirrored registry,
// but the configuration excludes it from mirroring. See also SuggestPrefix.
func (r *Registries) explain(ctx context.Context, repository string, err error) error {
	if !errors.Is(err, images.ErrManifestUnknown) && !errors.Is(err, images.ErrNameUnknown) {
		return err
	}
	if m, _ := r.find(ctx, repository); m != nil {
		return fmt.Errorf("%w here: it is not among the repositories listed for %s in mirror.registries", err, m.opt.Name)
	}
	if !r.SuggestPrefix {
		return err
	}
	if host, _, nested := strings.Cut(repository, "/"); nested && strings.Contains(host, ".") {
		return fmt.Errorf("%w here: %s is not among the upstreams of this cache", err, host)
	}
	prefix := "UPSTREAM" // The client may have no permission to learn the name of a private upstream.
	if hub, _ := r.find(ctx, "docker.io/"+repository); hub != nil {
		prefix = hub.opt.Name
	}
	return fmt.Errorf("%w here: this registry is a cache, so put the upstream before the name, as in %s/%s", err, prefix, repository)
}

// Manifest returns a stored manifest, or fetches it from upstream.
func (r *Registries) Manifest(ctx context.Context, repository string, d digest.Digest) (*images.Manifest, error) {
	m, name, err := r.source(ctx, repository, images.ErrManifestUnknown)
	if err != nil {
		return nil, err
	}
	if m == nil {
		found, err := r.Store.Manifest(ctx, name, d)
		if r.SuggestPrefix {
			err = r.explain(ctx, repository, err)
		}
		return found, err
	}
	return m.Manifest(ctx, name, d)
}

// Tagged returns the manifest of a tag. See Mirror.Tagged.
func (r *Registries) Tagged(ctx context.Context, repository, tag string) (*images.Manifest, error) {
	m, name, err := r.source(ctx, repository, images.ErrManifestUnknown)
	if err != nil {
		return nil, err
	}
	if m == nil {
		found, err := r.Store.Tagged(ctx, name, tag)
		return found, r.explain(ctx, repository, err)
	}
	return m.Tagged(ctx, name, tag)
}

// Pulled records a pull for retention and, if the image is mirrored, for eviction.
func (r *Registries) Pulled(repository string, d digest.Digest) {
	if m, name := r.find(context.Background(), repository); m != nil {
		m.Pulled(name, d)
		return
	}
	r.Store.Pulled(repository, d)
}

// RequestBlob returns a stored blob. A mirrored blob that is not stored yet is fetched from
// upstream while it is read.
func (r *Registries) RequestBlob(ctx context.Context, request images.BlobRequest) (*images.Blob, error) {
	m, name, err := r.source(ctx, request.Repository, images.ErrBlobUnknown)
	if err != nil {
		return nil, err
	}
	request.Repository = name
	if m != nil {
		return m.RequestBlob(ctx, request)
	}
	if excluding, _ := r.find(context.Background(), name); excluding != nil {
		if err := excluding.cache.checkFetched(ctx, name, request.Digest); err != nil {
			return nil, err
		}
	}
	return r.Store.RequestBlob(ctx, request)
}

// Tags lists the tags of a repository. See Mirror.Tags.
func (r *Registries) Tags(ctx context.Context, repository, after string, n int) ([]string, bool, error) {
	m, name, err := r.source(ctx, repository, images.ErrNameUnknown)
	if err != nil {
		return nil, false, err
	}
	if m == nil {
		page, more, err := r.Store.Tags(ctx, name, after, n)
		return page, more, r.explain(ctx, repository, err)
	}
	return m.Tags(ctx, name, after, n)
}

// Referrers lists the referrers of a manifest, using Mirror.Referrers if the repository is
// mirrored.
func (r *Registries) Referrers(ctx context.Context, repository string, d digest.Digest, artifactType string, after digest.Digest, n int) ([]v1.Descriptor, bool, error) {
	m, name, err := r.source(ctx, repository, images.ErrNameUnknown)
	if err != nil {
		return nil, false, err
	}
	if m == nil {
		return r.Store.Referrers(ctx, name, d, artifactType, after, n)
	}
	page, more, err := m.Referrers(ctx, name, d, artifactType, after, n)
	// The mirror returns ErrNameUnknown for a private repository that it must not serve. Answer
	// with an empty list, unless the client named the upstream registry in the ns query parameter.
	// Such a client gets the error, which makes it fall back to upstream.
	if errors.Is(err, images.ErrNameUnknown) && ctx.Value(requestedRegistry{}) == nil {
		err = nil
	}
	return page, more, err
}

// refuseMirrored refuses writes to every repository whose name begins with the name of a mirrored
// registry. This applies even if the repository itself is not mirrored, because clients would
// mistake the pushed images for upstream's images.
func (r *Registries) refuseMirrored(ctx context.Context, repository string) error {
	if m, _ := r.find(ctx, repository); m != nil {
		return &images.PolicyError{Rule: "mirror", Message: fmt.Sprintf("%s has the name of the mirrored registry %s: push under another name", repository, m.opt.Name)}
	}
	if r.marks.has(ctx, repository) { // Nobody could pull the pushed image.
		return &images.PolicyError{Rule: "mirror", Message: repository + " was cached from a private repository: push under another name"}
	}
	return nil
}

// PutManifest stores a manifest, unless the repository's name begins with the name of a mirrored
// registry.
func (r *Registries) PutManifest(ctx context.Context, repository string, put images.PutManifest) (*images.Manifest, error) {
	if err := r.refuseMirrored(ctx, repository); err != nil {
		return nil, err
	}
	return r.Store.PutManifest(ctx, repository, put)
}

// PutBlob stores a blob, unless the repository's name begins with the name of a mirrored registry.
func (r *Registries) PutBlob(ctx context.Context, repository string, from io.Reader, d digest.Digest, by string) (*images.Blob, error) {
	if err := r.refuseMirrored(ctx, repository); err != nil {
		return nil, err
	}
	return r.Store.PutBlob(ctx, repository, from, d, by)
}

// StartUpload starts an upload, unless the repository's name begins with the name of a mirrored
// registry.
func (r *Registries) StartUpload(ctx context.Context, repository string) (id string, err error) {
	if err := r.refuseMirrored(ctx, repository); err != nil {
		return "", err
	}
	return r.Store.StartUpload(ctx, repository)
}

// Append adds data to an upload, unless the repository's name begins with the name of a mirrored
// registry.
func (r *Registries) Append(ctx context.Context, repository, id string, offset int64, algorithm digest.Algorithm, from io.Reader) (images.Upload, error) {
	if err := r.refuseMirrored(ctx, repository); err != nil {
		return images.Upload{}, err
	}
	return r.Store.Append(ctx, repository, id, offset, algorithm, from)
}

// Finish completes an upload, unless the repository's name begins with the name of a mirrored
// registry.
func (r *Registries) Finish(ctx context.Context, repository, id string, offset int64, from io.Reader, d digest.Digest, by string) (*images.Blob, error) {
	if err := r.refuseMirrored(ctx, repository); err != nil {
		return nil, err
	}
	return r.Store.Finish(ctx, repository, id, offset, from, d, by)
}

// Mount links a blob into a repository. from names the source repository; if it is "", any
// repository can be the source. Mount fails if the target's name begins with the name of a mirrored
// registry, if an operator has blocked the blob in the source, or if the source is withheld.
func (r *Registries) Mount(ctx context.Context, repository, from string, d digest.Digest, by string) (*images.Blob, error) {
	if err := r.refuseMirrored(ctx, repository); err != nil {
		return nil, err
	}
	allowed := func(from string) bool {
		m, name := r.find(ctx, from)
		isBlocked := m != nil && m.blockedBlob(ctx, m.up.Name(name), d) != nil
		return !isBlocked && !r.Withholds(ctx, from)
	}
	if from == "" {
		return r.MountAny(ctx, repository, allowed, d, by)
	}
	if !allowed(from) {
		return nil, fmt.Errorf("%s: %w %s", d, images.ErrBlobUnknown, from)
	}
	return r.Store.Mount(ctx, repository, from, d, by)
}

// Stats returns the sum of the counters of all mirrors.
func (r *Registries) Stats() (sum Stats) {
	for _, m := range r.mirrors {
		s := m.Stats()
		sum.Hits += s.Hits
		sum.Misses += s.Misses
		sum.Stale += s.Stale
		sum.Bytes += s.Bytes
		sum.Limits = append(sum.Limits, s.Limits...)
	}
	return sum
}
