package imagestest

import (
	"bytes"
	"encoding/binary"
	"encoding/json"
	"io"
	"math/rand/v2"
	"testing"
	"time"

	"github.com/opencontainers/go-digest"
	"github.com/opencontainers/image-spec/specs-go"
	v1 "github.com/opencontainers/image-spec/specs-go/v1"
	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/images/db"
	"github.com/elliptics-registry/elliptics-registry/internal/store"
	"github.com/elliptics-registry/elliptics-registry/internal/store/kv"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/registrytest"
)

func Index(t testing.TB, children ...v1.Descriptor) []byte {
	t.Helper()
	var x v1.Index
	x.SchemaVersion = 2
	x.MediaType = v1.MediaTypeImageIndex
	x.Manifests = children
	b, err := json.Marshal(x)
	require.NoError(t, err)
	return b
}

func PointTo(m *db.Manifest) v1.Descriptor {
	return v1.Descriptor{MediaType: m.MediaType, Digest: m.Digest, Size: m.Size}
}

// PutBlobAs pushes a blob under a digest of the given algorithm.
func PutBlobAs(t testing.TB, s *images.Store, repository string, algorithm digest.Algorithm, content []byte) v1.Descriptor {
	t.Helper()
	d := algorithm.FromBytes(content)
	b, err := s.PutBlob(t.Context(), repository, bytes.NewReader(content), d, "")
	require.NoError(t, err)
	require.Equal(t, int64(len(content)), b.Size)
	return v1.Descriptor{MediaType: v1.MediaTypeImageLayer, Digest: d, Size: int64(len(content))}
}

// Open returns a store on the given groups, which is closed when the test ends. Unlike NewStore, it
// writes nothing.
func Open(t testing.TB, groups kv.Store, storage store.Options, opt db.Options) *images.Store {
	t.Helper()
	records, err := store.New(groups, storage)
	require.NoError(t, err)
	t.Cleanup(func() { require.NoError(t, records.Close()) })
	s, err := images.New(records, opt)
	require.NoError(t, err)
	return s
}

func NewStore(t testing.TB, groups kv.Store, opt db.Options) *images.Store {
	t.Helper()
	s := Open(t, groups, store.Options{ChunkSize: 128 << 10}, opt)
	CollectedUntil(t, s.DB().Records(), time.Now())
	return s
}

// Put pushes a manifest whose references exist.
func Put(t testing.TB, s *images.Store, repository string, content []byte, tags ...string) *db.Manifest {
	t.Helper()
	m, err := s.PutManifest(t.Context(), repository, images.PutManifest{Content: content, Tags: tags})
	require.NoError(t, err)
	return m
}

func Random(n int, seed uint64) []byte {
	b := make([]byte, 0, n+8)
	for r := rand.NewPCG(seed, 1); len(b) < n; {
		b = binary.LittleEndian.AppendUint64(b, r.Uint64())
	}
	return b[:n:n]
}

func PutBlob(t testing.TB, s *images.Store, repository string, content []byte) v1.Descriptor {
	t.Helper()
	return PutBlobAs(t, s, repository, digest.Canonical, content)
}

func ReadBlob(t testing.TB, s *images.Store, repository string, d digest.Digest) []byte {
	t.Helper()
	b, err := s.Blob(t.Context(), repository, d)
	require.NoError(t, err)
	r := b.Reader(t.Context(), 0, -1)
	defer r.Close()
	content, err := io.ReadAll(r)
	require.NoError(t, err)
	return content
}

func Image(t testing.TB, config v1.Descriptor, change func(*v1.Manifest), layers ...v1.Descriptor) []byte {
	t.Helper()
	m := v1.Manifest{Versioned: specs.Versioned{SchemaVersion: 2}, MediaType: v1.MediaTypeImageManifest, Config: config, Layers: layers}
	if change != nil {
		change(&m)
	}
	b, err := json.Marshal(m)
	require.NoError(t, err)
	return b
}

func PutImage(t testing.TB, s *images.Store, repository string, seed uint64, tags ...string) *db.Manifest {
	t.Helper()
	config, layer := PutBlob(t, s, repository, Random(100, seed)), PutBlob(t, s, repository, Random(1000, seed+1_000_000))
	return Put(t, s, repository, Image(t, config, nil, layer), tags...)
}

// PutCache pushes a build cache: one of BuildKit for an even seed, and otherwise one of buildpacks.
func PutCache(t testing.TB, s *images.Store, repository string, seed uint64, tags ...string) *db.Manifest {
	t.Helper()
	build := registrytest.BuildCache
	if seed%2 == 1 {
		build = registrytest.BuildpacksCache
	}
	cache := build(registrytest.Layer(Random(100, seed)))
	for _, blob := range cache.Blobs {
		PutBlob(t, s, repository, blob.Content)
	}
	return Put(t, s, repository, cache.Content, tags...)
}

