package gc_test

import (
	"bytes"
	"context"
	"errors"
	"math"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/opencontainers/go-digest"
	v1 "github.com/opencontainers/image-spec/specs-go/v1"
	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/images/db"
	"github.com/elliptics-registry/elliptics-registry/internal/images/gc"
	"github.com/elliptics-registry/elliptics-registry/internal/images/imagestest"
	"github.com/elliptics-registry/elliptics-registry/internal/store"
	"github.com/elliptics-registry/elliptics-registry/internal/store/kv"
)

// interrupted wraps a registry's storage. After a number of operations, it
// either runs another registry's action or kills the registry.
type interrupted struct {
	*imagestest.MemStore
	left atomic.Int64
	mu   sync.Mutex
	by   func() // the interrupting action, or nil to kill the registry
}

func newInterrupted(groups *imagestest.MemStore) *interrupted {
	s := &interrupted{MemStore: groups}
	s.left.Store(math.MaxInt64)
	return s
}

// interrupt arranges for the function in the parameter by to run after the given number of storage operations.
func (s *interrupted) interrupt(operations int64, by func()) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.by = by
	s.left.Store(operations)
}

// stride returns the number of operations between the interruption points that
// a test tries. With -short, as used for the race detector, only every fifth
// point is tried.
func stride(operations int64) int64 {
	if testing.Short() {
		return 5 * operations
	}
	return operations
}

