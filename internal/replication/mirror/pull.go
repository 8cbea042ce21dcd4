package mirror

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"

	"github.com/opencontainers/go-digest"
	v1 "github.com/opencontainers/image-spec/specs-go/v1"
	"golang.org/x/sync/errgroup"

	"github.com/elliptics-registry/elliptics-registry/internal/formats/ociindex"
	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/replication/remote"
)

const (
	// maxConcurrentBlobs limits the number of blobs that one Pull fetches concurrently.
	maxConcurrentBlobs = 4
	// maxNesting limits the depth of nested indexes.
	maxNesting = 3
)

// ParseImage parses REPOSITORY[:TAG][@DIGEST], the name of an image of another registry.
func ParseImage(text string) (i images.ImageRef, err error) {
	if scheme, rest, isURL := strings.Cut(text, "://"); isURL {
		return i, fmt.Errorf("%q: omit %s://; write %s", text, scheme, rest)
	}
	name, d, hasDigest := strings.Cut(text, "@")
	name, tag, hasTag := strings.Cut(name, ":")
	if port, _, hasPath := strings.Cut(tag, "/"); hasPath && strings.Trim(port, "0123456789") == "" {
		_, rest, _ := strings.Cut(text, ":"+port+"/")
		return i, fmt.Errorf("%q: omit the address of the registry; write %s", text, rest)
	}
	i = images.ImageRef{Repository: name, Tag: tag, Digest: digest.Digest(d)}
	err = images.CheckRepository(name)
	if err == nil && hasTag {
		err = images.CheckTag(tag)
	}
	if err == nil && hasDigest {
		err = images.CheckDigest(i.Digest)
	}
	if err != nil {
		err = fmt.Errorf("%q: %w; expected an image, such as docker.io/library/alpine:3", text, err)
	}
	return i, err
}

// ParsePlatforms parses platforms such as linux/amd64 or linux/arm/v7.
func ParsePlatforms(list []string) ([]v1.Platform, error) {
	platforms := make([]v1.Platform, 0, len(list))
	for _, text := range list {
		parts := strings.Split(text, "/")
		if len(parts) < 2 || len(parts) > 3 || slices.Contains(parts, "") {
			return nil, fmt.Errorf("%q is not a platform; expected one such as linux/amd64 or linux/arm/v7", text)
		}
		p := v1.Platform{OS: strings.ToLower(parts[0]), Architecture: strings.ToLower(parts[1])}
		if of, ok := architectureAliases[p.Architecture]; ok {
			p.Architecture, p.Variant = of.Architecture, of.Variant
		}
		if len(parts) == 3 {
			p.Variant = strings.ToLower(parts[2])
		}
		platforms = append(platforms, p)
	}
	return platforms, nil
}

// architectureAliases maps the names that uname and Linux distributions use to OCI platforms.
var architectureAliases = map[string]v1.Platform{
	"x86_64": {Architecture: "amd64"}, "x86-64": {Architecture: "amd64"}, "i386": {Architecture: "386"}, "i686": {Architecture: "386"},
	"aarch64": {Architecture: "arm64"}, "armhf": {Architecture: "arm", Variant: "v7"}, "armv7l": {Architecture: "arm", Variant: "v7"}, "armel": {Architecture: "arm", Variant: "v6"},
}

// Cache is the interface through which commands use a mirror. Mirror and Registries implement it.
type Cache interface {
	Prober
	Mirrored(repository string) (string, error)
	Pull(ctx context.Context, p Pull) (Pulled, error)
	Close()
}

var _, _ Cache = (*Mirror)(nil), (*Registries)(nil)

// Pull describes an image to fetch in advance.
type Pull struct {
	images.ImageRef               // the image to fetch; without a tag or digest, the tag is "latest"
	Platforms       []v1.Platform // the platforms to fetch if the image is an index; empty means all
	// Progress, if not nil, is called with the number of bytes of the image's blobs that are cached
	// so far, and with their total size.
	Progress func(cached, all int64)

	// last is the digest that the previous prefetch of this image fetched. If the image still has
	// that digest, its signatures and SBOMs are not fetched again.
	last digest.Digest
}

// Pulled is the result of the method Pull.
type Pulled struct {
	Digest    digest.Digest   // the digest of the image or the index
	Manifests []digest.Digest // Digest, followed by the manifests of the selected platforms
	Size      int64           // the size of all blobs, in bytes
}

