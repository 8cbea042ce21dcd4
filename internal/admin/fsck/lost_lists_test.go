package fsck

import (
	"context"
	"encoding/json"
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/opencontainers/go-digest"
	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/backend"
	"github.com/elliptics-registry/elliptics-registry/internal/backend/groups"
	"github.com/elliptics-registry/elliptics-registry/internal/config/policy"
	"github.com/elliptics-registry/elliptics-registry/internal/images/db"
	"github.com/elliptics-registry/elliptics-registry/internal/images/gc"
	"github.com/elliptics-registry/elliptics-registry/internal/images/imagestest"
	"github.com/elliptics-registry/elliptics-registry/internal/store"
	"github.com/elliptics-registry/elliptics-registry/internal/store/check"
	"github.com/elliptics-registry/elliptics-registry/internal/store/format"
	"github.com/elliptics-registry/elliptics-registry/internal/store/kv"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/longtest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/racetest"
)

// Whatever else is damaged, accepting the loss keeps every intact image listed and safe from
// garbage collection.
func TestAcceptedLossKeepsIntactImages(t *testing.T) {
	longtest.Skip(t)
	t.Parallel()
	racetest.SkipSequential(t)
	intact := filepath.Join(t.TempDir(), "data")
	var kept *db.Manifest
	var expendable []string // all lists, and the records that the image does not need
	opt := Options{Consent: check.DiscardUnreadable}
	opt.Images.Validation = db.Validation{Platforms: "list", List: []db.Platform{{OS: "linux", Architecture: "amd64"}}}
	opt.Images.Rules = imagestest.Quota(policy.Quota{Name: "app", Prefix: "app", Bytes: 1 << 30})
	onDisk(t, intact, func(s *served, groups *groups.KV) {
		s.SetRules(opt.Images.Rules)
		s.DB().Options().Validation = opt.Images.Validation
		kept = imagestest.PutImage(t, s.Store, "kept", 101, "1") // EveryKind pushes the same layers.
		needed := storedKeys(t, groups)
		(&imagestest.Registry{T: t, Store: s.Store}).EveryKind(1)
		for key, kind := range storedKeys(t, groups) {
			if _, isNeeded := needed[key]; !isNeeded || kind == format.RecordList {
				expendable = append(expendable, key)
			}
		}
	})
	slices.Sort(expendable)

	for seed := range uint64(6) {
		t.Run(fmt.Sprint("seed ", seed), func(t *testing.T) {
			random := rand.New(rand.NewPCG(seed, 0))
			isSpared := func(string) bool { return seed > 0 && random.Uint64N(2+seed%8) > 0 }
			data := filepath.Join(t.TempDir(), "data")
			require.NoError(t, os.CopyFS(data, os.DirFS(intact)))
			erase(t, data, slices.DeleteFunc(slices.Clone(expendable), isSpared)...)
			onDisk(t, data, func(s *served, _ *groups.KV) {
				_, err := s.scrub(t.Context(), opt)
				require.NoError(t, err)
				r, err := s.scrub(t.Context(), Options{})
				require.NoError(t, err)
				require.Len(t, r.Findings, r.Problems["lost content"])
				imagestest.RunGC(t, s.Store, gc.RunOptions{Now: true})
				imagestest.RequireComplete(t, s.Store, "kept", kept)
				require.Contains(t, imagestest.TagsOf(t, s.Store, "kept"), "1")
				require.Contains(t, imagestest.Repositories(t, s.Store), "kept")
			})
		})
	}
}

// storedKeys returns the kinds of the registry's records by their keys.
func storedKeys(t *testing.T, groups *groups.KV) map[string]format.RecordKind {
	t.Helper()
	keys := make(map[string]format.RecordKind)
	require.NoError(t, groups.Scan(t.Context(), 1, kv.Range{Last: store.MaxID}, kv.RequireAllNodes, func(r kv.RecordInfo) error {
		if name, err := store.Identify(t.Context(), groups, 1, r); err == nil {
			keys[name.Key] = r.Kind()
		}
		return nil
	}))
	return keys
}

