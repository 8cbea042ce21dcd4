package registry

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/bucket"
	"github.com/elliptics-registry/elliptics-registry/internal/bucket/layout"
	"github.com/elliptics-registry/elliptics-registry/internal/config"
	"github.com/elliptics-registry/elliptics-registry/internal/images/db"
	"github.com/elliptics-registry/elliptics-registry/internal/images/imagestest"
	"github.com/elliptics-registry/elliptics-registry/internal/s3/s3test"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/envtest"
)

func TestMain(m *testing.M) {
	envtest.Clear()
	m.Run()
}

// Until its start is checked, an outdated copy looks current.
func TestStoredEventsWaitForTheComparisonWithTheBucket(t *testing.T) {
	for _, isChecked := range []bool{true, false} {
		now := time.Now()
		store := imagestest.NewStore(t, imagestest.NewMemStore(1), db.Options{})
		backup := bucket.New(store, layout.New(s3test.NewServer(t).Client(t)), bucket.Options{Server: true, Exclusive: true, Now: func() time.Time { return now }})
		storage := webhookStorage{store, &Registry{Settings: &config.Settings{Config: new(config.Config)}, Backup: backup}}
		_, err := storage.IsPassive(t.Context())
		require.ErrorContains(t, err, "has not yet compared")

		if isChecked {
			require.NoError(t, backup.CheckStart(t.Context(), time.Minute))
		} else {
			now = now.Add(2 * time.Minute)
		}
		isPassive, err := storage.IsPassive(t.Context())
		require.NoError(t, err)
		require.False(t, isPassive)
	}
}