// ErrNotKept means that content was fetched, but cannot be stored.
var ErrNotKept = errors.New("the image cannot be stored: mirror.space is used up, or the storage has failed (see the log)")

// Mirrored returns the name that a repository has in the storage. It never fails, because a Mirror
// covers every repository. The error result exists for the Cache interface.
func (m *Mirror) Mirrored(repository string) (string, error) {
	if host, rest, ok := strings.Cut(repository, "/"); ok && slices.Contains(m.up.Names, remote.HostName(host, m.up.URL.Scheme)) {
		repository = rest
	}
	return m.up.Name(repository), nil
}

// Pull fetches an image and its attachments, such as signatures, skipping content that is already
// cached.
func (m *Mirror) Pull(ctx context.Context, p Pull) (Pulled, error) {
	name, err := m.Mirrored(p.Repository)
	if err != nil {
		return Pulled{}, err
	}
	return m.pull(ctx, name, p)
}

// Mirrored returns the name that a repository has in the storage, or an error if the repository is
// not mirrored.
func (r *Registries) Mirrored(repository string) (string, error) {
	m, name := r.find(context.Background(), repository)
	switch {
	case m == nil:
		return "", fmt.Errorf("%s is not mirrored: begin its name with one of mirror.registries, such as %s/library/alpine", repository, r.mirrors[0].opt.Name)
	case !m.has(name):
		return "", fmt.Errorf("%s is not mirrored: it is not among the repositories listed for %s in mirror.registries", repository, m.opt.Name)
	}
	return m.cache.name(m.up.Name(name)), nil
}

// Pull fetches an image and its attachments, such as signatures, skipping content that is already
// cached.
func (r *Registries) Pull(ctx context.Context, p Pull) (Pulled, error) {
	if _, err := r.Mirrored(p.Repository); err != nil {
		return Pulled{}, err
	}
	m, name := r.find(ctx, p.Repository)
	return m.pull(ctx, m.up.Name(name), p)
}

// pull implements Pull.
func (m *Mirror) pull(ctx context.Context, upstreamRepository string, p Pull) (done Pulled, err error) {
	newest, err := m.newest(ctx, upstreamRepository, p.ImageRef)
	if err != nil {
		return done, err
	}
	top := newest.manifest
	list, err := withChildren(top, p.Platforms, maxNesting, func(d digest.Digest) (*images.Manifest, error) { return m.manifest(ctx, upstreamRepository, d) })
	if err != nil {
		return done, err
	}
	if done.Size, err = pullBlobs(ctx, list, p.Progress, m.blobFetcher(upstreamRepository)); err != nil {
		return done, err
	}
	if err := newest.update.wait(ctx); err != nil {
		return done, err
	}
	if p.last != top.Digest {
		if err := m.attachments.fetchAll(ctx, upstreamRepository, top.Digest, list[1:]); err != nil {
			return done, fmt.Errorf("cannot fetch the image's signatures: %w", err)
		}
	}
	done.Digest = top.Digest
	for _, one := range list {
		done.Manifests = append(done.Manifests, one.Digest)
	}
	return done, m.checkStored(ctx, upstreamRepository, list)
}

// checkStored returns ErrNotKept unless all of the given manifests are cached.
func (m *Mirror) checkStored(ctx context.Context, repository string, list []*images.Manifest) error {
	for _, one := range list {
		if _, err := m.cache.manifest(ctx, repository, one.Digest); err != nil {
			return fmt.Errorf("%s: %w", one.Digest, ErrNotKept)
		}
	}
	return nil
}

