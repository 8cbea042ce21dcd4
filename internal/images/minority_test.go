package images_test

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/images/db"
	"github.com/elliptics-registry/elliptics-registry/internal/images/imagestest"
	"github.com/elliptics-registry/elliptics-registry/internal/store/format"
)

// A refused push can leave its catalog entry in one group. A later push must not rely on that
// entry, which disappears with the group.
func TestPushDoesNotRelyOnEntryOfOneGroup(t *testing.T) {
	groups := imagestest.NewMemStore(1, 2, 3)
	s := imagestest.NewStore(t, groups, db.Options{})
	records := s.DB().Records()
	groups.Stop(2)
	groups.Stop(3)
	require.Error(t, records.Append(t.Context(), db.CatalogList, format.Add("app", records.Now())))

	groups.Start(2)
	isListed := func() bool { return len(imagestest.Repositories(t, s)) == 1 }
	require.Eventually(t, isListed, time.Minute, time.Millisecond, "the append can fail before it reaches group 1")
	imagestest.PutImage(t, s, "app", 1, "latest")

	groups.Stop(1)
	groups.Start(3)
	require.Equal(t, []string{"app"}, imagestest.Repositories(t, imagestest.NewStore(t, groups, db.Options{})))
}
