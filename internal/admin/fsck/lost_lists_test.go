package fsck

import (
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/backend/groups"
	"github.com/elliptics-registry/elliptics-registry/internal/base/racetest"
	"github.com/elliptics-registry/elliptics-registry/internal/images/db"
	"github.com/elliptics-registry/elliptics-registry/internal/images/gc"
	"github.com/elliptics-registry/elliptics-registry/internal/images/imagestest"
	"github.com/elliptics-registry/elliptics-registry/internal/store"
	"github.com/elliptics-registry/elliptics-registry/internal/store/format"
	"github.com/elliptics-registry/elliptics-registry/internal/store/kv"
)

// Whichever lists are damaged, accepting the loss keeps every intact image listed and safe from
// garbage collection.
func TestAcceptedLossKeepsIntactImages(t *testing.T) {
	t.Parallel()
	racetest.SkipSequential(t)
	intact := filepath.Join(t.TempDir(), "data")
	var kept *db.Manifest
	var expendable []string // all lists, and the records of the repository "lost"
	onDisk(t, intact, func(s *served, groups *groups.KV) {
		kept = imagestest.PutImage(t, s.Store, "kept", 1, "1")
		imagestest.PutImage(t, s.Store, "lost", 1, "1")
		deleted := imagestest.PutImage(t, s.Store, "kept", 2, "2")
		require.NoError(t, s.DeleteManifest(t.Context(), "kept", deleted.Digest, ""))
		require.NoError(t, groups.Scan(t.Context(), 1, kv.Range{Last: store.MaxID}, kv.RequireAllNodes, func(r kv.RecordInfo) error {
			name, err := store.Identify(t.Context(), groups, 1, r)
			if err == nil && (r.Kind() == format.RecordList || strings.Contains(name.Key, ":lost")) {
				expendable = append(expendable, name.Key)
			}
			return nil
		}))
	})
	slices.Sort(expendable)

	for seed := range uint64(6) {
		t.Run(fmt.Sprint("seed ", seed), func(t *testing.T) {
			random := rand.New(rand.NewPCG(seed, 0))
			isSpared := func(string) bool { return seed > 0 && random.IntN(2) == 0 }
			data := filepath.Join(t.TempDir(), "data")
			require.NoError(t, os.CopyFS(data, os.DirFS(intact)))
			flip(t, data, slices.DeleteFunc(slices.Clone(expendable), isSpared)...)
			onDisk(t, data, func(s *served, _ *groups.KV) {
				s.acceptLoss(t)
				imagestest.RunGC(t, s.Store, gc.RunOptions{Now: true})
				imagestest.RequireComplete(t, s.Store, "kept", kept)
				require.Equal(t, []string{"1"}, imagestest.TagsOf(t, s.Store, "kept"))
				require.Contains(t, imagestest.Repositories(t, s.Store), "kept")
			})
		})
	}
}

// A list that no record can rebuild loses only its unreadable entries.
func TestAcceptedLossKeepsReadableEntries(t *testing.T) {
	t.Parallel()
	racetest.SkipSequential(t)
	data := filepath.Join(t.TempDir(), "data")
	lists := []string{db.AccountsList, db.BlocksList, db.PulledList("app")}
	appendToAll := func(s *served, name string) {
		for _, list := range lists {
			require.NoError(t, s.records.Append(t.Context(), list, format.Add(name, s.records.Now())))
		}
	}
	onDisk(t, data, func(s *served, _ *groups.KV) {
		imagestest.PutImage(t, s.Store, "app", 1, "1")
		appendToAll(s, "damaged")
	})
	flip(t, data, lists...)
	onDisk(t, data, func(s *served, _ *groups.KV) {
		appendToAll(s, "readable")
		s.acceptLoss(t)
		for _, name := range lists {
			list, err := s.records.ListEverywhere(t.Context(), name)
			require.NoError(t, err)
			require.True(t, list.Has("readable"), name)
		}
		pause, err := s.records.Read(t.Context(), db.RetentionPauseKey)
		require.NoError(t, err)
		require.True(t, db.Visible(pause), "retention must wait until clients have pulled again")
	})
}

// A list that has lost the entry with its own name is unreadable, although its checksum is correct.
func TestAcceptedLossNamesLists(t *testing.T) {
	t.Parallel()
	racetest.SkipSequential(t)
	onDisk(t, t.TempDir(), func(s *served, groups *groups.KV) {
		imagestest.PutImage(t, s.Store, "app", 1, "1")
		for _, name := range []string{db.TagsList("app"), db.BlocksList} {
			entry := format.Add("1", s.records.Now())
			w := kv.Write{Data: [][]byte{entry.Append(nil)}, Timestamp: entry.Timestamp, Flags: format.FlagsList}
			require.NoError(t, groups.Write(t.Context(), 1, name, w))
			s.acceptLoss(t)
			list, err := s.records.ListEverywhere(t.Context(), name)
			require.NoError(t, err)
			require.True(t, list.Has("1"), name)
		}
	})
}

// No record rebuilds the back-reference list of an unused layer, so Scrub discards that list. A
// push may begin to use the layer just before.
func TestAcceptedLossDuringPush(t *testing.T) {
	t.Parallel()
	racetest.SkipSequential(t)
	data, layer := t.TempDir(), []byte("layer")
	var backrefs string
	onDisk(t, data, func(s *served, _ *groups.KV) {
		manifest, blob := s.push(t, "app", "1", layer)
		backrefs = db.BackrefList("app", blob)
		require.NoError(t, s.DeleteManifest(t.Context(), "app", manifest, ""))
	})
	flip(t, data, backrefs)
	onDisk(t, data, func(s *served, _ *groups.KV) {
		push := sync.OnceFunc(func() { s.push(t, "app", "2", layer) })
		_, err := s.scrub(t.Context(), Options{AcceptLoss: true, Progress: func(p Progress) {
			if p.Phase == "unreadable lists" {
				push()
			}
		}})
		require.NoError(t, err)
		list, err := s.records.ListEverywhere(t.Context(), backrefs)
		require.NoError(t, err)
		require.Equal(t, 1, list.Len())
	})
}

// acceptLoss requires that one run of Scrub removes all damage.
func (s *served) acceptLoss(t *testing.T) {
	t.Helper()
	r, err := s.scrub(t.Context(), Options{AcceptLoss: true})
	require.NoError(t, err)
	require.Positive(t, r.Repaired)
	require.Zero(t, r.Left, lines(r))
	r, err = s.scrub(t.Context(), Options{})
	require.NoError(t, err)
	require.Empty(t, lines(r))
}