func (s *interrupted) begin() error {
	if s.left.Add(-1) > 0 {
		return nil
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.left.Load() > 0 { // another operation has already triggered the interruption
		return nil
	}
	if s.by == nil {
		return errors.New("killed")
	}
	s.left.Store(math.MaxInt64)
	s.by()
	return nil
}

func (s *interrupted) Read(ctx context.Context, group uint32, key string, offset, size uint64) (kv.Value, error) {
	if err := s.begin(); err != nil {
		return kv.Value{}, err
	}
	return s.MemStore.Read(ctx, group, key, offset, size)
}

func (s *interrupted) Write(ctx context.Context, group uint32, key string, w kv.Write) error {
	if err := s.begin(); err != nil {
		return err
	}
	return s.MemStore.Write(ctx, group, key, w)
}

// An image that is pushed during the eviction of a mirrored image stays intact, at whichever storage operation of
// the eviction the push happens. Such a push can arrive through a registry that does not mirror the same repository
// names.
func TestPushDuringEviction(t *testing.T) {
	mirrored := upstreamImage(t, 0)
	subject := describe(mirrored.manifest, v1.MediaTypeImageManifest)
	layer, config := mirrored.blobs[1], []byte("{}")
	derived := imagestest.Image(t, describe(config, v1.MediaTypeImageConfig), nil, describe(layer, v1.MediaTypeImageLayer))
	signature := imagestest.Image(t, describe(config, "application/signature"), nil)
	referrer := imagestest.Image(t, describe(config, "application/signature"), func(m *v1.Manifest) { m.Subject = &subject })
	for i, push := range []struct {
		name, repository, tag string
		manifest              []byte
		blobs                 [][]byte
		mount                 bool // mount the layer if possible
		late                  bool // push the manifest after the eviction
		deleted               bool // delete the image first, and undelete it after the eviction
	}{
		{name: "the image", repository: "docker.io/a", tag: "mine", manifest: mirrored.manifest, blobs: mirrored.blobs},
		{name: "an image with its layer", repository: "docker.io/a", tag: "mine", manifest: derived, blobs: [][]byte{config, layer}},
		{name: "a layer", repository: "docker.io/a", tag: "mine", manifest: derived, blobs: [][]byte{config, layer}, late: true},
		{name: "a referrer", repository: "docker.io/a", tag: "mine", manifest: referrer, blobs: [][]byte{config}},
		{name: "a signature", repository: "docker.io/a", tag: images.AttachedTags(subject.Digest)[0], manifest: signature, blobs: [][]byte{config}},
		{name: "a deleted image", repository: "docker.io/a", tag: "mine", manifest: derived, blobs: [][]byte{config, layer}, deleted: true},
		{name: "a layer elsewhere", repository: "team/app", tag: "mine", manifest: derived, blobs: [][]byte{config, layer}, late: true},
		{name: "a mounted layer", repository: "team/app", tag: "mine", manifest: derived, blobs: [][]byte{config, layer}, mount: true},
		{name: "a deleted image elsewhere", repository: "team/app", tag: "mine", manifest: derived, blobs: [][]byte{config, layer}, deleted: true},
	} {
		t.Run(push.name, func(t *testing.T) {
			t.Parallel()
			// The eviction is deterministic, so the cases together interrupt it
			// at every operation.
			for at := int64(1 + i%5); ; at += stride(5) {
				w := &cacheModel{Registry: imagestest.NewRegistry(t, imagestest.NewMemStore(1)), keep: time.Hour, pulled: make(map[string]time.Time)}
				w.restart(1)
				storage := newInterrupted(w.Groups)
				w.restartOn(0, storage)
				w.fetch(w.nodes[0], "docker.io/a", mirrored, "v1")
				w.Advance(2 * time.Hour)

				s, d := w.nodes[1].Store, digest.FromBytes(push.manifest)
				put := func() error {
					_, err := s.PutManifest(t.Context(), push.repository, images.PutManifest{Content: push.manifest, Tags: []string{push.tag}, By: "anna"})
					return err
				}
				pushed, failed := false, error(nil)
				storage.interrupt(at, func() {
					pushed = true
					for _, b := range push.blobs {
						if push.mount {
							if _, err := s.Mount(t.Context(), push.repository, "docker.io/a", digest.FromBytes(b), "anna"); err == nil {
								continue
							}
						}
						_, err := s.PutBlob(t.Context(), push.repository, bytes.NewReader(b), digest.FromBytes(b), "anna")
						failed = errors.Join(failed, err)
					}
					if !push.late {
						failed = errors.Join(failed, put())
					}
					if push.deleted {
						failed = errors.Join(failed, s.DeleteManifest(t.Context(), push.repository, d, "anna"))
						_ = s.DeleteBlob(t.Context(), push.repository, digest.FromBytes(layer)) // fails while the mirrored image uses the layer
					}
				})
				if at%2 == 0 {
					require.NoError(t, w.nodes[0].cache.Enforce(t.Context()))
				} else { // this kind of eviction removes content immediately
					require.NoError(t, w.nodes[0].cache.Free(t.Context(), 1))
				}
				storage.interrupt(math.MaxInt64, nil)
				if !pushed {
					require.Greater(t, at, int64(20))
					return
				}
				if push.late {
					failed = errors.Join(failed, put())
				}
				require.NoError(t, failed, "after %d operations", at)
				if push.deleted {
					_, err := s.Undelete(t.Context(), images.Undelete{Repository: push.repository, Digest: d})
					require.NoError(t, err, "after %d operations", at)
				}
				for range 5 { // garbage collection
					w.Advance(9 * time.Hour)
					w.Pass(1)
				}
				m, err := s.Tagged(t.Context(), push.repository, push.tag)
				require.NoError(t, err, "after %d operations", at)
				require.Equal(t, d, m.Digest)
				imagestest.RequireComplete(t, s, push.repository, m)
			}
		})
	}
}

// If a registry is killed while it evicts an image, no data leaks, and nothing that other images need is removed.
func TestKilledRemovals(t *testing.T) {
	if testing.Short() {
		t.Skip("one step after the other: nothing for the race detector")
	}
	image := upstreamImage(t, 0)
	for name, remove := range map[string]func(t *testing.T, node cacheNode) error{
		"a deletion": func(t *testing.T, node cacheNode) error {
			return node.DeleteManifest(t.Context(), "docker.io/a", digest.FromBytes(image.manifest), "")
		},
		"mirror.keep":          func(t *testing.T, node cacheNode) error { return node.cache.Enforce(t.Context()) },
		"space on a full disk": func(t *testing.T, node cacheNode) error { return node.cache.Free(t.Context(), 1) },
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			for at, ended := int64(1), false; !ended; at += stride(7) {
				w := &cacheModel{Registry: imagestest.NewRegistry(t, imagestest.NewMemStore(1, 2, 3)), keep: time.Hour, pulled: make(map[string]time.Time), pushed: make(map[string]*db.Manifest)}
				w.restart(1)
				storage := newInterrupted(w.Groups)
				w.restartOn(0, storage)
				w.fetch(w.nodes[0], "docker.io/a", image, "v1")
				w.push(w.nodes[1], "docker.io/a", 0)
				w.push(w.nodes[1], "team/app", 3)
				w.Advance(2 * time.Hour)
				storage.interrupt(at, nil)
				err := remove(t, w.nodes[0])
				if ended = storage.left.Load() > 0; ended {
					require.NoError(t, err)
				}
				for range 6 { // garbage collection
					w.Advance(9 * time.Hour)
					w.Pass(1)
				}
				for name, m := range w.pushed {
					repository, _, _ := strings.Cut(name, "@")
					imagestest.RequireComplete(t, w.nodes[1].Store, repository, m)
				}
				require.Empty(t, w.Audit(false), "after %d operations", at)
			}
		})
	}
}

