package server_test

import (
	"fmt"
	"net/http"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/elliptics/ellipticstest"
	"github.com/elliptics-registry/elliptics-registry/elliptics/wire"
)

// A GET of a blob takes three reads: the link, the blob's record, and the record again for its
// content. A large blob takes at most one more read per window.
func TestRequestsForABlob(t *testing.T) {
	t.Parallel()
	c := ellipticstest.Start(t)
	r := configFile{elliptics: onCluster(c), more: "auth: none"}.start(t) // It does not poll the marker.
	registry := r.url
	// Each new connection, and the first route list, makes the registry check the disks again.
	requireSoon(t, func() bool { return r.Storage().Nodes()[0].Connections == 2 }, "a connection is missing")
	require.NoError(t, r.Storage().Client.Settle(t.Context()))
	// measure pushes a new blob, reads it, and describes each kind of request that was too
	// expensive.
	measure := func(size int) (excess []string) {
		content := random(size)
		blob := pushBlob(t, registry, content)
		limit := func(name string, most int, f func()) {
			writes := settled(t, func() int { return c.Requests(0, wire.CmdWrite) }) // the push finishes some writes in the background
			reads := c.Requests(0, wire.CmdRead)
			f()
			reads, writes = c.Requests(0, wire.CmdRead)-reads, c.Requests(0, wire.CmdWrite)-writes
			if reads > most || writes > 0 {
				excess = append(excess, fmt.Sprintf("%s: %d reads and %d writes, instead of at most %d reads", name, reads, writes, most))
			}
		}
		windows := 0
		if size > 64<<10 {
			windows = size>>20 + 4 // allow a few extra reads at chunk boundaries
		}
		limit("GET", 3+windows, func() {
			requireBlob(t, blob, content)
		})
		limit("HEAD", 2, func() {
			resp := anonymous(t).Expect(http.StatusOK, "HEAD", blob, nil)
			require.Equal(t, fmt.Sprint(size), resp.Header.Get("Content-Length"))
			require.Empty(t, resp.Content)
		})
		limit("range", 4, func() {
			b := anonymous(t).Expect(http.StatusPartialContent, "GET", blob, nil, "Range", "bytes=10-29").Content
			require.Equal(t, content[10:30], b)
		})
		return excess
	}
	for _, size := range []int{100, 10_000_000} {
		// Delays can only add requests: background work ends late, or a slow client gets smaller
		// windows. A single measurement within the limits is therefore proof.
		excess := measure(size)
		for retry := 0; len(excess) > 0 && retry < 5; retry++ {
			excess = measure(size)
		}
		require.Empty(t, excess, "a blob of %d bytes", size)
	}
}
