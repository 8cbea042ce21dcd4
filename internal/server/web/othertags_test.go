package web

import (
	"fmt"
	"net/http"
	"testing"

	v1 "github.com/opencontainers/image-spec/specs-go/v1"
	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/images/imagestest"
)

// build pushes an image with one layer to the repository "app".
func (s *site) build(layer string, tags ...string) v1.Descriptor {
	defer s.handler.Changed("app")
	return s.image("app", "ci", amd64, []string{"RUN"}, [][]byte{[]byte(layer)}, tags...)
}

func TestPagesNameTheOtherTagsOfAnImage(t *testing.T) {
	s := newSite(t)
	old := s.build("old", "v1.9.0", "v1", "main", "latest")
	s.build("new", "v1.10.0", "v1", "main", "latest", "deleted")
	require.NoError(t, imagestest.DeleteTag(t.Context(), s.images, "app", "deleted", "ci"))

	var v Image
	s.view("/ui/image/app:latest", &v)
	require.Equal(t, OtherTags{Tags: []string{"v1.10.0", "v1", "main"}}, v.OtherTags)
	require.Equal(t, []string{"v1.9.0"}, v.History[1].Tags)
	for _, path := range []string{
		"/ui/image/app:latest", "/ui/image/app@" + string(old.Digest), "/ui/undelete?repository=app&tag=latest&version=" + string(old.Digest),
	} {
		require.Contains(t, s.expect(http.StatusOK, path), ">v1.9.0<", path)
	}

	for i := range maxOtherTags {
		s.build("new", fmt.Sprint("build-", i))
	}
	s.view("/ui/image/app:latest", &v)
	require.True(t, v.MoreTags)
	require.Equal(t, "v1.10.0", v.Tags[0])
}

func TestListOfRepositoriesPrefersAVersion(t *testing.T) {
	s := newSite(t)
	s.build("old", "9.0")
	for _, step := range []struct{ pushed, shown string }{
		{"4711234", "4711234"}, {"main", "main"}, {"1.2", "1.2"}, {"1.2.3", "1.2.3"}, {"latest", "1.2.3"},
	} {
		s.build("new", step.pushed)
		require.Contains(t, s.expect(http.StatusOK, "/ui/"), ">"+step.shown+"<")
		var v Repositories
		s.view("/ui/", &v)
		require.Equal(t, step.pushed, v.Repositories[0].Newest)
	}
	require.NoError(t, imagestest.DeleteTag(t.Context(), s.images, "app", "1.2.3", "ci"))
	s.handler.DeletionsChanged("app")
	require.Contains(t, s.expect(http.StatusOK, "/ui/"), ">1.2<")
}
