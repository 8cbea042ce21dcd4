package imageadmin

import (
	"fmt"
	"strings"
	"sync"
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

func TestListReadsEachManifestOnce(t *testing.T) {
	groups := imagestest.NewMemStore(1)
	s := imagestest.NewRegistry(t, groups).Store
	const plain = 5
	for i := range uint64(plain) {
		imagestest.PutImage(t, s, "app", i, fmt.Sprint("v", i))
	}
	child := imagestest.PutImage(t, s, "app", plain)
	index := imagestest.PutIndex(t, s, "app", "index", child, child)
	var mu sync.Mutex
	reads := make(map[string]int)
	groups.Count = func(_, key string) {
		mu.Lock()
		defer mu.Unlock()
		kind, _, _ := strings.Cut(key, ":")
		reads[kind]++
	}
	page, err := Operator{Store: s}.List(t.Context(), images.ImageRef{Repository: "app"}, "")
	require.NoError(t, err)
	require.Len(t, page.Tags, plain+1)
	require.Equal(t, index.Size+page.Tags[1].Size, page.Tags[0].Size, "all images have the same size")
	require.Equal(t, index.MediaType, page.Tags[0].MediaType)
	require.Equal(t, plain+2, reads["manifest"])
	require.Equal(t, 1, reads["manifests"])
}
