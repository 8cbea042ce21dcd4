package mirrorcache_test

import (
	"bytes"
	"errors"
	"math"
	"strings"
	"testing"
	"time"

	"github.com/opencontainers/go-digest"
	v1 "github.com/opencontainers/image-spec/specs-go/v1"
	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/images/db"
	"github.com/elliptics-registry/elliptics-registry/internal/images/imagestest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/longtest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/racetest"
)

// An image that is pushed during the eviction of a mirrored image stays intact, at whichever
// storage operation of the eviction the push happens. Such a push can arrive through a registry
// that does not mirror the same repository names.
func TestPushDuringEviction(t *testing.T) {
	longtest.SkipConcurrent(t)
	mirrored := upstreamImage(t, 0)
	subject := imagestest.Describe(mirrored.manifest, v1.MediaTypeImageManifest)
	layer, config := mirrored.blobs[1], []byte("{}")
	derived := imagestest.Image(t, imagestest.Describe(config, v1.MediaTypeImageConfig), nil, imagestest.Describe(layer, v1.MediaTypeImageLayer))
	signature := imagestest.Image(t, imagestest.Describe(config, "application/signature"), nil)
	referrer := imagestest.Image(t, imagestest.Describe(config, "application/signature"), func(m *v1.Manifest) { m.Subject = &subject })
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
			// The eviction is deterministic, so the cases together interrupt it at every operation.
			for at := int64(1 + i%5); ; at += imagestest.Stride(5) {
				w := &cacheModel{Registry: imagestest.NewRegistry(t, imagestest.NewMemStore(1)), keep: time.Hour, pulled: make(map[string]time.Time)}
				w.restart(1)
				storage := imagestest.NewInterrupted(w.Groups)
				w.restartOn(0, storage)
				w.fetch(w.nodes[0], "docker.io/a", mirrored, "v1")
				w.Advance(2 * time.Hour)

				s, d := w.nodes[1].Store, digest.FromBytes(push.manifest)
				put := func() error {
					_, err := s.PutManifest(t.Context(), push.repository, images.PutManifest{Content: push.manifest, Tags: []string{push.tag}, By: "anna"})
					return err
				}
				pushed, failed := false, error(nil)
				storage.Interrupt(at, func() {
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
						failed = errors.Join(failed, imagestest.DeleteManifest(t.Context(), s, push.repository, d, "anna"))
						_ = s.DeleteBlob(t.Context(), push.repository, digest.FromBytes(layer)) // fails while the mirrored image uses the layer
					}
				})
				if at%2 == 0 {
					require.NoError(t, w.nodes[0].cache.Enforce(t.Context()))
				} else { // this kind of eviction removes content immediately
					require.NoError(t, w.nodes[0].cache.Free(t.Context(), 1))
				}
				storage.Interrupt(math.MaxInt64, nil)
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

// If a registry is killed while it evicts an image, no data leaks, and nothing that other images
// need is removed.
func TestKilledRemovals(t *testing.T) {
	longtest.Skip(t)
	racetest.SkipSequential(t)
	image := upstreamImage(t, 0)
	for name, remove := range map[string]func(t *testing.T, node cacheNode) error{
		"a deletion": func(t *testing.T, node cacheNode) error {
			return imagestest.DeleteManifest(t.Context(), node, "docker.io/a", digest.FromBytes(image.manifest), "")
		},
		"mirror.keep":          func(t *testing.T, node cacheNode) error { return node.cache.Enforce(t.Context()) },
		"space on a full disk": func(t *testing.T, node cacheNode) error { return node.cache.Free(t.Context(), 1) },
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			for at, ended := int64(1), false; !ended; at += imagestest.Stride(7) {
				w := &cacheModel{Registry: imagestest.NewRegistry(t, imagestest.NewMemStore(1, 2, 3)), keep: time.Hour, pulled: make(map[string]time.Time), pushed: make(map[string]*db.Manifest)}
				w.restart(1)
				storage := imagestest.NewInterrupted(w.Groups)
				w.restartOn(0, storage)
				w.fetch(w.nodes[0], "docker.io/a", image, "v1")
				w.push(w.nodes[1], "docker.io/a", 0)
				w.push(w.nodes[1], "team/app", 3)
				w.Advance(2 * time.Hour)
				storage.Interrupt(at, nil)
				err := remove(t, w.nodes[0])
				if ended = storage.Left.Load() > 0; ended {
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
				require.Empty(t, w.Fsck(false), "after %d operations", at)
			}
		})
	}
}
