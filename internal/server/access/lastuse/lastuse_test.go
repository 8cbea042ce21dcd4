package lastuse_test

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/images/db"
	"github.com/elliptics-registry/elliptics-registry/internal/images/imagestest"
	"github.com/elliptics-registry/elliptics-registry/internal/images/statefile"
	"github.com/elliptics-registry/elliptics-registry/internal/server/access/lastuse"
	"github.com/elliptics-registry/elliptics-registry/internal/store/kv/kvtest"
)

func TestRestoreSkipsDaysInTheFuture(t *testing.T) {
	records := imagestest.NewStore(t, kvtest.NewMem(1), db.Options{}).Records()
	today := time.Now().UTC().Truncate(24 * time.Hour)
	day := uint64(today.Unix() / (24 * 60 * 60))
	require.NoError(t, lastuse.Restore(t.Context(), records, []*statefile.Entry{
		{List: db.TokenUsesList, Name: []byte("used"), Size: day},
		{List: db.TokenUsesList, Name: []byte("misdated"), Size: day + 100},
	}))
	lastUse, err := lastuse.New(records, db.TokenUsesList).Read(t.Context())
	require.NoError(t, err)
	require.Equal(t, today, lastUse("used"))
	require.Zero(t, lastUse("misdated"))
}
