package fsck

import (
	"bytes"
	"context"
	"log/slog"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/opencontainers/go-digest"
	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/elliptics/node"
	"github.com/elliptics-registry/elliptics-registry/internal/backend"
	"github.com/elliptics-registry/elliptics-registry/internal/backend/groups"
	"github.com/elliptics-registry/elliptics-registry/internal/config"
	"github.com/elliptics-registry/elliptics-registry/internal/images/gc"
	"github.com/elliptics-registry/elliptics-registry/internal/images/imagestest"
	"github.com/elliptics-registry/elliptics-registry/internal/store"
	"github.com/elliptics-registry/elliptics-registry/internal/store/check"
	"github.com/elliptics-registry/elliptics-registry/internal/store/format"
	"github.com/elliptics-registry/elliptics-registry/internal/store/kv"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/longtest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/porttest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/racetest"
)

// onDisk starts an embedded node with one group on the directory dir, and calls test.
func onDisk(t *testing.T, dir string, test func(s *served, groups *groups.KV)) {
	t.Helper()
	p, err := config.ParseParameters(map[string]any{"embedded": dir, "chunksize": "64KiB", "sync": "none", "waittimeout": "1m"})
	require.NoError(t, err)
	s, err := backend.Open(t.Context(), p, slog.New(slog.DiscardHandler))
	require.NoError(t, err)
	d := newTarget(t, s)
	imagestest.CollectedUntil(t, s.Store(), time.Now())
	test(serve(t, d), groups.New(s.Client, groups.OptionsFor(p.Driver)))
	require.NoError(t, d.Close())
	require.NoError(t, s.Close())
}

// flip corrupts the header of the latest write of each key. Its data can still be salvaged.
func flip(t *testing.T, data string, keys ...string) {
	t.Helper()
	corrupt(t, data, keys, func(frame []byte) { frame[124] ^= 1 })
}

// erase overwrites the data of the latest write of each key with zeros.
func erase(t *testing.T, data string, keys ...string) {
	t.Helper()
	const restOfHeader, nextFrame = 144, "ELS\x01"
	corrupt(t, data, keys, func(frame []byte) {
		written, _, _ := bytes.Cut(frame[restOfHeader:], []byte(nextFrame))
		clear(written)
	})
}

// corrupt lets f change the data file, from the ID in the latest write of each key onward.
func corrupt(t *testing.T, data string, keys []string, f func(frame []byte)) {
	t.Helper()
	segments, err := filepath.Glob(filepath.Join(data, "group-1", "*.seg"))
	require.NoError(t, err)
	require.Len(t, segments, 1)
	var ids [][]byte
	onDisk(t, data, func(_ *served, groups *groups.KV) {
		for _, key := range keys {
			id := groups.ID(key)
			ids = append(ids, id[:])
		}
	})
	b, err := os.ReadFile(segments[0])
	require.NoError(t, err)
	for i, id := range ids {
		at := bytes.LastIndex(b, id)
		require.Positive(t, at, "%s is not there", keys[i])
		f(b[at:])
	}
	require.NoError(t, os.WriteFile(segments[0], b, 0o600))
}

// An unreadable manifest may have been named in a damaged list, and may become readable again when
// a disk returns. Until the manifest is pushed again, the damaged list keeps protecting the
// manifest's references.
func TestDamagedListOfADamagedManifest(t *testing.T) {
	t.Parallel()
	racetest.SkipSequential(t)
	data := filepath.Join(t.TempDir(), "data")
	layer := bytes.Repeat([]byte("layer"), 1000)
	var manifest, blob digest.Digest
	onDisk(t, data, func(s *served, _ *groups.KV) {
		manifest, blob = s.push(t, "shop/app", "1", layer)
		imagestest.Put(t, s.Store, "shop/app", []byte(`{"schemaVersion":2,"config":{"mediaType":"a/b","size":5000,"digest":"`+string(blob)+`"},"layers":[]}`), "2")
	})
	users := "users:shop/app@" + string(blob)
	flip(t, data, users, "manifest:shop/app@"+string(manifest))
	onDisk(t, data, func(s *served, groups *groups.KV) {
		for _, key := range []string{users, "manifest:shop/app@" + string(manifest)} {
			_, err := groups.Read(t.Context(), 1, key, 0, 0)
			require.True(t, kv.IsDamage(err), "%s: %v", key, err)
		}
		r, err := s.fsck(t.Context(), Options{Offline: true})
		require.NoError(t, err)
		require.Contains(t, lines(r), "damaged list "+users)
		_, err = groups.Read(t.Context(), 1, users, 0, 0)
		require.True(t, kv.IsDamage(err), "the list was taken for whole: %v", err)
		s.push(t, "shop/app", "1", layer)
		r, err = s.fsck(t.Context(), Options{Offline: true})
		require.NoError(t, err)
		require.Contains(t, lines(r), "damaged list "+users)
		require.Zero(t, r.Left, lines(r))
	})
}

