package driver_test

import (
	"context"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/elliptics/ellipticstest"
)

// identified is the context of the HTTP request with the given ID.
type identified struct {
	context.Context
	id string
}

func (r identified) Value(key any) any {
	if key == "http.request.id" {
		return r.id
	}
	return r.Context.Value(key)
}

// A request that has verified an upload must not publish what another request has appended since.
func TestMoveOfAChangedUpload(t *testing.T) {
	t.Parallel()
	d := open(t, ellipticstest.Start(t), nil)
	begin(t, d, 1)
	data := upload(1, "data")
	first, second := identified{t.Context(), "first"}, identified{t.Context(), "second"}
	for _, ctx := range []context.Context{first, second} {
		w, err := d.Writer(ctx, data, true)
		require.NoError(t, err)
		write(t, w, []byte("part"))
		require.NoError(t, w.Commit(ctx))
		require.NoError(t, w.Close())
	}
	require.ErrorContains(t, d.Move(first, data, "/blob"), "another request has changed the upload")
	require.NoError(t, d.Move(second, data, "/blob"))
	require.Equal(t, "partpart", string(get(t, d, "/blob")))
	require.Equal(t, missing(upload(1, "")), d.Delete(second, upload(1, "")))
}
