package imageadmin

import (
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/images/imagestest"
	"github.com/elliptics-registry/elliptics-registry/internal/store"
	"github.com/elliptics-registry/elliptics-registry/internal/store/kv/kvtest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/registrytest"
)

func TestPagesListEachVisibleNameOnce(t *testing.T) {
	defer func(tags, repositories int) { tagsPerPage, repositoriesPerPage = tags, repositories }(tagsPerPage, repositoriesPerPage)
	s := imagestest.Open(t, kvtest.NewMem(1), store.Options{}, images.Options{})
	index := registrytest.Index().Content
	for _, name := range []string{"a", "team/a", "team/hidden1", "team/hidden2", "team/x", "teams"} {
		imagestest.Put(t, s, name, index, "1", "2", "3", "4")
	}
	o := Operator{Store: s, Visible: func(name string) bool { return !strings.Contains(name, "hidden") }}
	list := func(within string) (names []string) {
		for after := ""; ; {
			page, err := o.List(t.Context(), images.ImageRef{Repository: within}, after)
			require.NoError(t, err)
			require.LessOrEqual(t, len(page.Tags)+len(page.Repositories), tagsPerPage)
			require.NotContains(t, page.Next, "hidden")
			names = append(names, page.Repositories...)
			for _, tag := range page.Tags {
				names = append(names, tag.Name)
			}
			if page.Next == "" {
				return names
			}
			after = page.Next
		}
	}
	for size := 1; size <= 5; size++ {
		tagsPerPage, repositoriesPerPage = size, size
		require.Equal(t, []string{"a", "team/a", "team/x", "teams"}, list(""))
		require.Equal(t, []string{"team/a", "team/x"}, list("team"))
		require.Equal(t, []string{"1", "2", "3", "4"}, list("team/a"))
	}
}