// A damaged record whose name is also lost is reported until the operator accepts the loss. After
// that, the record is no longer reported, and the repairs that it blocked are carried out.
func TestAcceptedLoss(t *testing.T) {
	t.Parallel()
	racetest.SkipSequential(t)
	data := filepath.Join(t.TempDir(), "data")
	layer := bytes.Repeat([]byte("layer"), 100_000)
	var manifest, blob digest.Digest
	onDisk(t, data, func(s *served, _ *groups.KV) {
		s.push(t, "shop/app", "1", []byte("another layer"))
		manifest, blob = s.push(t, "shop/app", "2", layer)
	})
	users := "users:shop/app@" + string(blob)
	flip(t, data, users, "manifest:shop/app@"+string(manifest), "blob:"+string(blob))
	onDisk(t, data, func(s *served, _ *groups.KV) {
		scrub := func(opt Options, repaired, left int) {
			r, err := s.scrub(t.Context(), opt)
			require.NoError(t, err)
			require.Equal(t, []int{repaired, left}, []int{r.Repaired, r.Left}, lines(r))
		}
		scrub(Options{}, 0, 3)
		scrub(Options{Consent: check.DiscardUnreadable, DryRun: true}, 0, 3)
		scrub(Options{Consent: check.DiscardUnreadable}, 3, 0)
		scrub(Options{Consent: check.DiscardUnreadable}, 0, 0)
		for range 2 {
			_, err := s.fsck(t.Context(), Options{Offline: true})
			require.NoError(t, err)
		}
		require.NoError(t, imagestest.DeleteTag(t.Context(), s, "shop/app", "2", ""))
		r, err := s.fsck(t.Context(), Options{Offline: true})
		require.NoError(t, err)
		require.Empty(t, lines(r))

		s.push(t, "shop/app", "2", layer)
		got, err := s.Tagged(t.Context(), "shop/app", "2")
		require.NoError(t, err)
		require.Equal(t, manifest, got.Digest)
		_, err = s.Tagged(t.Context(), "shop/app", "1")
		require.NoError(t, err)
		scrub(Options{}, 0, 0)
	})
}

// One flipped byte on the only disk loses at most one object. fsck repairs the rest, and garbage
// collection keeps working.
func TestOneDamagedRecordOfOneGroup(t *testing.T) {
	longtest.Skip(t)
	t.Parallel()
	racetest.SkipSequential(t)
	dir := filepath.Join(t.TempDir(), "data")
	layer := bytes.Repeat([]byte("layer"), 100_000)
	var manifest, blob, config digest.Digest
	var trash string
	onDisk(t, dir, func(s *served, groups *groups.KV) {
		hour := format.TrashHour(s.records.Now())
		gone, _ := s.push(t, "shop/app", "old", []byte("an old layer"))
		manifest, blob = s.push(t, "shop/app", "1", layer)
		config = digest.FromString("{}")
		require.NoError(t, imagestest.DeleteManifest(t.Context(), s, "shop/app", gone, ""))
		imagestest.RunGC(t, s.Store, gc.RunOptions{})
		_, err := gc.New(s.Store, gc.Options{}).EmptyTrash(t.Context())
		require.NoError(t, err)
		if _, err := groups.Read(t.Context(), 1, format.TrashKey(hour), 0, 0); kv.IsNotFound(err) {
			hour++ // the hour ended before the first entry was written
		}
		trash = format.TrashKey(hour)
	})
	for _, key := range []string{
		format.CursorKey, trash, "catalog:", "tags:shop/app", "manifests:shop/app",
		"users:shop/app@" + string(blob), "users:shop/app@" + string(config), "users:shop/app@" + string(manifest), "users:@" + string(blob),
	} {
		t.Run(strings.ReplaceAll(key, "/", "-"), func(t *testing.T) {
			data := filepath.Join(t.TempDir(), "data")
			require.NoError(t, os.CopyFS(data, os.DirFS(dir)))
			flip(t, data, key)
			onDisk(t, data, func(s *served, groups *groups.KV) {
				_, err := groups.Read(t.Context(), 1, key, 0, 0)
				require.True(t, kv.IsDamage(err), "%v", err)
				r, err := s.fsck(t.Context(), Options{Offline: true})
				require.NoError(t, err)
				require.Zero(t, r.Left, lines(r))
				r, err = s.fsck(t.Context(), Options{Offline: true})
				require.NoError(t, err)
				require.Empty(t, lines(r))
				r, err = s.scrub(t.Context(), Options{})
				require.NoError(t, err)
				require.Zero(t, r.Left, lines(r))
				r, err = s.scrub(t.Context(), Options{})
				require.NoError(t, err)
				require.Empty(t, lines(r))
				imagestest.RunGC(t, s.Store, gc.RunOptions{})
				_, err = gc.New(s.Store, gc.Options{}).EmptyTrash(t.Context())
				require.NoError(t, err)
				got, err := s.Tagged(t.Context(), "shop/app", "1")
				require.NoError(t, err)
				require.Equal(t, manifest, got.Digest)
				require.Equal(t, []string{"1"}, imagestest.TagsOf(t, s.Store, "shop/app"))
			})
		})
	}
}

