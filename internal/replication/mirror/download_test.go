package mirror_test

import (
	"bytes"
	"fmt"
	"io"
	"net/http"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"
)

// Upstream sends the start of a layer, and then pauses until the client has got a byte.
func TestFirstByteWaitsForNoTimer(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newFleet(t, "", 0)
		layer := randomLayer(2<<20, 1)
		arrived := make(chan struct{})
		f.upstream.setFault(on("/blobs/", func(w http.ResponseWriter, r *http.Request) bool {
			const initialWindow = 14_000
			w.Header().Set("Content-Length", fmt.Sprint(layer.Size))
			w.Write(layer.Content[:initialWindow])
			w.(http.Flusher).Flush()
			select {
			case <-arrived:
				w.Write(layer.Content[initialWindow:])
			case <-r.Context().Done():
			}
			return true
		}))
		began := time.Now()
		resp, err := f.client.Get(f.url + "/v2/app/blobs/" + layer.Digest.String())
		require.NoError(t, err)
		defer resp.Body.Close()
		first := make([]byte, 1)
		_, err = io.ReadFull(resp.Body, first)
		require.NoError(t, err)
		require.Zero(t, time.Since(began), "in virtual time")
		close(arrived)
		rest, err := io.ReadAll(resp.Body)
		require.NoError(t, err)
		require.True(t, bytes.Equal(layer.Content, append(first, rest...)))
	})
}
