//go:build full

package images_test

import (
	"bytes"
	"io"
	"testing"
	"testing/synctest"
	"time"

	"github.com/opencontainers/go-digest"
	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/images/db"
	"github.com/elliptics-registry/elliptics-registry/internal/images/imagestest"
)

// slowReader returns a few bytes per read, and passes the number of bytes to the function pause.
type slowReader struct {
	rest  []byte
	pause func(n int)
}

func (r *slowReader) Read(b []byte) (int, error) {
	if len(r.rest) == 0 {
		return 0, io.EOF
	}
	n := copy(b, r.rest[:min(len(r.rest), images.MinPieceSize/4)])
	r.rest = r.rest[n:]
	r.pause(n)
	return n, nil
}

// A long PATCH is stored incrementally, so that a crash loses little of it.
func TestPatchIsStoredIncrementally(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		groups := imagestest.NewMemStore(1, 2, 3)
		s, other := imagestest.NewStore(t, groups, db.Options{}), imagestest.NewStore(t, groups, db.Options{})
		content := imagestest.Random(6*images.MinPieceSize+1000, 1)
		var most int64 // the most bytes that were sent but not yet stored
		sent := int64(0)
		r := &slowReader{rest: content, pause: func(n int) {
			time.Sleep(images.PieceDuration / 16)
			u, err := other.Upload(t.Context(), "r", "id")
			require.NoError(t, err)
			sent += int64(n)
			most = max(most, sent-u.Size)
		}}
		u, err := s.Append(t.Context(), "r", "id", 0, "", r)
		require.NoError(t, err)
		require.Equal(t, int64(len(content)), u.Size)
		require.LessOrEqual(t, most, int64(2*images.MinPieceSize))
		_, err = s.Finish(t.Context(), "r", "id", -1, nil, digest.FromBytes(content), "")
		require.NoError(t, err)
		require.True(t, bytes.Equal(content, imagestest.ReadBlob(t, s, "r", digest.FromBytes(content))))
	})
}