// An undelete or a conditional push reuses the timestamp of the previous version. Garbage collection must not
// mistake the resulting list entry for an orphan, at whichever storage operation of the request the collection
// runs.
func TestConditionalWritesStayListed(t *testing.T) {
	for name, set := range map[string]func(ctx context.Context, s *images.Store, m *db.Manifest) error{
		"undelete": func(ctx context.Context, s *images.Store, _ *db.Manifest) error {
			_, err := s.Undelete(ctx, images.Undelete{Repository: "r", Tag: "v1"})
			return err
		},
		"If-None-Match": func(ctx context.Context, s *images.Store, m *db.Manifest) error {
			_, err := s.PutManifest(ctx, "r", images.PutManifest{Content: m.Content, Tags: []string{"v1"}, IfNoneMatch: []digest.Digest{"*"}})
			return err
		},
	} {
		t.Run(name, func(t *testing.T) {
			for at, ended := int64(1), false; !ended; at += stride(1) {
				a := imagestest.NewRegistry(t, imagestest.NewMemStore(1, 2, 3))
				m := imagestest.PutImage(t, a.Store, "r", 1, "v1", "latest")
				require.NoError(t, a.DeleteTag(t.Context(), "r", "v1", ""))
				a.Advance(time.Hour)
				storage := newInterrupted(a.Groups)
				records, err := store.New(storage, store.Options{Now: a.DB().Options().Now})
				require.NoError(t, err)
				s, err := images.New(records, *a.DB().Options())
				require.NoError(t, err)
				ended = true
				storage.interrupt(at, func() {
					ended = false
					_, err := gc.New(a.Store, gc.Options{}).Run(t.Context(), gc.RunOptions{})
					require.NoError(t, err)
				})
				require.NoError(t, set(t.Context(), s, m), "after %d operations", at)
				storage.interrupt(math.MaxInt64, nil)
				require.NoError(t, records.Close())
				require.Equal(t, []string{"latest", "v1"}, imagestest.TagsOf(t, a.Store, "r"), "after %d operations", at)
				_, err = a.Tagged(t.Context(), "r", "v1")
				require.NoError(t, err, "after %d operations", at)
			}
		})
	}
}

// Removing a repository deletes the tags that existed when the removal began,
// even if their image is concurrently pushed again by digest.
func TestRemovedRepositoryWhosePushIsRepeated(t *testing.T) {
	for at, ended := int64(1), false; !ended; at += stride(1) {
		a := imagestest.NewRegistry(t, imagestest.NewMemStore(1))
		imagestest.PutImage(t, a.Store, "r", 1, "v1")
		imagestest.PutImage(t, a.Store, "r", 2, "v2")
		a.Advance(time.Hour)
		storage := newInterrupted(a.Groups)
		records, err := store.New(storage, store.Options{Now: a.DB().Options().Now})
		require.NoError(t, err)
		s, err := images.New(records, *a.DB().Options())
		require.NoError(t, err)
		ended = true
		storage.interrupt(at, func() {
			ended = false
			imagestest.PutImage(t, a.Store, "r", 1)
			imagestest.PutImage(t, a.Store, "r", 3, "new")
		})
		_, err = s.RemoveRepository(t.Context(), images.RemoveRepository{Repository: "r"})
		require.NoError(t, err, "after %d operations", at)
		storage.interrupt(math.MaxInt64, nil)
		require.NoError(t, records.Close())
		for _, tag := range []string{"v1", "v2"} {
			_, err := a.Tagged(t.Context(), "r", tag)
			require.ErrorIs(t, err, images.ErrManifestUnknown, "%s after %d operations", tag, at)
		}
	}
}
