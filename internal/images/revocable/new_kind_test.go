//go:build full

package revocable_test

import (
	"context"
	"sync"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/admin/export"
	"github.com/elliptics-registry/elliptics-registry/internal/bucket"
	"github.com/elliptics-registry/elliptics-registry/internal/bucket/layout"
	"github.com/elliptics-registry/elliptics-registry/internal/bucket/restore"
	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/images/imagestest"
	"github.com/elliptics-registry/elliptics-registry/internal/images/kinds"
	"github.com/elliptics-registry/elliptics-registry/internal/images/revocable"
	"github.com/elliptics-registry/elliptics-registry/internal/replication/importer"
	"github.com/elliptics-registry/elliptics-registry/internal/s3/s3test"
	"github.com/elliptics-registry/elliptics-registry/internal/server/access/logins"
	"github.com/elliptics-registry/elliptics-registry/internal/server/access/tokens"
	"github.com/elliptics-registry/elliptics-registry/internal/store"
)

func TestNewKindNeedsOnlyTheTable(t *testing.T) {
	ctx, k, source := t.Context(), revocable.Example, newStore(t)
	imagestest.PutImage(t, source, "app", 1, "1")
	kept := add(t, source.Records(), k, source.Records().Now())
	ended := add(t, source.Records(), k, source.Records().Now())
	saveTokens := tokens.New(source.Records(), tokens.Options{}).Save
	b := layout.New(s3test.NewServer(t).Client(t))
	running, stop := context.WithCancel(ctx)
	var backups sync.WaitGroup
	backups.Go(func() { bucket.New(source, b, bucket.Options{Tokens: saveTokens}).Run(running) })
	defer backups.Wait()
	defer stop()
	backUp := func() *kinds.Logins {
		_, err := bucket.Sync(ctx, source, func(bucket.Status) {})
		require.NoError(t, err)
		backup, err := restore.ReadLogins(ctx, b, "")
		require.NoError(t, err)
		return backup
	}
	earlier := backUp()
	exported, err := export.NewExporter(source, export.ExportOptions{Tokens: saveTokens, NoSync: true}).Run(ctx, t.TempDir())
	require.NoError(t, err)
	require.NoError(t, k.End(ctx, source.Records(), []byte("a test"), ended))
	require.NotEqual(t, earlier.Snapshot, backUp().Snapshot)

	for name, load := range map[string]func(*images.Store) error{
		"import": func(s *images.Store) error {
			from, err := export.Open(ctx, exported.Path)
			require.NoError(t, err)
			defer from.Close()
			_, err = importer.New(from, s, importer.Options{Tokens: tokens.New(s.Records(), tokens.Options{}).Restore}).Run(ctx)
			return err
		},
		"import of logins": func(s *images.Store) error {
			_, err := logins.Import(ctx, s, earlier)
			return err
		},
	} {
		empty := newStore(t)
		require.NoError(t, load(empty), name)
		require.ElementsMatch(t, []string{kept, ended}, current(t, empty.Records(), k), name)
		require.NoError(t, load(source), name)
		require.Equal(t, []string{kept}, current(t, source.Records(), k), name)
	}
	for _, snapshot := range []string{"", earlier.Snapshot} {
		restored := newStore(t)
		opt := restore.Options{Choice: restore.Choice{Snapshot: snapshot}, TempDir: t.TempDir(), Tokens: func(context.Context, []byte) (bool, error) { return true, nil }}
		_, err := restore.New(restored, b, opt).Run(ctx)
		require.NoError(t, err)
		require.Equal(t, []string{kept}, current(t, restored.Records(), k), "snapshot %q", snapshot)
	}
}

func current(t *testing.T, records *store.Records, k *revocable.Kind) (names []string) {
	view, err := k.Read(t.Context(), records.List)
	require.NoError(t, err)
	for _, e := range view.Current() {
		names = append(names, e.Name)
	}
	return names
}
