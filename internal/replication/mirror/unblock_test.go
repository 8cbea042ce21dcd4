package mirror_test

import (
	"context"
	"net/http"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/images/imagestest"
	"github.com/elliptics-registry/elliptics-registry/internal/replication/mirror"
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
					require.NoError(t, s.store.DeleteManifest(ctx, lostApp, index.Digest, "alice"))
				}
				time.Sleep(time.Minute)
				_, err := mirror.BlockImage(ctx, s.store, mirror.BlockRequest{Image: image, Await: func(context.Context) error { return nil }})
				require.NoError(t, err)
				blocks, err := s.store.Blocks(ctx)
				require.NoError(t, err)
				require.Empty(t, s.losses())

				require.NoError(t, s.store.Unblock(ctx, image.String()))
				isRestored, err := s.store.RestoreUnblocked(ctx, blocks[0])
				require.NoError(t, err)
				time.Sleep(time.Minute)
				if wasDeleted {
					s.refused(lostApp+"/manifests/"+reference, http.StatusNotFound, "MANIFEST_UNKNOWN")
					return
				}
				require.True(t, isRestored, form)
				require.Equal(t, losses, s.losses(), form)
				require.Equal(t, platform.Digest, s.pullImage(lostApp, reference), form)
			})
		}
	}
}