// A list that no record can rebuild loses only its unreadable entries, unless the others could
// restore access that was withdrawn.
func TestAcceptedLossKeepsReadableEntries(t *testing.T) {
	t.Parallel()
	racetest.SkipSequential(t)
	for name, c := range map[string]struct {
		kept, discarded []string
		ahead           time.Duration
		pausesRetention bool
	}{
		"grants": {kept: []string{db.AccountsList, db.ExceptionsList}},
		"grants and revocations": {
			kept:      []string{db.RevocationsList, db.WithdrawalsList},
			discarded: []string{db.AccountsList, db.ExceptionsList},
		},
		"pulls and scans": {kept: []string{db.PulledList("app"), db.ScansList("app")}, pausesRetention: true},
		"purges":          {kept: []string{db.PurgedList}},
		"wrong clock":     {kept: []string{db.BlocksList}, ahead: 24 * time.Hour},
	} {
		t.Run(name, func(t *testing.T) {
			data, lists := t.TempDir(), slices.Concat(c.kept, c.discarded)
			appendToAll := func(s *served, name string) {
				entry := format.Add(name, s.records.Now()+format.Timestamp(c.ahead))
				for _, list := range lists {
					require.NoError(t, s.records.Append(t.Context(), list, entry))
				}
			}
			onDisk(t, data, func(s *served, _ *groups.KV) {
				imagestest.PutImage(t, s.Store, "app", 1, "1")
				appendToAll(s, "damaged")
			})
			erase(t, data, lists...)
			onDisk(t, data, func(s *served, _ *groups.KV) {
				appendToAll(s, "readable")
				s.acceptLoss(t)
				for _, name := range lists {
					list, err := s.records.ListEverywhere(t.Context(), name)
					require.NoError(t, err)
					require.False(t, list.Has("damaged"), name)
					require.Equal(t, slices.Contains(c.kept, name), list.Has("readable"), name)
				}
				pause, err := s.records.Read(t.Context(), db.RetentionPauseKey)
				require.NoError(t, err)
				require.Equal(t, c.pausesRetention, db.Visible(pause))
			})
		})
	}
}

// A blob's back-references can be rebuilt only after its link is restored.
func TestAcceptedLossOfLink(t *testing.T) {
	t.Parallel()
	racetest.SkipSequential(t)
	data, layer := t.TempDir(), []byte("layer")
	blob := digest.FromBytes(layer)
	onDisk(t, data, func(s *served, _ *groups.KV) { s.push(t, "app", "1", layer) })
	erase(t, data, db.LinkKey("app", blob), db.BlobBackrefList(blob))
	onDisk(t, data, func(s *served, _ *groups.KV) {
		require.Contains(t, lines(s.acceptLoss(t)), "damaged list "+db.BlobBackrefList(blob))
	})
}

// A failing disk may damage more records before an interrupted run resumes.
func TestAcceptedLossResumes(t *testing.T) {
	t.Parallel()
	racetest.SkipSequential(t)
	data := t.TempDir()
	opt := Options{Consent: check.DiscardUnreadable, State: filepath.Join(t.TempDir(), "state")}
	onDisk(t, data, func(s *served, _ *groups.KV) { imagestest.PutImage(t, s.Store, "app", 1, "1", "2") })
	erase(t, data, db.CatalogList)
	onDisk(t, data, func(s *served, _ *groups.KV) {
		ctx, cancel := context.WithCancel(t.Context())
		defer cancel()
		_, err := s.scrub(ctx, beforePhase("unreadable lists", opt, cancel))
		require.ErrorIs(t, err, errInterrupted)
	})
	erase(t, data, db.TagsList("app"), db.TagKey("app", "2"))
	onDisk(t, data, func(s *served, _ *groups.KV) {
		_, err := s.scrub(t.Context(), opt)
		require.NoError(t, err)
		require.Contains(t, imagestest.TagsOf(t, s.Store, "app"), "1")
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
		require.NoError(t, imagestest.DeleteManifest(t.Context(), s, "app", manifest, ""))
	})
	erase(t, data, backrefs)
	onDisk(t, data, func(s *served, _ *groups.KV) {
		push := func() { s.push(t, "app", "2", layer) }
		_, err := s.scrub(t.Context(), beforePhase("unreadable lists", Options{Consent: check.DiscardUnreadable}, push))
		require.NoError(t, err)
		list, err := s.records.ListEverywhere(t.Context(), backrefs)
		require.NoError(t, err)
		require.Equal(t, 1, list.Len())
	})
}

// A record that is damaged during the run blocks the rebuild. Scrub must then fail, and keep the
// list for its next run.
func TestAcceptedLossKeepsListThatIsNotRebuilt(t *testing.T) {
	t.Parallel()
	racetest.SkipSequential(t)
	data := t.TempDir()
	onDisk(t, data, func(s *served, _ *groups.KV) { imagestest.PutImage(t, s.Store, "app", 1, "1", "2") })
	erase(t, data, db.TagsList("app"))
	onDisk(t, data, func(s *served, groups *groups.KV) {
		damageTag := func() {
			w := kv.Write{Data: [][]byte{[]byte("noise")}, Timestamp: s.records.Now(), Flags: format.FlagsUnlisted}
			require.NoError(t, groups.Write(t.Context(), 1, format.RecordKey(db.TagKey("app", "2")), w))
		}
		_, err := s.scrub(t.Context(), beforePhase("damaged lists", Options{Consent: check.DiscardUnreadable}, damageTag))
		require.ErrorContains(t, err, "cannot rebuild the list "+db.TagsList("app"))
		s.acceptLoss(t)
		require.Contains(t, imagestest.TagsOf(t, s.Store, "app"), "1")
	})
}

