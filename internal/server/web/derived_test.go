package web

import (
	"fmt"
	"net/http"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/images/imagestest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/longtest"
)

func (s *site) rebuildsOf(reference string) (names []string) {
	var v DerivedPage
	s.view("/ui/derived/"+reference, &v)
	for _, r := range v.Rebuilds.Repositories {
		for _, t := range r.Tags {
			names = append(names, r.Name+":"+t.Tag)
		}
	}
	return names
}

func TestRebuildsCoverTheWholeHistoryOfATag(t *testing.T) {
	s := newSite(t)
	january := s.layered("os", "1", nil, []byte("january"))
	s.layered("jan", "1", nil, []byte("january"), []byte("app"))
	require.NotContains(t, s.expect(http.StatusOK, "/ui/derived/os:1?wait=1"), "Needs a rebuild")
	s.layered("os", "1", nil, []byte("february"))
	s.layered("feb", "1", nil, []byte("february"), []byte("app"))
	s.layered("os", "1", nil, []byte("february"), []byte("patch"))
	s.layered("mar", "1", nil, []byte("february"), []byte("patch"), []byte("app"))
	require.Equal(t, []string{"feb:1", "jan:1"}, s.rebuildsOf("os:1"))
	require.NotContains(t, s.expect(http.StatusOK, "/ui/derived/os:1?wait=1"), "incomplete")

	s.people.viewer.May = func(_, repository string) bool { return repository != "feb" }
	require.Equal(t, []string{"jan:1"}, s.rebuildsOf("os:1"))

	require.NoError(t, imagestest.DeleteManifest(t.Context(), s.images, "os", january.Digest, "ci"))
	require.Empty(t, s.rebuildsOf("os:1"))
	require.Contains(t, s.expect(http.StatusOK, "/ui/derived/os:1?wait=1"), "incomplete, because 1 of the tag’s earlier images is deleted")
}

func TestRebuildsSayThatTheHistoryIsFull(t *testing.T) {
	longtest.Skip(t)
	s := newSite(t)
	for i := range images.MaxHistory + 2 {
		s.layered("os", "1", nil, fmt.Append(nil, i))
	}
	require.Contains(t, s.expect(http.StatusOK, "/ui/derived/os:1?wait=1"), "moved more often than its history records")
}
