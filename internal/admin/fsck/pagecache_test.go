package fsck

import (
	"context"
	"path/filepath"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/backend"
	"github.com/elliptics-registry/elliptics-registry/internal/backend/groups"
	"github.com/elliptics-registry/elliptics-registry/internal/images/imagestest"
	"github.com/elliptics-registry/elliptics-registry/internal/store/check"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/disktest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/longtest"
)

// Each check notices damage that the page cache hides, and repairs it from there.
func TestChecksReadTheDisk(t *testing.T) {
	longtest.Skip(t)
	const damaged = 2 // a chunk of a layer, and a record with a small layer
	command := func(run func(context.Context, *backend.Storage, Options) (*Report, error)) func(*testing.T, *served) {
		return func(t *testing.T, s *served) {
			// Like a command, use the node's socket.
			tool, err := backend.OpenForTool(t.Context(), s.storage.Parameters, s.storage.Store().Options().Logger)
			require.NoError(t, err)
			defer tool.Close()
			require.NoError(t, tool.WaitForTool(t.Context()))
			for range 2 {
				report, err := run(t.Context(), tool, Options{Digests: true, DryRun: true})
				require.NoError(t, err)
				require.Equal(t, map[check.Problem]int{check.OnlyCached: damaged}, report.Problems)
				require.Equal(t, damaged, report.Left)
			}
			report, err := run(t.Context(), tool, Options{Digests: true})
			require.NoError(t, err)
			require.Equal(t, damaged, report.Repaired)
			require.Zero(t, report.Left)
		}
	}
	for name, repair := range map[string]func(*testing.T, *served){
		"repair": command(Repair), "scrub": command(Scrub), "fsck": command(Fsck),
		"verification": func(t *testing.T, s *served) {
			records := s.storage.Store()
			verifier := check.NewVerifier(records, records.Groups().Store.(check.Disk))
			for prefix := range 256 {
				require.NoError(t, verifier.Slice(t.Context(), byte(prefix)))
			}
		},
	} {
		t.Run(name, func(t *testing.T) {
			disk := disktest.New(t)
			dir := filepath.Join(disk.Dir, "data")
			large, small := imagestest.Random(200_000, 1), imagestest.Random(100, 2)
			onDisk(t, dir, func(s *served, _ *groups.KV) {
				s.push(t, "app", "large", large)
				s.push(t, "app", "small", small)
				disk.Decay(large[100_000:100_032])
				disk.Decay(small)
				repair(t, s)
			})
			disk.Remount()
			onDisk(t, dir, func(s *served, _ *groups.KV) {
				report, err := Repair(t.Context(), s.storage, Options{DryRun: true})
				require.NoError(t, err)
				require.Empty(t, lines(report))
			})
		})
	}
}
