package fsck

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/elliptics"
	"github.com/elliptics-registry/elliptics-registry/elliptics/ellipticstest"
	"github.com/elliptics-registry/elliptics-registry/elliptics/wire"
	"github.com/elliptics-registry/elliptics-registry/internal/store/check"
	"github.com/elliptics-registry/elliptics-registry/internal/store/format"
	"github.com/elliptics-registry/elliptics-registry/internal/store/kv"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/longtest"
)

const strandedPath = "/stranded"

// openStranded returns a group that counts as balanced, although the newest version of the file
// strandedPath is on the wrong node.
func openStranded(t *testing.T) target {
	d := openSoon(t, ellipticstest.Start(t, 1, 1).Remotes(), "1", "TEST")
	d.connected(t, 1, 2)
	d.merge(t, Options{})
	d.noTrash(t)
	put(t, d, strandedPath, []byte("old"))
	rec := format.Record{State: format.StateLive, Name: strandedPath, Timestamp: d.storage.Store().Now(), Inline: []byte("new")}
	session := d.storage.Client.NewSession(1).WithNamespace("TEST")
	id := session.Key(format.RecordKey(strandedPath))
	owner, err := session.Owner(1, id)
	require.NoError(t, err)
	for _, ref := range d.storage.Client.Backends(1) {
		if ref != owner {
			_, err := session.WithBackend(ref).Write(t.Context(), id, elliptics.Write{
				Data: [][]byte{rec.Encode()}, Timestamp: kv.WireTime(rec.Timestamp), UserFlags: format.RecordFlags(strandedPath),
			})
			require.NoError(t, err)
		}
	}
	d.requireStranded(t, "old")
	return d
}

func (t target) requireStranded(tt *testing.T, want string) {
	tt.Helper()
	rec, err := t.storage.Store().Read(tt.Context(), strandedPath)
	require.NoError(tt, err)
	require.Equal(tt, want, string(rec.Inline))
}

// forgetVerification makes the topology log look as if an older release had balanced the group.
func (t target) forgetVerification(tt *testing.T) {
	session := t.storage.Client.NewSession(1).WithNamespace("TEST")
	e := format.Drop("verified", t.storage.Store().Now())
	_, err := session.Write(tt.Context(), session.Key("routes:"), elliptics.Write{
		Data: [][]byte{e.Append(nil)}, UserFlags: format.FlagsRoutes, Flags: wire.IOAppend | wire.IONoChecksum,
	})
	require.NoError(tt, err)
}

// Each check that detects a misplaced record makes it readable, and pauses garbage collection until
// the record is on the right node.
func TestStrandedRecordIsFound(t *testing.T) {
	longtest.Skip(t)
	for name, find := range map[string]func(*testing.T, target){
		"fsck": func(t *testing.T, d target) {
			r, err := d.fsck(t.Context(), Options{DryRun: true})
			require.NoError(t, err)
			require.Equal(t, map[check.Problem]int{problemMisplaced: 1}, r.Problems)
		},
		"fsck --repair": func(t *testing.T, d target) {
			_, err := d.fsck(t.Context(), Options{})
			require.ErrorContains(t, err, "elliptics-registry merge")
		},
		"scrub --dry-run": func(t *testing.T, d target) {
			r, err := d.scrub(t.Context(), Options{DryRun: true})
			require.NoError(t, err)
			require.Equal(t, map[check.Problem]int{problemMisplaced: 1}, r.Problems)
		},
		"the first collection": func(t *testing.T, d target) {
			require.NoError(t, d.storage.Store().VerifyBalanced(t.Context()), "later collections do not scan")
			d.forgetVerification(t)
			require.ErrorIs(t, d.storage.Store().VerifyBalanced(t.Context()), kv.ErrDegraded)
		},
		"the first retention": func(t *testing.T, d target) {
			d.forgetVerification(t)
			require.ErrorIs(t, d.storage.Store().CheckHealthy(t.Context()), kv.ErrDegraded)
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			d := openStranded(t)
			find(t, d)
			d.requireStranded(t, "new")
			_, err := d.EmptyTrash(t.Context())
			require.ErrorIs(t, err, kv.ErrDegraded)

			require.EqualValues(t, 1, d.merge(t, Options{}).Moved)
			require.NoError(t, d.storage.Store().CheckHealthy(t.Context()))
			d.requireStranded(t, "new")
		})
	}
}

func TestScrubMovesAStrandedRecord(t *testing.T) {
	t.Parallel()
	d := openStranded(t)
	r, err := d.scrub(t.Context(), Options{})
	require.NoError(t, err)
	require.Equal(t, 1, r.Repaired)
	require.NoError(t, d.storage.Store().CheckHealthy(t.Context()))
	d.requireStranded(t, "new")
}
