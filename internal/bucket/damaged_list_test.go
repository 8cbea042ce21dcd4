package bucket_test

import (
	"maps"
	"slices"
	"testing"
	"time"

	"github.com/opencontainers/go-digest"
	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/bucket"
	"github.com/elliptics-registry/elliptics-registry/internal/bucket/restore"
	"github.com/elliptics-registry/elliptics-registry/internal/bucket/state"
	"github.com/elliptics-registry/elliptics-registry/internal/config/policy"
	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/images/db"
	"github.com/elliptics-registry/elliptics-registry/internal/images/denylist"
	"github.com/elliptics-registry/elliptics-registry/internal/images/imagestest"
	"github.com/elliptics-registry/elliptics-registry/internal/images/integrity"
	"github.com/elliptics-registry/elliptics-registry/internal/images/kinds"
	"github.com/elliptics-registry/elliptics-registry/internal/server/access/accounts"
	"github.com/elliptics-registry/elliptics-registry/internal/server/access/tokens"
	"github.com/elliptics-registry/elliptics-registry/internal/store"
	"github.com/elliptics-registry/elliptics-registry/internal/store/check"
	"github.com/elliptics-registry/elliptics-registry/internal/store/format"
)

// damagedSite is a registry with a backup, whose lists a test damages.
type damagedSite struct {
	*sim
	disk     *imagestest.MemStore
	registry *images.Store
}

func newDamagedSite(t *testing.T) *damagedSite {
	s := &damagedSite{sim: newSim(t, 1)}
	s.disk = s.newDisk().MemStore
	s.damageAndRestart()
	s.addEverything("old")
	require.Zero(t, s.backUp())
	return s
}

func (s *damagedSite) damageAndRestart(lists ...string) {
	s.disk.FlipLastBit(lists...)
	s.registry = s.openStore(s.disk)
}

func tokensIn(registry *images.Store) *tokens.Store {
	return tokens.New(registry.DB().Records(), tokens.Options{})
}

func (s *damagedSite) addEverything(name string) {
	ctx := s.t.Context()
	imagestest.PutImage(s.t, s.registry, name, 1, "1")
	require.NoError(s.t, s.registry.Block(ctx, denylist.Entry{Image: "docker.io/" + name}))
	_, _, err := tokensIn(s.registry).Create(ctx, tokens.Token{For: policy.User{Name: "robot:" + name}})
	require.NoError(s.t, err)
}

func (s *damagedSite) backUp() (problems int) {
	backup := bucket.New(s.registry, s.checker, bucket.Options{Tokens: tokensIn(s.registry).Save})
	status := settle(s.t.Context(), s.t, bucket.NewProcess(backup))
	require.Empty(s.t, status.Error)
	return status.ProblemCount
}

func (s *damagedSite) restored() *images.Store {
	restored := s.openStore(s.newDisk().MemStore)
	_, err := restore.New(restored, s.checker, restore.Options{TempDir: s.dir, Tokens: tokensIn(restored).Restore}).Run(s.t.Context())
	require.NoError(s.t, err)
	return restored
}

func (s *damagedSite) requireLen(registry *images.Store, name string, want int) {
	s.t.Helper()
	list, err := registry.DB().Records().List(s.t.Context(), name)
	require.NoError(s.t, err)
	require.Equal(s.t, want, list.Len(), name)
}

func TestBackupMergesDamagedLists(t *testing.T) {
	s := newDamagedSite(t)
	want := map[string]int{db.CatalogList: 2, db.TagsList("old"): 1, db.ManifestsList("old"): 1, db.BlocksList: 2, db.TokensList: 2}
	s.damageAndRestart(slices.Collect(maps.Keys(want))...)
	require.Positive(t, s.backUp())
	s.addEverything("new")
	require.Positive(t, s.backUp())
	restored := s.restored()

	live := &imagestest.Registry{T: t, Store: s.registry, Groups: s.disk}
	live.Fsck(true, func(opt *integrity.Options) {
		opt.Consent = check.DiscardUnreadable
		opt.Backup = kinds.NewSaved(state.ReadSaved(s.registry, s.checker))
	})
	for name, n := range want {
		s.requireLen(restored, name, n)
		s.requireLen(s.registry, name, n)
	}
}

