package load

import (
	"bytes"
	"io"
	"net/http"
	"net/http/httptest"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

func TestPartialPullIsVerified(t *testing.T) {
	blob := NewBlob("served", 100_000)
	content, err := io.ReadAll(blob.Reader(0, blob.Size))
	require.NoError(t, err)
	s := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		http.ServeContent(w, r, "", time.Time{}, bytes.NewReader(content))
	}))
	defer s.Close()
	c := NewClient(s.URL)
	defer c.Close()
	require.NoError(t, c.PullPartial(t.Context(), "app", blob, 50))
	require.ErrorContains(t, c.PullPartial(t.Context(), "app", NewBlob("other", blob.Size), 50), "wrong bytes")
}
