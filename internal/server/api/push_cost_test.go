package api

import (
	"bytes"
	"context"
	"net/http"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/images/imagestest"
	"github.com/elliptics-registry/elliptics-registry/internal/store/kv"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/registrytest"
)

const groupRoundTrip = time.Millisecond

// distantGroups takes groupRoundTrip for each request.
type distantGroups struct{ kv.Store }

func (d distantGroups) Read(ctx context.Context, group uint32, key string, offset, size uint64) (kv.Value, error) {
	time.Sleep(groupRoundTrip)
	return d.Store.Read(ctx, group, key, offset, size)
}

func (d distantGroups) Write(ctx context.Context, group uint32, key string, w kv.Write) error {
	time.Sleep(groupRoundTrip)
	return d.Store.Write(ctx, group, key, w)
}

// Only storage requests advance the simulated clock, so it counts the sequential round trips.
func TestRoundTripsOfPushOnThreeGroups(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := imagestest.NewStore(t, distantGroups{imagestest.NewMemStore(1, 2, 3)}, images.Options{})
		imagestest.PutImage(t, s, "app", 1, "first")
		h := New(s, Options{Secret: []byte("a s3cr3t of the test that is long")})
		send := func(status int, method, target string, body registrytest.Blob) http.Header {
			w := registrytest.Record(h, method, target, bytes.NewReader(body.Content), "Content-Type", body.MediaType)
			require.Equal(t, status, w.Code, w.Body.String())
			return w.Header()
		}
		config, layer := registrytest.Config("{}"), registrytest.Layer("small")
		begun := time.Now()
		for _, blob := range []registrytest.Blob{config, layer} {
			send(http.StatusNotFound, "HEAD", "/v2/app/blobs/"+blob.Digest.String(), registrytest.Blob{})
			location := send(http.StatusAccepted, "POST", "/v2/app/blobs/uploads/", registrytest.Blob{}).Get("Location")
			send(http.StatusCreated, "PUT", with(location, "digest", blob.Digest.String()), blob)
		}
		send(http.StatusCreated, "PUT", "/v2/app/manifests/second", registrytest.NewManifest(config, layer).Blob)
		require.Equal(t, 16, int(time.Since(begun)/groupRoundTrip))
	})
}
