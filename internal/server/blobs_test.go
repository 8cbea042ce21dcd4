package server_test

import (
	"bytes"
	"context"
	"fmt"
	"io"
	"mime"
	"mime/multipart"
	"net/http"
	"strconv"
	"sync/atomic"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/elliptics/ellipticstest"
	"github.com/elliptics-registry/elliptics-registry/elliptics/node"
	"github.com/elliptics-registry/elliptics-registry/elliptics/wire"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/longtest"
)

const testChunk = 64 << 10

// blobOf pushes a blob of many small chunks.
func blobOf(t *testing.T, c *ellipticstest.Cluster, content []byte) string {
	t.Helper()
	return pushBlob(t, configFile{elliptics: onCluster(c) + "chunksize: 64KiB"}.start(t).url, content)
}

func TestServeBlob(t *testing.T) {
	t.Parallel()
	content := random(10*testChunk + 77)
	blob := blobOf(t, ellipticstest.Start(t), content)
	dgst := blob[len(blob)-len("sha256:")-64:]

	for _, method := range []string{"GET", "HEAD"} {
		resp := anonymous(t).Expect(http.StatusOK, method, blob, nil)
		require.Equal(t, strconv.Itoa(len(content)), resp.Header.Get("Content-Length"))
		require.Equal(t, dgst, resp.Header.Get("Docker-Content-Digest"))
		require.Equal(t, `"`+dgst+`"`, resp.Header.Get("Etag"))
		require.Equal(t, "application/octet-stream", resp.Header.Get("Content-Type"))
		require.Equal(t, "bytes", resp.Header.Get("Accept-Ranges"))
		require.Contains(t, resp.Header.Get("Cache-Control"), "max-age=31536000")
		if method == "HEAD" {
			require.Empty(t, resp.Content)
		} else {
			require.True(t, bytes.Equal(content, resp.Content))
		}
	}

	n := len(content)
	for header, want := range map[string][2]int{
		"bytes=0-0":                  {0, 1},
		"bytes=5-14":                 {5, 15},
		"bytes=65535-65536":          {testChunk - 1, testChunk + 1}, // across a chunk boundary
		"bytes=1000-400000":          {1000, 400_001},
		"bytes=655360-":              {10 * testChunk, n}, // the last chunk
		"bytes=-1":                   {n - 1, n},
		"bytes=-100000000":           {0, n},
		"bytes=10-99999999":          {10, n},
		fmt.Sprintf("bytes=0-%d", n): {0, n},
	} {
		resp := anonymous(t).Do("GET", blob, nil, "Range", header)
		require.Equal(t, http.StatusPartialContent, resp.StatusCode, header)
		require.Equal(t, fmt.Sprintf("bytes %d-%d/%d", want[0], want[1]-1, n), resp.Header.Get("Content-Range"), header)
		require.True(t, bytes.Equal(content[want[0]:want[1]], resp.Content), header)
	}
	for _, header := range []string{fmt.Sprintf("bytes=%d-", n), "bytes=-0"} {
		resp := anonymous(t).Do("GET", blob, nil, "Range", header)
		require.Equal(t, http.StatusRequestedRangeNotSatisfiable, resp.StatusCode, header)
	}

	b := anonymous(t).Expect(http.StatusNotModified, "GET", blob, nil, "If-None-Match", `"`+dgst+`"`).Content
	require.Empty(t, b)
	b = anonymous(t).Expect(http.StatusOK, "GET", blob, nil, "If-None-Match", `"sha256:another"`).Content
	require.Len(t, b, n)
	resp := anonymous(t).Do("GET", blob, nil, "Range", "bytes=0-9", "If-Range", `"sha256:another"`)
	require.Equal(t, http.StatusOK, resp.StatusCode, "another content than the one of which the client has a part")
	require.Len(t, resp.Content, n)
}