// newest resolves an image upstream. Unlike Tagged, it does not fall back to the cached tag if
// upstream fails.
func (m *Mirror) newest(ctx context.Context, repository string, i images.ImageRef) (resolved, error) {
	if i.Digest != "" {
		manifest, err := m.manifest(ctx, repository, i.Digest)
		return resolved{manifest: manifest}, err
	}
	tag := i.Tag
	if tag == "" {
		tag = "latest"
	}
	key := repository + ":" + tag
	if err := m.blocked(ctx, repository, tag, ""); err != nil {
		return resolved{}, err
	}
	result, err := m.coalesce(ctx, newTagTimeout, "newest "+key, func(ctx context.Context) (any, error) {
		// Skip the request to upstream only if a recent comparison of this tag has succeeded, and
		// no update is running. Read backoffs directly, because during an outage isBackingOff
		// returns true even for a tag that was never compared.
		m.mu.Lock()
		failed, checked := m.up.backoffs.Get(key)
		isCurrent := checked && !failed && m.updates[key] == nil
		m.mu.Unlock()
		have, err := m.cache.tagged(ctx, repository, tag)
		if err != nil {
			have = m.legacyTag(ctx, repository, tag)
		}
		if have != nil && m.cache.isPushed(have) {
			return nil, errors.New("the tag was pushed to this registry, so the upstream image does not replace it")
		}
		if isCurrent && have != nil {
			return resolved{manifest: have}, nil
		}
		return m.latest(ctx, repository, tag, have)
	})
	err = m.unlessOutage(ctx, err)
	if errors.Is(err, remote.ErrNotFound) {
		return resolved{}, fmt.Errorf("%w in the upstream registry", images.ErrManifestUnknown)
	}
	if err != nil {
		return resolved{}, err
	}
	now := result.(resolved)
	return now, m.blockedManifest(ctx, repository, tag, now.manifest)
}

// withChildren returns a manifest and, if it is an index, its children for the given platforms.
func withChildren(top *images.Manifest, platforms []v1.Platform, depth int, fetch func(digest.Digest) (*images.Manifest, error)) ([]*images.Manifest, error) {
	list := []*images.Manifest{top}
	index := top.Document()
	if depth == 0 || !index.IsIndex() {
		return list, nil
	}
	children, err := selectPlatforms(index.Manifests, platforms)
	if err != nil {
		return nil, err
	}
	for _, d := range children {
		child, err := fetch(d.Digest)
		if errors.Is(err, images.ErrDenied) {
			continue // Skip a blocked platform, and still fetch the other platforms.
		}
		if err != nil {
			return nil, err
		}
		below, err := withChildren(child, platforms, depth-1, fetch)
		if err != nil {
			return nil, err
		}
		list = append(list, below...)
	}
	return list, nil
}

// selectPlatforms returns the entries of an index for the given platforms, with their attestations.
// It fails if the index lacks one of the platforms. If no platforms are given, it returns all
// entries.
func selectPlatforms(all []v1.Descriptor, platforms []v1.Platform) (list []v1.Descriptor, err error) {
	if len(platforms) == 0 || len(all) == 0 {
		return all, nil
	}
	taken := make(map[digest.Digest]bool)
	var known []string
	for _, want := range platforms {
		found := false
		for _, d := range all {
			if !ociindex.HasPlatform(d) {
				continue
			}
			if is := images.PlatformName(d.Platform); !slices.Contains(known, is) {
				known = append(known, is)
			}
			if images.MatchesPlatform(d.Platform, &want) {
				taken[d.Digest], found = true, true
			}
		}
		if !found {
			return nil, fmt.Errorf("there is no image for %s; the available platforms are %s", images.PlatformName(&want), strings.Join(known, ", "))
		}
	}
	for _, d := range all {
		if taken[d.Digest] || taken[ociindex.Subject(d)] {
			list = append(list, d)
		}
	}
	return list, nil
}

// A blobFetcher returns once a blob is cached. It calls progress with the bytes that have arrived.
type blobFetcher func(ctx context.Context, blob images.Reference, progress func(int64)) error

func (m *Mirror) blobFetcher(repository string) blobFetcher {
	return func(ctx context.Context, blob images.Reference, progress func(int64)) error {
		return m.fetchBlob(ctx, repository, blob.Digest, progress)
	}
}

// pullBlobs fetches all blobs of the manifests, and returns their total size in bytes.
func pullBlobs(ctx context.Context, of []*images.Manifest, progress func(cached, all int64), fetch blobFetcher) (size int64, err error) {
	blobs := make(map[digest.Digest]int64)
	for _, one := range of {
		for _, b := range blobsOf(one) {
			blobs[b.Digest] = b.Size
		}
	}
	for _, n := range blobs {
		size += n
	}
	var mu sync.Mutex
	var cached int64
	add := func(n int64) {
		mu.Lock()
		defer mu.Unlock()
		cached += n
		if progress != nil {
			progress(cached, size)
		}
	}
	add(0)
	g, ctx := errgroup.WithContext(ctx)
	g.SetLimit(maxConcurrentBlobs)
	for d, blobSize := range blobs {
		g.Go(func() error {
			before := int64(0)
			return fetch(ctx, images.Reference{Digest: d, Size: blobSize}, func(n int64) {
				add(n - before)
				before = n
			})
		})
	}
	return size, g.Wait()
}
