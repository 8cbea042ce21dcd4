package fsck

import (
	"os"
	"path/filepath"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/backend/groups"
	backup "github.com/elliptics-registry/elliptics-registry/internal/bucket/state"
	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/images/imagestest"
	"github.com/elliptics-registry/elliptics-registry/internal/store"
	"github.com/elliptics-registry/elliptics-registry/internal/store/check"
)

func TestLossStaysPendingWithoutTheBucket(t *testing.T) {
	t.Parallel()
	ctx := t.Context()
	data := filepath.Join(t.TempDir(), "data")
	onDisk(t, data, func(s *served, _ *groups.KV) {
		imagestest.PutImage(t, s.Store, "app", 1, "1")
		state, err := backup.Load(ctx, s.Store)
		require.NoError(t, err)
		state.Value.URL = "s3://images/production"
		require.NoError(t, state.Save(ctx))
		require.NoError(t, os.WriteFile(filepath.Join(data, "group-1", "losses"), nil, 0o600))
		opt := Options{Bucket: func(*images.Store) (Bucket, error) { return nil, ErrNoBucket }}

		_, err = Repair(ctx, s.storage, opt)
		require.ErrorIs(t, err, ErrNoBucket)
		require.ErrorIs(t, s.records.CheckComplete(ctx), store.ErrLossPending)

		require.ErrorContains(t, err, "scrub --accept-loss")
		opt.Consent = check.DiscardUnreadable
		_, err = s.scrub(ctx, opt)
		require.NoError(t, err)
		require.NoError(t, s.records.CheckComplete(ctx))
	})
}

func TestFsckOnlyReportsDuringAPendingLoss(t *testing.T) {
	t.Parallel()
	ctx := t.Context()
	data := filepath.Join(t.TempDir(), "data")
	onDisk(t, data, func(s *served, _ *groups.KV) {
		imagestest.PutImage(t, s.Store, "app", 1, "1")
		require.NoError(t, os.WriteFile(filepath.Join(data, "group-1", "losses"), nil, 0o600))

		report, err := s.fsck(ctx, Options{})
		require.NoError(t, err)
		require.True(t, report.DryRun)
		require.Equal(t, 1, report.Left)
		require.Equal(t, "run repair", report.Findings[0].Remedy)
		require.ErrorIs(t, s.records.CheckComplete(ctx), store.ErrLossPending)

		_, err = Repair(ctx, s.storage, Options{})
		require.NoError(t, err)
		report, err = s.fsck(ctx, Options{})
		require.NoError(t, err)
		require.False(t, report.DryRun)
		require.Zero(t, report.Left)
	})
}
