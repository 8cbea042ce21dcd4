//go:build full

package node_test

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/opencontainers/go-digest"
	v1 "github.com/opencontainers/image-spec/specs-go/v1"
	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/elliptics/node"
	"github.com/elliptics-registry/elliptics-registry/internal/backend/local"
	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/images/imagestest"
	"github.com/elliptics-registry/elliptics-registry/internal/store"
	"github.com/elliptics-registry/elliptics-registry/internal/store/format"
	"github.com/elliptics-registry/elliptics-registry/internal/store/kv"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/longtest"
)

// Clients push, delete, and read concurrently. The power fails after every write to the log, and
// whenever a client or a webhook learns something. The registry must then keep all that it has
// revealed, and every tag must point to a complete image.
func TestPowerFailuresOfRegistry(t *testing.T) {
	longtest.Skip(t)
	for seed := range uint64(2) {
		synctest.Test(t, func(t *testing.T) { require.NoError(t, simulateOutages(t, seed, noBug), "seed %d", seed) })
	}
}

func TestPowerFailuresFindPlantedBugs(t *testing.T) {
	longtest.Skip(t)
	for _, bug := range []plantedBug{earlyResponse, earlyRead, earlyListing} {
		synctest.Test(t, func(t *testing.T) { require.ErrorIs(t, simulateOutages(t, 0, bug), errForgotten, bug) })
	}
}

type plantedBug string

const (
	noBug         plantedBug = ""
	earlyResponse plantedBug = "a response precedes the sync"
	earlyRead     plantedBug = "other clients read records before their sync"
	earlyListing  plantedBug = "other clients read cached lists before their sync"
)

var errForgotten = errors.New("the registry has forgotten what it had revealed")

const (
	pushers      = 3
	imagesEach   = 2
	smallSegment = 64 << 10 // so that requests span segments
)

// fact is something about a repository that is true or false. It becomes true with a push, and
// false again with a deletion.
type fact struct {
	kind string // upload, blob, manifest, tag, or listing
	name string
}

func (f fact) holds(ctx context.Context, s *images.Store) (holds bool, err error) {
	switch f.kind {
	case "upload":
		upload, err := s.Upload(ctx, "app", f.name)
		return upload.Size > 0 || upload.Digest != "", err
	case "listing":
		tags, _, err := s.Tags(ctx, "app", "", 100)
		return slices.Contains(tags, f.name), err
	case "blob":
		err = pullBlob(ctx, s, digest.Digest(f.name))
	case "manifest":
		_, err = s.Manifest(ctx, "app", digest.Digest(f.name))
	case "tag":
		_, err = s.Tag(ctx, "app", f.name)
	}
	if errors.Is(err, images.ErrBlobUnknown) || errors.Is(err, images.ErrManifestUnknown) || errors.Is(err, images.ErrTagUnknown) {
		return false, nil
	}
	return err == nil, err
}

func pullBlob(ctx context.Context, s *images.Store, d digest.Digest) error {
	blob, err := s.Blob(ctx, "app", d)
	if err != nil {
		return err
	}
	r := blob.Reader(ctx, 0, -1)
	defer r.Close()
	got, err := digest.FromReader(r)
	if err == nil && got != d {
		return fmt.Errorf("blob %s has the digest %s", d, got)
	}
	return err
}

// stage is what the clients know about a fact. It only advances.
type stage int

const (
	unknown stage = iota
	present
	deleting
	deleted
)

// outage is a disk after a power failure, with what the clients knew at that moment.
type outage struct {
	disk  *vfs.MemFS
	known map[fact]stage
}

// simulation wraps the storage of a registry, to interleave requests and to plant a bug.
type simulation struct {
	*local.KV
	t        *testing.T
	bug      plantedBug
	dir      string
	disk     *vfs.MemFS
	registry *images.Store

	mu      sync.Mutex
	rng     *rand.Rand
	known   map[fact]stage
	needs   map[fact][]fact // the manifest and the blobs of each tag
	outages []outage
}

func simulateOutages(t *testing.T, seed uint64, bug plantedBug) error {
	s := &simulation{
		t: t, bug: bug, dir: t.TempDir(), disk: vfs.NewCrashableMem(),
		rng: rand.New(rand.NewPCG(seed, 1)), known: map[fact]stage{}, needs: map[fact][]fact{},
	}
	disk := &slowDisk{MemFS: s.disk}
	if bug == noBug { // the planted bugs show without the outages at writes
		disk.wrote = func() {
			s.mu.Lock()
			defer s.mu.Unlock()
			s.losePower(50 * s.rng.IntN(3))
		}
	}
	s.KV = openLocal(t, s.dir, disk, smallSegment)
	s.registry = imagestest.Open(t, s, store.Options{}, images.Options{})
	if seed%2 == 1 {
		s.registry.SetRules(quota)
	}
	s.registry.Watch(s.webhook)
	imagestest.PutImage(t, s.registry, "app", 1000, "stays")
	var clients sync.WaitGroup
	for pusher := range pushers {
		clients.Go(func() {
			for i := range imagesEach {
				s.pushAndDelete(pusher*imagesEach + i)
			}
		})
	}
	clients.Wait()
	s.mu.Lock()
	outages := s.outages
	s.mu.Unlock()
	t.Logf("%d power failures", len(outages))
	for i, o := range outages {
		if err := s.check(o); err != nil {
			return fmt.Errorf("power failure %d: %w", i, err)
		}
	}
	return nil
}

func (s *simulation) pause() {
	s.mu.Lock()
	d := time.Duration(s.rng.Int64N(int64(syncTime / 4)))
	s.mu.Unlock()
	time.Sleep(d)
}

