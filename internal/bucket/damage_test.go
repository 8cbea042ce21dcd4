package bucket_test

import (
	"bytes"
	"context"
	"encoding/json"
	"maps"
	"slices"
	"testing"
	"time"

	"github.com/opencontainers/go-digest"
	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/bucket"
	"github.com/elliptics-registry/elliptics-registry/internal/bucket/layout"
	"github.com/elliptics-registry/elliptics-registry/internal/bucket/restore"
	"github.com/elliptics-registry/elliptics-registry/internal/config/policy"
	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/images/db"
	"github.com/elliptics-registry/elliptics-registry/internal/images/denylist"
	"github.com/elliptics-registry/elliptics-registry/internal/images/statefile"
	"github.com/elliptics-registry/elliptics-registry/internal/server/access/tokens"
	"github.com/elliptics-registry/elliptics-registry/internal/store/format"
	"github.com/elliptics-registry/elliptics-registry/internal/store/kv/kvtest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/longtest"
)

// damageKinds change the content of an object. A nil result deletes the object.
var damageKinds = map[string]func([]byte) []byte{
	"deleted":   func([]byte) []byte { return nil },
	"truncated": func(b []byte) []byte { return b[:len(b)/2] },
	"changed":   func(b []byte) []byte { b = slices.Clone(b); b[len(b)*2/3] ^= 4; return b },
}

// damageObject damages an object, and returns a function that repairs it.
func (s *sim) damageObject(key string, damage func([]byte) []byte) (repair func()) {
	old := s.bucket.objects[key]
	if content := damage(old.content); content == nil {
		s.bucket.remove(key)
	} else {
		s.bucket.put(key, simObject{content, old.modified})
	}
	return func() { s.bucket.put(key, old) }
}

// pushAll pushes each image that is not an index, and syncs.
func (c scenario) pushAll() {
	for _, im := range c.images[:len(c.images)-1] {
		c.push(c.r, "app", im)
	}
	c.requireSync()
}

// Snapshots share their parts, so one damaged part can affect the whole history.
func TestRestoreWithAnyObjectDamaged(t *testing.T) {
	longtest.Skip(t)
	c := newScenario(t)
	c.pushAll()
	for range 2 {
		c.advance(time.Hour)
		c.requireSync()
	}
	want := c.read(c.r.clients)
	for _, key := range slices.Clone(c.bucket.keys) {
		for kind, damage := range damageKinds {
			repair := c.damageObject(key, damage)
			disk, report := c.restoreInto(restore.Options{})
			require.NotNil(t, report, "%s is %s: %s", key, kind, c.events[len(c.events)-1])
			require.NotEmpty(t, disk.log[0], "%s is %s", key, kind)
			require.True(t, maps.Equal(want, disk.log[0]) || report.ProblemCount > 0, "%s is %s, and images are lost silently", key, kind)
			repair()
		}
	}

	for _, key := range slices.Clone(c.bucket.below("indexes/")) {
		c.bucket.remove(key)
	}
	_, err := restore.Open(t.Context(), c.checker, restore.SourceOptions{})
	require.ErrorIs(t, err, layout.ErrDamaged, "an empty result must not be able to claim the bucket")
}

func TestMalformedPartIsReported(t *testing.T) {
	c := newScenario(t)
	c.pushAll()
	ctx, last := t.Context(), c.history().Entries[0]
	snapshot, err := c.checker.ReadSnapshot(ctx, last.Name)
	require.NoError(t, err)
	cycle := digest.FromString("cycle")
	var lines []byte
	for _, l := range []layout.Line{
		{},
		{Manifest: &layout.Manifest{Repository: "app", Digest: cycle, Blobs: []digest.Digest{"", "x"}, Children: []digest.Digest{cycle}}},
		{Manifest: &layout.Manifest{Repository: "app", Digest: "x"}},
		{Manifest: &layout.Manifest{Repository: "../x", Digest: cycle, Children: []digest.Digest{cycle}}},
		{Tag: &statefile.Tag{Repository: "app", Name: "a/b", Immutable: "x", States: []images.TagChange{{Digest: "x"}}}},
		{Tag: &statefile.Tag{Repository: "app", Name: "tag", States: []images.TagChange{{Digest: "y"}, {Digest: "x"}}}},
		{Blocked: &statefile.Block{}},
		{Token: json.RawMessage("7")},
	} {
		line, err := l.Encode()
		require.NoError(t, err)
		lines = append(lines, line...)
	}
	part, err := c.checker.WritePart(ctx, "", "", lines)
	require.NoError(t, err)
	snapshot.Parts = append(snapshot.Parts, part)
	last.Sequence++
	require.NoError(t, c.checker.WriteSnapshot(ctx, last.Name, snapshot))

	disk, report := c.restoreInto(restore.Options{})
	require.Equal(t, []contents{c.read(c.r.clients)}, disk.log)
	require.NotZero(t, report.ProblemCount)
	c.claim(c.r, false) // The registry takes the snapshot for that of a copy.
	c.requireSync()
	_, err = c.p.backup.Purge(c.begin("purge", c.p), bucket.Purge{Repository: "app", Digest: cycle})
	require.NoError(t, err)

	for _, part := range []layout.Part{{Size: 1}, {Key: "../other/" + part.Key, Size: 1}, {Key: part.Key}} {
		last.Sequence++
		require.NoError(t, c.checker.WriteSnapshot(ctx, last.Name, &layout.Snapshot{Parts: []layout.Part{part}}))
		_, err = c.checker.ReadSnapshot(ctx, last.Name)
		require.ErrorIs(t, err, layout.ErrDamaged)
	}
}

