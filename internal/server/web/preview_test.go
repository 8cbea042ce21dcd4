package web

import (
	"encoding/json"
	"testing"

	v1 "github.com/opencontainers/image-spec/specs-go/v1"
	"github.com/stretchr/testify/require"
)

// The confirmation page describes the effect of the whole selection.
func TestDeletionPreview(t *testing.T) {
	s := newSite(t)
	s.image("shop/app", "ci", v1.Platform{OS: "linux", Architecture: "amd64"}, []string{"COPY"}, [][]byte{[]byte("app")}, "a", "b", "c")
	const path = "/ui/delete?repository=shop/app&"
	for query, stays := range map[string]string{"tag=a&tag=c": "b", "tag=a&tag=b&tag=c": ""} {
		_, body := s.get(path+query, "Accept", "application/json")
		var preview Deletion
		require.NoError(t, json.Unmarshal([]byte(body), &preview))
		require.NotEmpty(t, preview.Images)
		for _, entry := range preview.Images {
			require.Empty(t, entry.Refused, query)
			require.Equal(t, stays, entry.Stays, query)
		}
	}
	_, body := s.get(path + "untag=a&untag=b&untag=c")
	require.NotContains(t, body, "The image is deleted")
	require.NotContains(t, body, `name="tag"`, "confirming must not delete the image")
	require.Contains(t, body, `<button class="danger">Delete</button>`)
}