func (s *simulation) Read(ctx context.Context, group uint32, key string, offset, size uint64) (kv.Value, error) {
	s.pause()
	if s.bug == earlyRead {
		ctx = kv.WithDeferral(ctx, new(kv.Deferral))
	}
	return s.KV.Read(ctx, group, key, offset, size)
}

func (s *simulation) Syncer() func(context.Context) error {
	if s.bug == earlyResponse {
		return func(context.Context) error { return nil }
	}
	return s.KV.Syncer()
}

func (s *simulation) SyncKey(ctx context.Context, key string) error {
	if s.bug == earlyListing {
		return nil
	}
	return s.KV.SyncKey(ctx, key)
}

// losePower records an outage that keeps a percentage of the unsynced blocks. The caller must hold
// s.mu.
func (s *simulation) losePower(percent int) {
	disk := s.disk.CrashClone(vfs.CrashCloneCfg{UnsyncedDataPercent: percent, RNG: s.rng})
	s.outages = append(s.outages, outage{disk, maps.Clone(s.known)})
}

func (s *simulation) learn(now stage, facts ...fact) {
	s.mu.Lock()
	defer s.mu.Unlock()
	isNew := false
	for _, f := range facts {
		isNew = isNew || s.known[f] < now
		s.known[f] = max(s.known[f], now)
	}
	if isNew {
		s.losePower(0)
	}
}

func (s *simulation) webhook(_ context.Context, c images.Change) {
	now := present
	if c.Deleted {
		now = deleted
	}
	if c.Digest != "" {
		s.learn(now, fact{"manifest", string(c.Digest)})
	}
	for _, tag := range c.Tags {
		s.learn(now, fact{"tag", tag})
	}
}

// watch is a client that polls a fact until done is closed.
func (s *simulation) watch(f fact, done <-chan struct{}) {
	for wasSeen := false; ; {
		holds, err := f.holds(s.t.Context(), s.registry)
		require.NoError(s.t, err)
		if holds {
			wasSeen = true
			s.learn(present, f)
		} else if wasSeen {
			s.learn(deleted, f)
		}
		select {
		case <-done:
			return
		case <-time.After(syncTime / 10):
		}
	}
}

func (s *simulation) upload(content []byte) (v1.Descriptor, fact) {
	id := images.NewUploadID()
	blob := imagestest.Describe(content, v1.MediaTypeImageLayer)
	require.NoError(s.t, errorOf(s.registry.Append(s.t.Context(), "app", id, 0, "", bytes.NewReader(content))))
	s.learn(present, fact{"upload", id})
	require.NoError(s.t, errorOf(s.registry.Finish(s.t.Context(), "app", id, -1, nil, blob.Digest, "")))
	stored := fact{"blob", string(blob.Digest)}
	s.learn(present, stored)
	return blob, stored
}

func (s *simulation) pushAndDelete(n int) {
	size := 3000
	if n == 1 {
		size = 70_000 // needs a chunk
	}
	config, hasConfig := s.upload([]byte("{}")) // all images share this blob
	layer, hasLayer := s.upload(imagestest.Random(size, uint64(n)))
	content := imagestest.Image(s.t, config, nil, layer)
	name := fmt.Sprint("v", n)
	manifest := fact{"manifest", string(digest.FromBytes(content))}
	tag := fact{"tag", name}
	listing := fact{"listing", name}
	s.mu.Lock()
	s.needs[tag] = []fact{manifest, hasConfig, hasLayer}
	s.mu.Unlock()

	done := make(chan struct{})
	var readers sync.WaitGroup
	defer readers.Wait()
	defer close(done)
	for _, f := range []fact{manifest, tag, listing} {
		readers.Go(func() { s.watch(f, done) })
	}
	image := imagestest.Put(s.t, s.registry, "app", content, name)
	s.learn(present, manifest, tag, listing)
	if n%3 == 0 {
		s.learn(deleting, tag, listing)
		require.NoError(s.t, imagestest.DeleteTag(s.t.Context(), s.registry, "app", name, ""))
		s.learn(deleted, tag, listing)
		return
	}
	s.learn(deleting, manifest, tag, listing)
	require.NoError(s.t, imagestest.DeleteManifest(s.t.Context(), s.registry, "app", image.Digest, ""))
	s.learn(deleted, manifest, tag, listing)
}

// check restarts the registry after an outage.
func (s *simulation) check(o outage) error {
	ctx := s.t.Context()
	n, err := node.OpenOnDisk(s.dir, o.disk, smallSegment)
	require.NoError(s.t, err)
	defer n.Close()
	disk := local.New(n, 1, local.Options{})
	records, err := store.New(disk, store.Options{})
	require.NoError(s.t, err)
	defer records.Close()
	restarted, err := images.New(records, images.Options{})
	require.NoError(s.t, err)
	holds := func(f fact) bool {
		holds, err := f.holds(ctx, restarted)
		require.NoError(s.t, err, f)
		return holds
	}
	for f, known := range o.known {
		if known != deleting && holds(f) != (known == present) {
			return fmt.Errorf("%w: %v", errForgotten, f)
		}
	}
	for tag, needs := range s.needs {
		if holds(tag) && slices.ContainsFunc(needs, func(f fact) bool { return !holds(f) }) {
			return fmt.Errorf("%v points to an incomplete image", tag)
		}
	}
	err = disk.Scan(ctx, 1, kv.Range{Last: store.MaxID}, kv.RequireAllNodes, func(info kv.RecordInfo) error {
		name, err := store.Identify(ctx, disk, 1, info)
		if err == nil && info.Kind() == format.RecordList {
			_, err = records.List(ctx, name.Key)
		}
		return err
	})
	require.NoError(s.t, err)
	findings, err := records.Findings(ctx)
	require.NoError(s.t, err)
	require.Empty(s.t, findings, "a crash is not damage")
	return nil
}