// A single scrub repairs a group that has lost everything except its index.
func TestScrubAfterAGroupLostItsFiles(t *testing.T) {
	longtest.Skip(t)
	t.Parallel()
	racetest.SkipSequential(t)
	var remotes []string
	nodes, dirs := make([]*node.Node, 3), make([]string, 3)
	start := func(i int, listen string, acceptLoss bool) {
		n, err := node.OpenDir(dirs[i], []uint32{uint32(i + 1)}, node.Config{Listen: listen, Sync: node.SyncNone, MinFree: 1 << 20, AcceptLoss: acceptLoss})
		require.NoError(t, err)
		nodes[i] = n
	}
	for i := range nodes {
		dirs[i] = t.TempDir()
		start(i, porttest.Address(t), false)
		defer func() { require.NoError(t, nodes[i].Close()) }()
		remotes = append(remotes, nodes[i].Remote())
	}
	s := serve(t, openNodes(t, remotes, "1 2 3"))
	s.noTrash(t)
	gone, _ := s.push(t, "shop/app", "old", []byte("an old layer"))
	s.push(t, "shop/app", "1", bytes.Repeat([]byte("layer"), 100_000))
	require.NoError(t, imagestest.DeleteManifest(t.Context(), s, "shop/app", gone, ""))
	imagestest.RunGC(t, s.Store, gc.RunOptions{})
	_, err := gc.New(s.Store, gc.Options{}).EmptyTrash(t.Context())
	require.NoError(t, err)

	require.NoError(t, nodes[1].Close())
	segments, err := filepath.Glob(filepath.Join(dirs[1], "group-2", "*.seg"))
	require.NoError(t, err)
	require.NotEmpty(t, segments)
	for _, file := range segments {
		require.NoError(t, os.Remove(file))
	}
	start(1, strings.TrimSuffix(remotes[1], ":2"), true)
	d := openNodes(t, remotes, "1 2 3")
	r, err := d.scrub(t.Context(), Options{})
	require.NoError(t, err)
	require.NotEmpty(t, r.Findings)
	require.Zero(t, r.Left, lines(r))
	for _, tool := range []func(context.Context, Options) (*Report, error){d.scrub, d.fsck} {
		r, err := tool(t.Context(), Options{})
		require.NoError(t, err)
		require.Empty(t, lines(r))
	}
}

// chunksOf returns the keys of a blob's chunks.
func (s *served) chunksOf(t *testing.T, blob digest.Digest) (keys []string) {
	t.Helper()
	rec, err := s.records.Read(t.Context(), "blob:"+string(blob))
	require.NoError(t, err)
	for _, x := range rec.Content.Extents {
		for n := range x.Chunks() {
			keys = append(keys, format.ChunkKey(x.ID, n))
		}
	}
	require.NotEmpty(t, keys)
	return keys
}

// fsck reports a missing chunk without --digests, and its advice restores the layer.
func TestFsckFindsMissingChunk(t *testing.T) {
	t.Parallel()
	layer := bytes.Repeat([]byte("layer"), 100_000)
	onDisk(t, t.TempDir(), func(s *served, groups *groups.KV) {
		_, blob := s.push(t, "shop/app", "1", layer)
		require.NoError(t, groups.Remove(t.Context(), 1, s.chunksOf(t, blob)[3]))
		for _, dryRun := range []bool{true, false} {
			r, err := s.fsck(t.Context(), Options{DryRun: dryRun})
			require.NoError(t, err)
			require.Equal(t, []string{"lost content blob:" + string(blob)}, lines(r))
			require.Equal(t, dryRun, strings.Contains(r.Findings[0].Remedy, "run repair"))
		}
		s.push(t, "shop/app", "1", layer)
		r, err := s.fsck(t.Context(), Options{DryRun: true, Digests: true})
		require.NoError(t, err)
		require.Empty(t, lines(r))
	})
}

// No check reports a record that is removed between the scan and the check.
func TestRemovedRecordsAreSkipped(t *testing.T) {
	t.Parallel()
	onDisk(t, t.TempDir(), func(s *served, groups *groups.KV) {
		s.push(t, "shop/app", "1", bytes.Repeat([]byte("layer"), 100_000))
		checker := check.NewChecker(s.records, check.Options{})
		listed, err := checker.Slice(t.Context(), 0, 1)
		require.NoError(t, err)
		require.Greater(t, len(listed), 10)
		for _, copies := range listed {
			name, err := store.Identify(t.Context(), groups, 1, kv.RecordInfo{ID: copies.ID, Flags: format.FlagsFile&^0xff | uint64(copies.Kind())})
			require.NoError(t, err)
			require.NoError(t, groups.Remove(t.Context(), 1, name.Key))
		}
		for _, copies := range listed {
			for _, examine := range []func(context.Context, *check.Copies) ([]check.Finding, error){checker.Sync, checker.CheckRecord, checker.CheckFuture} {
				findings, err := examine(t.Context(), copies)
				require.NoError(t, err)
				require.Empty(t, findings)
			}
		}
	})
}