func TestBackupKeepsDamagedImages(t *testing.T) {
	s := newDamagedSite(t)
	old, err := s.registry.Tagged(t.Context(), "old", "1")
	require.NoError(t, err)
	s.damageAndRestart(format.RecordKey(db.ManifestKey("old", old.Digest)), format.RecordKey(db.TagKey("old", "1")))
	require.Equal(t, 2, s.backUp())
	s.addEverything("new")
	require.Equal(t, 2, s.backUp())

	restored := s.restored()
	s.requireLen(restored, db.CatalogList, 2)
	require.Equal(t, old.Digest, imagestest.Resolve(t, restored, "old", "1"))
	imagestest.RequireComplete(t, restored, "old", old)
}

func TestBackupKeepsDamagedPurges(t *testing.T) {
	s := newDamagedSite(t)
	purge := images.PurgeMarker{Repository: "old", Digest: digest.FromString("secret"), Erased: time.Now()}
	loader := s.registry.NewLoader()
	require.NoError(t, loader.AddPurge(t.Context(), purge))
	require.NoError(t, loader.Flush(t.Context()))
	require.Zero(t, s.backUp())

	s.damageAndRestart(format.RecordKey(purge.Key()))
	s.addEverything("new")
	require.Equal(t, 1, s.backUp())
	require.ErrorIs(t, s.restored().CheckNotPurged(t.Context(), "old", purge.Digest), images.ErrPurged)
}

func TestBackupKeepsBlocksAfterALoss(t *testing.T) {
	s := newDamagedSite(t)
	s.disk.Lose(t, db.BlocksList)
	s.registry = imagestest.Open(t, s.disk, store.Options{Now: s.clock, LastLoss: s.clock}, *s.registry.DB().Options())
	require.Positive(t, s.backUp())
	s.requireLen(s.restored(), db.BlocksList, 1)
}

func TestRestoreRevivesNoAccount(t *testing.T) {
	for name, c := range map[string]struct {
		damaged         []string
		losesInvitation bool
		want            []string
	}{
		"invitation": {[]string{db.AccountsList}, true, []string{"stays"}},
		"removal":    {[]string{db.AccountsList}, false, []string{"stays"}},
		"revocation": {[]string{db.RevocationsList}, false, []string{"stays"}},
		"both":       {[]string{db.AccountsList, db.RevocationsList}, false, nil},
	} {
		t.Run(name, func(t *testing.T) {
			s := newDamagedSite(t)
			people := accounts.New(s.registry.DB().Records())
			for _, name := range []string{"leaves", "stays"} {
				_, _, err := people.Invite(t.Context(), name, "root", nil, false)
				require.NoError(t, err)
			}
			require.Zero(t, s.backUp())
			endOfInvitation := len(s.disk.Values()[db.AccountsList]) - 1
			require.NoError(t, people.Remove(t.Context(), "leaves"))
			if c.losesInvitation {
				s.disk.Values()[db.AccountsList][endOfInvitation] ^= 1
			}
			s.damageAndRestart(c.damaged...)
			require.Positive(t, s.backUp())

			restored, err := accounts.New(s.restored().DB().Records()).Read(t.Context())
			require.NoError(t, err)
			var names []string
			for _, a := range restored.All() {
				names = append(names, a.Name)
			}
			require.Equal(t, c.want, names)
		})
	}
}

func TestDamagedStateNamesItsRemedy(t *testing.T) {
	s := newDamagedSite(t)
	s.damageAndRestart(format.RecordKey(state.RecordName()))
	require.NoError(t, bucket.CheckUnused(t.Context(), s.registry, s.checker))
	backup := bucket.New(s.registry, s.checker, bucket.Options{})
	require.Contains(t, settle(t.Context(), t, bucket.NewProcess(backup)).Error, "backup is damaged")
}