func TestServeSeveralRanges(t *testing.T) {
	t.Parallel()
	content := random(10*testChunk + 77)
	blob := blobOf(t, ellipticstest.Start(t), content)
	resp := anonymous(t).Expect(http.StatusPartialContent, "GET", blob, nil, "Range", "bytes=0-9,65530-200000,-5")
	typ, params, err := mime.ParseMediaType(resp.Header.Get("Content-Type"))
	require.NoError(t, err)
	require.Equal(t, "multipart/byteranges", typ)
	parts := multipart.NewReader(bytes.NewReader(resp.Content), params["boundary"])
	n := len(content)
	for _, want := range [][2]int{{0, 10}, {65530, 200_001}, {n - 5, n}} {
		p, err := parts.NextPart()
		require.NoError(t, err)
		require.Equal(t, fmt.Sprintf("bytes %d-%d/%d", want[0], want[1]-1, n), p.Header.Get("Content-Range"))
		got, err := io.ReadAll(p)
		require.NoError(t, err)
		require.True(t, bytes.Equal(content[want[0]:want[1]], got))
	}
	_, err = parts.NextPart()
	require.ErrorIs(t, err, io.EOF)
}

func TestServeEmptyBlob(t *testing.T) {
	t.Parallel()
	blob := blobOf(t, ellipticstest.Start(t), nil)
	resp := anonymous(t).Expect(http.StatusOK, "GET", blob, nil)
	require.Equal(t, "0", resp.Header.Get("Content-Length"))
	require.Empty(t, resp.Content)
}

// If a blob cannot be read completely, the connection is closed, so that no client mistakes the
// partial body for the blob.
func TestContentThatCannotBeRead(t *testing.T) {
	longtest.Skip(t)
	t.Parallel()
	c := ellipticstest.Start(t)
	content := random(64 * testChunk)
	blob := blobOf(t, c, content)
	for name, header := range map[string][]string{
		"whole":          nil,
		"range":          {"Range", "bytes=100-4000000"},
		"several ranges": {"Range", "bytes=0-9,100-4000000"},
	} {
		for _, status := range []wire.Status{wire.ErrIO, wire.ErrTimeout} {
			var reads atomic.Int64
			damage := c.FailIf(0, -1, node.Fault{Status: status}, func(h wire.Header) bool {
				// The registry reads the link, the record twice, and then the chunks.
				return h.Command == wire.CmdRead && reads.Add(1) > 30
			})
			resp, err := anonymous(t).Try("GET", blob, nil, header...)
			require.ErrorIs(t, err, io.ErrUnexpectedEOF, "%s, status %d", name, status)
			require.Less(t, resp.StatusCode, 300)
			require.Less(t, len(resp.Content), len(content)-100)
			if name != "several ranges" {
				begin := 0
				if header != nil {
					begin = 100
				}
				require.True(t, bytes.Equal(content[begin:begin+len(resp.Content)], resp.Content), "wrong bytes were served")
			}
			damage.Stop()
			b := anonymous(t).Expect(http.StatusOK, "GET", blob, nil).Content
			require.True(t, bytes.Equal(content, b), "it is read again when the storage is well")
		}
	}
}

// The registry stops reading a blob when its client disconnects.
func TestClientThatLeaves(t *testing.T) {
	longtest.SkipConcurrent(t)
	t.Parallel()
	c := ellipticstest.Start(t)
	content := random(600 * testChunk)
	blob := blobOf(t, c, content)
	for _, header := range []string{"", "bytes=0-9,10-39000000"} {
		before := c.Requests(0, wire.CmdRead)
		ctx, leave := context.WithCancel(context.Background())
		r, err := http.NewRequestWithContext(ctx, "GET", blob, nil)
		require.NoError(t, err)
		r.Header.Set("Range", header)
		resp, err := http.DefaultClient.Do(r)
		require.NoError(t, err)
		part := make([]byte, 100)
		_, err = io.ReadFull(resp.Body, part)
		require.NoError(t, err)
		leave()
		resp.Body.Close()
		// Other clients are still served.
		b := anonymous(t).Do("GET", blob, nil, "Range", "bytes=0-9").Content
		require.Equal(t, content[:10], b)
		read := settled(t, func() int { return c.Requests(0, wire.CmdRead) }) - before
		require.Less(t, read, 500, "the whole blob was read")
	}
}

func TestDeletedBlob(t *testing.T) {
	t.Parallel()
	blob := blobOf(t, ellipticstest.Start(t), random(1000))
	anonymous(t).Expect(http.StatusAccepted, "DELETE", blob, nil)
	b := anonymous(t).Expect(http.StatusNotFound, "GET", blob, nil).Text()
	require.Contains(t, b, "BLOB_UNKNOWN")
}
