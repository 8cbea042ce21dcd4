package layout

import (
	"bytes"
	"context"
	"io"
	"testing"
	"testing/synctest"

	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/s3"
)

// oneObject is a bucket that holds only the last object that was written.
type oneObject struct {
	s3.Client
	content []byte
}

func (o *oneObject) Put(_ context.Context, _ string, content []byte) error {
	o.content = content
	return nil
}

func (o *oneObject) Get(_ context.Context, _ string, offset, _ int64) (io.ReadCloser, int64, error) {
	return io.NopCloser(bytes.NewReader(o.content[offset:])), int64(len(o.content)), nil
}

// The process crashes if a channel that was made in a bubble is used outside of it.
func TestBucketsShareNoChannel(t *testing.T) {
	writeAndRead := func(t *testing.T) {
		for _, want := range []int{1, 100_000} { // one block, and several
			b := New(&oneObject{})
			_, err := b.writeLines(t.Context(), "key", bytes.Repeat([]byte("1\n"), want))
			require.NoError(t, err)
			sum := 0
			require.NoError(t, readLines(t.Context(), b, "key", func(n *int) error {
				sum += *n
				return nil
			}))
			require.Equal(t, want, sum)
		}
	}
	synctest.Test(t, writeAndRead)
	writeAndRead(t)
}