func TestAdviceForADamagedSweep(t *testing.T) {
	c := newScenario(t)
	c.pushAll()
	require.NoError(t, c.p.Sweep(c.begin("sweep", c.p)))
	key := c.bucket.below("sweeps/")[0]
	c.damageObject(key, damageKinds["truncated"])
	_, err := c.sync(c.r)
	require.ErrorContains(t, err, key)
	require.ErrorContains(t, err, "delete that object")
	c.bucket.remove(key)
	c.requireSync()
}

// Each new snapshot reuses a changed part, so deleting snapshots would only destroy the history.
func TestAdviceForAChangedPart(t *testing.T) {
	c := newScenario(t)
	c.pushAll()
	key := c.bucket.below("indexes/")[0]
	c.damageObject(key, damageKinds["changed"])
	_, err := c.checker.EachLine(t.Context(), c.history().Entries, map[string]bool{}, func(string, *layout.Line) {})
	require.ErrorContains(t, err, key)
	require.ErrorContains(t, err, `delete that object, and run "bucket sync"`)
	c.bucket.remove(key)
	c.requireSync()
}

// The backup matters most when the disk begins to fail.
func TestBackupContinuesWithAnyRecordDamaged(t *testing.T) {
	c := newScenario(t)
	ctx := t.Context()
	c.push(c.r, "app", c.images[6], "latest")
	_, _, err := tokens.New(c.r.clients.DB().Records(), tokens.Options{}).Create(ctx, tokens.Token{For: policy.User{Name: "robot:ci"}})
	require.NoError(t, err)
	require.NoError(t, c.r.clients.Block(ctx, denylist.Entry{Image: "docker.io/library/alpine:3"}))
	_, err = c.r.clients.Recheck(ctx, "followed")
	require.NoError(t, err)
	require.NoError(t, c.r.clients.SetOwner(ctx, "followed", images.Owner{Source: "main"}))

	for key, value := range c.r.Records[1] {
		t.Run(key, func(t *testing.T) {
			s, disk := newSim(t, 1), c.r.clone()
			disk.Records[1][key] = kvtest.Stored{Data: bytes.Repeat([]byte{'x'}, len(value.Data)), Timestamp: value.Timestamp}
			opened := s.openStore(disk.MemStore)
			backup := bucket.New(opened, s.checker, bucket.Options{Tokens: tokens.New(opened.DB().Records(), tokens.Options{}).Save})
			status := settle(ctx, t, bucket.NewProcess(backup))
			require.Empty(t, status.Error)
			require.NotEmpty(t, status.Snapshot)
			// A snapshot without problems lets older snapshots expire, which may have the last
			// copy.
			if status.ProblemCount == 0 {
				restored := s.openStore(s.newDisk().MemStore)
				_, err := restore.New(restored, s.checker, restore.Options{TempDir: s.dir}).Run(ctx)
				require.NoError(t, err)
				require.Equal(t, c.read(c.r.clients), s.read(restored))
			}
		})
	}
}

// settle runs rounds and uploads until no upload is pending.
func settle(ctx context.Context, t *testing.T, p *bucket.Process) bucket.Status {
	for {
		status, err := p.Round(ctx, true)
		require.NoError(t, err)
		if status.PendingBlobs == 0 || status.Error != "" {
			return status
		}
		for uploaded := true; uploaded; {
			uploaded = p.Upload(ctx, false) || p.Upload(ctx, true)
		}
	}
}

// A repair restores the content of a blob without giving its record a new version.
func TestSyncRetriesARepairedBlob(t *testing.T) {
	c := newScenario(t)
	im := c.images[0]
	c.push(c.r, "app", im, "latest")
	records := c.r.clients.DB().Records()
	rec, err := records.Read(t.Context(), db.BlobKey(im.needs[0]))
	require.NoError(t, err)
	intact, damaged := maps.Clone(c.r.Records[1]), *rec
	damaged.Inline, c.r.lost[im.needs[0]] = make([]byte, len(rec.Inline)), true
	c.r.LoseAll(format.RecordKey(rec.Name))
	require.NoError(t, records.Write(t.Context(), &damaged))
	status, err := c.sync(c.r)
	require.NoError(t, err)
	require.Equal(t, 1, status.ProblemCount)

	c.r.Records[1][format.RecordKey(rec.Name)] = intact[format.RecordKey(rec.Name)]
	c.requireSync()
}
