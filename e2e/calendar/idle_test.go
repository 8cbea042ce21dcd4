//go:build full

package calendar

import (
	"fmt"
	"log/slog"
	"slices"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/backend"
	"github.com/elliptics-registry/elliptics-registry/internal/bucket"
	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/s3/s3test"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/clocktest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/longtest"
)

func TestCommandSeesTheBackupOfAQuietServer(t *testing.T) {
	longtest.Skip(t)
	t.Parallel()
	clocktest.Test(t, func(t *testing.T) {
		fake := s3test.NewServer(t)
		s := startSite(t, fmt.Sprintf("bucket: {url: %q, endpoint: %q, region: us-east-1, credentials: %q}",
			fake.Options.URL, fake.Options.Endpoint, fake.Options.Credentials))
		status := func() bucket.Status {
			storage, err := backend.OpenForTool(t.Context(), s.server.Storage().Parameters, slog.New(slog.DiscardHandler))
			require.NoError(t, err)
			defer storage.Close()
			require.NoError(t, storage.WaitForTool(t.Context()))
			store, err := images.New(storage.Store(), images.Options{})
			require.NoError(t, err)
			status, err := bucket.ReadStatus(t.Context(), store)
			require.NoError(t, err)
			return status
		}
		isInSync := func() bool { return status().State == bucket.StateInSync }
		require.Eventually(t, isInSync, time.Minute, 50*time.Millisecond)
		clocktest.Advance(t, slices.Repeat([]time.Duration{30 * time.Second}, 10)...)
		require.Eventually(t, isInSync, time.Minute, 50*time.Millisecond)
		s.stop()
		require.Equal(t, bucket.StateStopped, status().State)
	})
}
