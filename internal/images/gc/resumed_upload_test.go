package gc_test

import (
	"bytes"
	"testing"

	"github.com/opencontainers/go-digest"
	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/images/db"
	"github.com/elliptics-registry/elliptics-registry/internal/images/imagestest"
)

// The chunks of a failed request share their owner log with the rest of the upload, so the log must
// outlive them.
func TestBlobOutlivesTheChunksOfAFailedRequest(t *testing.T) {
	a := imagestest.NewRegistry(t, imagestest.NewMemStore(1))
	ctx := t.Context()
	const half = 200_000
	content := imagestest.Random(2*half, 1)
	id := images.NewUploadID()
	_, err := a.Append(ctx, "r", id, 0, "", bytes.NewReader(content[:half]))
	require.NoError(t, err)

	// A registry crashes after it has sent the chunks of the second request.
	upload, err := a.DB().Records().Read(ctx, db.UploadKey(id))
	require.NoError(t, err)
	crashed := a.DB().Records().ResumeWriter(ctx, upload)
	_, err = crashed.Write(content[half:])
	require.NoError(t, err)
	_, _, err = crashed.Flush(ctx)
	require.NoError(t, err)

	_, err = a.Finish(ctx, "r", id, half, bytes.NewReader(content[half:]), digest.FromBytes(content), "")
	require.NoError(t, err)
	m := a.Put("r", imagestest.Image(t, imagestest.Describe(content, "application/x.test"), nil), "v1")
	a.Advance(2 * imagestest.Day)
	a.Pass(4)
	imagestest.RequireComplete(t, a.Store, "r", m)
}