func TestFsckRepairsDamagedListOfUnusedLayer(t *testing.T) {
	t.Parallel()
	racetest.SkipSequential(t)
	data := t.TempDir()
	var backrefs string
	onDisk(t, data, func(s *served, _ *groups.KV) {
		manifest, blob := s.push(t, "app", "1", []byte("layer"))
		backrefs = db.BackrefList("app", blob)
		require.NoError(t, imagestest.DeleteManifest(t.Context(), s, "app", manifest, ""))
	})
	erase(t, data, backrefs)
	onDisk(t, data, func(s *served, _ *groups.KV) {
		// Without a scheduled review, Fsck also examines whether the layer is garbage.
		for hour, err := range gc.New(s.Store, gc.Options{}).PendingHours(t.Context()) {
			require.NoError(t, err)
			for shard := range db.ReviewShards {
				require.NoError(t, s.records.RemoveList(t.Context(), db.ReviewList(hour, shard)))
			}
		}
		r, err := s.fsck(t.Context(), Options{})
		require.NoError(t, err)
		require.Contains(t, lines(r), "damaged list "+backrefs)
		require.Zero(t, r.Left, lines(r))
	})
}

// A repair or a compaction keeps only the newest entry with the list's own name, which can be far
// from the start of the list.
func TestFsckFindsListWithLateName(t *testing.T) {
	t.Parallel()
	racetest.SkipSequential(t)
	onDisk(t, t.TempDir(), func(s *served, groups *groups.KV) {
		list, now := db.TagsList("app"), s.records.Now()
		var log []byte
		tags := 0
		for ; len(log) < store.ListHead; tags++ {
			entry := format.Add(fmt.Sprintf("%0100d", tags), now)
			log = entry.Append(log)
		}
		w := kv.Write{Data: [][]byte{store.Joined(list, store.NewList, log)}, Timestamp: now, Flags: format.FlagsList}
		require.NoError(t, groups.Write(t.Context(), 1, list, w))

		r, err := s.fsck(t.Context(), Options{Offline: true})
		require.NoError(t, err)
		require.EqualValues(t, tags, r.Problems["name without tag"])
		require.Zero(t, r.Left, lines(r))
	})
}

// beforePhase returns options that call f once, when a phase begins.
func beforePhase(phase string, opt Options, f func()) Options {
	once := sync.OnceFunc(f)
	opt.Progress = func(p Progress) {
		if p.Phase == phase {
			once()
		}
	}
	return opt
}

// acceptLoss requires that one run of Scrub removes all damage, and returns its report.
func (s *served) acceptLoss(t *testing.T) *Report {
	t.Helper()
	r, err := s.scrub(t.Context(), Options{Consent: check.DiscardUnreadable})
	require.NoError(t, err)
	require.Positive(t, r.Repaired)
	require.Zero(t, r.Left, lines(r))
	next, err := s.scrub(t.Context(), Options{})
	require.NoError(t, err)
	require.Empty(t, lines(next))
	return r
}

func TestRepairGivesUpEntriesOnlyWithConsent(t *testing.T) {
	t.Parallel()
	racetest.SkipSequential(t)
	lists := []string{db.AccountsList, db.RunningList, db.PulledList("app")}
	data := t.TempDir()
	onDisk(t, data, func(s *served, _ *groups.KV) {
		imagestest.PutImage(t, s.Store, "app", 1, "1")
		for _, name := range lists {
			require.NoError(t, s.records.Append(t.Context(), name, format.Add("lost", s.records.Now())))
		}
	})
	erase(t, data, lists...)
	onDisk(t, data, func(s *served, _ *groups.KV) {
		for _, consent := range []check.Consent{check.NoConsent, check.DiscardUnreadable} {
			accepts := consent == check.DiscardUnreadable
			report, err := Repair(t.Context(), s.storage, Options{Consent: consent})
			require.NoError(t, err)
			require.Equal(t, accepts, report.Left == 0, report.Findings)
			for _, name := range lists {
				isDamaged, err := s.records.IsListDamaged(t.Context(), name)
				require.NoError(t, err)
				require.Equal(t, !accepts, isDamaged, name)
			}
		}
	})
}

func TestIncompleteImageOutlastsAcceptedLoss(t *testing.T) {
	t.Parallel()
	racetest.SkipSequential(t)
	data := t.TempDir()
	var config digest.Digest
	onDisk(t, data, func(s *served, _ *groups.KV) {
		blob := imagestest.PutBlob(t, s.Store, "app", []byte("{}"))
		imagestest.Put(t, s.Store, "app", imagestest.Image(t, blob, nil), "1")
		config = blob.Digest
	})
	erase(t, data, db.BlobKey(config))
	onDisk(t, data, func(s *served, _ *groups.KV) {
		_, err := Repair(t.Context(), s.storage, Options{Consent: check.DiscardUnreadable})
		require.NoError(t, err)
		saved, err := s.records.Read(t.Context(), "lastrun:fsck")
		require.NoError(t, err)
		var run backend.LastRun
		require.NoError(t, json.Unmarshal(saved.Inline, &run))
		require.Positive(t, run.Left)
	})
}
