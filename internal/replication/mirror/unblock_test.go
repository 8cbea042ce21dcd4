package mirror_test

import (
	"context"
	"math/rand/v2"
	"net/http"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/images/denylist"
	"github.com/elliptics-registry/elliptics-registry/internal/images/imagestest"
	"github.com/elliptics-registry/elliptics-registry/internal/images/permit"
	"github.com/elliptics-registry/elliptics-registry/internal/replication/mirror"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/longtest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/seedtest"
)

func TestUnblockingRestoresOnlyWhatTheBlockHasRemoved(t *testing.T) {
	for _, form := range []string{"tag", "digest", "untagged", "repository"} {
		for _, wasDeleted := range []bool{false, true} {
			synctest.Test(t, func(t *testing.T) {
				ctx := t.Context()
				o, s := virtualMirror(t, "upstream.example")
				platform := imagestest.PutImage(t, o.Store, "app", 1)
				index := imagestest.PutIndex(t, o.Store, "app", "1", platform, imagestest.PutImage(t, o.Store, "app", 2))
				image, reference := images.ImageRef{Repository: lostApp}, "1"
				switch form {
				case "tag":
					image.Tag = "1"
				case "digest":
					image.Digest = index.Digest
				case "untagged":
					image.Digest = index.Digest
					reference = string(index.Digest)
				}
				s.pullImage(lostApp, reference)
				o.setFault(refuses("/app/", http.StatusNotFound, "NAME_UNKNOWN"))
				s.pullImage(lostApp, reference)
				losses := s.losses()
				if wasDeleted {
					require.NoError(t, imagestest.DeleteManifest(ctx, s.store, lostApp, index.Digest, "alice"))
				}
				time.Sleep(time.Minute)
				_, err := mirror.BlockImage(ctx, s.store, mirror.BlockRequest{Image: image, Await: func(context.Context) error { return nil }})
				require.NoError(t, err)
				blocks, err := s.store.Blocks(ctx)
				require.NoError(t, err)
				require.Empty(t, s.losses())

				require.NoError(t, s.store.Unblock(ctx, image.String()))
				done, err := s.store.RestoreUnblocked(ctx, blocks[0])
				require.NoError(t, err)
				time.Sleep(time.Minute)
				if wasDeleted {
					s.refused(lostApp+"/manifests/"+reference, http.StatusNotFound, "MANIFEST_UNKNOWN")
					return
				}
				require.True(t, done.IsRestored, form)
				require.Equal(t, losses, s.losses(), form)
				require.Equal(t, platform.Digest, s.pullImage(lostApp, reference), form)
			})
		}
	}
}

func TestOverlappingBlocksRestoreInAnyOrder(t *testing.T) {
	longtest.Skip(t)
	for seed := range seedtest.Range(t, 1, 100) {
		random := rand.New(rand.NewPCG(seed, 0))
		ctx, s := t.Context(), imagestest.NewRegistry(t, imagestest.NewMemStore(1))
		const other = "docker.io/library/other"
		cache := func(repository string, seed uint64, tags ...string) images.ImageRef {
			content := imagestest.Image(t, imagestest.PutBlob(t, s.Store, repository, imagestest.Random(10, seed)), nil)
			m, err := s.PutManifest(ctx, repository, images.PutManifest{Content: content, Tags: tags, Origin: "docker.io", Way: permit.Cache})
			require.NoError(t, err)
			return images.ImageRef{Repository: repository, Digest: m.Digest}
		}
		cached := []images.ImageRef{cache(lostApp, 1, "1"), cache(lostApp, 2), cache(lostApp, 3, "3"), cache(other, 1, "1")}
		names := append([]images.ImageRef{{Repository: lostApp}, {Repository: other}, {Repository: lostApp, Tag: "1"}}, cached...)
		for range 20 {
			s.Advance(time.Second)
			name := names[random.IntN(len(names))]
			blocks, err := s.Blocks(ctx)
			require.NoError(t, err)
			i := slices.IndexFunc(blocks, func(b denylist.Entry) bool { return b.Image == name.String() })
			if i < 0 {
				_, err := mirror.BlockImage(ctx, s.Store, mirror.BlockRequest{Image: name, Await: func(context.Context) error { return nil }})
				require.NoError(t, err)
				continue
			}
			require.NoError(t, s.Unblock(ctx, name.String()))
			done, err := s.RestoreUnblocked(ctx, blocks[i])
			require.NoError(t, err)
			wasCovered := func(image images.ImageRef) bool {
				return denylist.New(blocks[i]).OfName(denylist.Place{Repository: image.Repository, IsCached: true}, image.Digest) != nil
			}
			for _, image := range cached {
				mentions := strings.Count(strings.Join(done.Left, " "), image.String())
				require.True(t, mentions == 0 || (mentions == 1 && wasCovered(image)), "after lifting %s: %v", name, done.Left)
			}
			blocks = slices.Delete(blocks, i, i+1)
			for _, image := range cached {
				_, err := s.Manifest(ctx, image.Repository, image.Digest)
				if denylist.New(blocks...).OfName(denylist.Place{Repository: image.Repository, IsCached: true}, image.Digest) == nil {
					require.NoError(t, err, "after lifting %s", name)
				}
			}
		}
	}
}