// SetPromoted makes a repository follow a source, or promotes it now.
func SetPromoted(t testing.TB, s *images.Store, repository string, isPromoted bool) {
	t.Helper()
	owner, err := s.Owner(t.Context(), repository)
	require.NoError(t, err)
	owner.Source = "hq"
	owner.Promoted = isPromoted
	require.NoError(t, s.SetOwner(t.Context(), repository, owner))
}

func EachCluster(t *testing.T, f func(t *testing.T, groups *MemStore)) {
	t.Run("1 group", func(t *testing.T) { f(t, NewMemStore(1)) })
	t.Run("3 groups", func(t *testing.T) { f(t, NewMemStore(1, 2, 3)) })
	t.Run("3 groups, one down", func(t *testing.T) {
		groups := NewMemStore(1, 2, 3)
		groups.Stop(2)
		f(t, groups)
	})
}

// PutIndex pushes an index of existing manifests. If tag is "", the index gets no tag.
func PutIndex(t testing.TB, s *images.Store, repository, tag string, children ...*db.Manifest) *db.Manifest {
	t.Helper()
	var entries []v1.Descriptor
	for _, m := range children {
		entries = append(entries, PointTo(m))
	}
	put := images.PutManifest{Content: Index(t, entries...), By: "anna"}
	if tag != "" {
		put.Tags = []string{tag}
	}
	m, err := s.PutManifest(t.Context(), repository, put)
	require.NoError(t, err)
	return m
}

// Attach pushes a referrer of the manifest subject, together with a new blob for the referrer.
func Attach(t testing.TB, s *images.Store, repository string, subject *db.Manifest, what string) *db.Manifest {
	t.Helper()
	layer := PutBlob(t, s, repository, []byte(what+" of "+string(subject.Digest)))
	m, err := s.PutManifest(t.Context(), repository, images.PutManifest{Content: Image(t, PutBlob(t, s, repository, []byte("{}")), func(m *v1.Manifest) {
		m.ArtifactType = "application/" + what
		m.Subject = &v1.Descriptor{MediaType: subject.MediaType, Digest: subject.Digest, Size: subject.Size}
	}, layer)})
	require.NoError(t, err)
	return m
}

// Sign attaches a signature to a manifest by means of a tag, as cosign did before the referrers API
// existed.
func Sign(t testing.TB, s *images.Store, repository string, subject *db.Manifest, suffix string, seed uint64) *db.Manifest {
	t.Helper()
	return PutImage(t, s, repository, seed, "sha256-"+subject.Digest.Encoded()+suffix)
}

// RequireComplete fails the test unless a manifest can be pulled with all of its references, byte
// for byte.
func RequireComplete(t testing.TB, s *images.Store, repository string, want *db.Manifest) {
	t.Helper()
	got, err := s.Manifest(t.Context(), repository, want.Digest)
	require.NoError(t, err)
	require.Equal(t, want.Content, got.Content)
	require.Equal(t, want.MediaType, got.MediaType)
	require.Equal(t, want.By, got.By)
	require.WithinDuration(t, want.Pushed, got.Pushed, time.Millisecond, "when it was pushed")
	require.WithinDuration(t, want.Arrived(), got.Arrived(), time.Millisecond, "when it was first pushed")
	doc, err := s.DB().ParseManifest(got.Content, got.MediaType)
	require.NoError(t, err)
	for _, r := range doc.References {
		if r.Child {
			m, err := s.Manifest(t.Context(), repository, r.Digest)
			require.NoError(t, err)
			RequireComplete(t, s, repository, m)
			continue
		}
		require.Equal(t, r.Digest, r.Digest.Algorithm().FromBytes(ReadBlob(t, s, repository, r.Digest)))
	}
}

func TagsOf(t testing.TB, s *images.Store, repository string) []string {
	t.Helper()
	tags, _, err := s.Tags(t.Context(), repository, "", 100)
	require.NoError(t, err)
	return tags
}

// Resolve returns the digest that a tag points to.
func Resolve(t testing.TB, s *images.Store, repository, tag string) digest.Digest {
	t.Helper()
	found, err := s.Tag(t.Context(), repository, tag)
	require.NoError(t, err)
	return found.Digest
}

// Repositories returns the first 100 names in the catalog.
func Repositories(t testing.TB, s *images.Store) []string {
	t.Helper()
	names, _, err := s.Repositories(t.Context(), "", 100)
	require.NoError(t, err)
	return names
}

// StreamBlob uploads a blob as Docker does, with PATCH and PUT.
func StreamBlob(t testing.TB, s *images.Store, repository string, content []byte) v1.Descriptor {
	t.Helper()
	id := images.NewUploadID()
	blob := Describe(content, v1.MediaTypeImageLayer)
	_, err := s.Append(t.Context(), repository, id, 0, "", bytes.NewReader(content))
	require.NoError(t, err)
	_, err = s.Finish(t.Context(), repository, id, -1, nil, blob.Digest, "")
	require.NoError(t, err)
	return blob
}

// Describe returns the descriptor of some content.
func Describe(content []byte, mediaType string) v1.Descriptor {
	return v1.Descriptor{MediaType: mediaType, Digest: digest.FromBytes(content), Size: int64(len(content))}
}
