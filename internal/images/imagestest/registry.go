package imagestest

import (
	"bytes"
	"context"
	"fmt"
	"iter"
	"maps"
	"runtime/debug"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/opencontainers/go-digest"
	v1 "github.com/opencontainers/image-spec/specs-go/v1"
	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/config/policy"
	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/images/db"
	"github.com/elliptics-registry/elliptics-registry/internal/images/gc"
	"github.com/elliptics-registry/elliptics-registry/internal/images/integrity"
	"github.com/elliptics-registry/elliptics-registry/internal/store"
	"github.com/elliptics-registry/elliptics-registry/internal/store/check"
	"github.com/elliptics-registry/elliptics-registry/internal/store/format"
	"github.com/elliptics-registry/elliptics-registry/internal/store/kv"
	"github.com/elliptics-registry/elliptics-registry/internal/store/kv/kvtest"
	"github.com/elliptics-registry/elliptics-registry/internal/store/timescale"
)

// Contents returns an implementation of integrity.Options.Each that simulates a scan of the storage
// servers. On each call, it iterates over the records and lists that values() returns.
func Contents(values func() map[string][]byte) func(context.Context, func(string, *format.Record) error) error {
	return func(_ context.Context, f func(string, *format.Record) error) error {
		all := values()
		for _, key := range slices.Sorted(maps.Keys(all)) {
			rec, err := format.DecodeRecord("", all[key])
			if err != nil {
				rec = nil
			}
			if strings.HasPrefix(key, "chunk:") || strings.HasPrefix(key, "owner:") || strings.HasPrefix(key, "trash:") {
				continue
			}
			if err := f(key, rec); err != nil {
				return err
			}
		}
		return nil
	}
}

// Fsck runs an integrity check, and returns its findings.
func (a *Registry) Fsck(repair bool, change ...func(*integrity.Options)) (found []check.Finding) {
	a.T.Helper()
	opt := integrity.Options{
		Repair: repair, Grace: 3 * time.Hour, Each: Contents(a.Groups.Values),
		Found: func(f check.Finding) { found = append(found, f) },
	}
	for _, c := range change {
		c(&opt)
	}
	require.NoError(a.T, integrity.New(a.Store).Run(a.T.Context(), opt))
	return found
}

func (a *Registry) Put(repository string, content []byte, tags ...string) *db.Manifest {
	a.T.Helper()
	return Put(a.T, a.Store, repository, content, tags...)
}

// Attach pushes a manifest with a subject.
func (a *Registry) Attach(repository string, subject digest.Digest, seed uint64) *db.Manifest {
	return a.Put(repository, Image(a.T, PutBlob(a.T, a.Store, repository, Random(50, seed)), func(m *v1.Manifest) {
		m.ArtifactType, m.Subject = "application/signature", &v1.Descriptor{MediaType: v1.MediaTypeImageManifest, Digest: subject, Size: 1}
	}))
}

// EveryKind creates every kind of object in every state: pushed, deleted, and in progress.
// Different values of round give different content.
func (a *Registry) EveryKind(round int) {
	t, seed := a.T, uint64(round)*100
	ctx := t.Context()
	one, two := PutImage(t, a.Store, "app", seed+1), PutImage(t, a.Store, "app", seed+2, "two")
	inner := a.Put("app", Index(t, PointTo(one), PointTo(two)))
	a.Put("app", Index(t, PointTo(inner)), "nested", fmt.Sprint("nested", round))
	elsewhere := v1.Descriptor{MediaType: v1.MediaTypeImageManifest, Digest: digest.FromBytes(Random(9, seed)), Size: 9, Platform: &v1.Platform{OS: "plan9", Architecture: "mips"}}
	a.Put("app", Index(t, PointTo(one), elsewhere), "sparse")
	a.Put("cache", Index(t, PutBlob(t, a.Store, "cache", Random(300_000, seed+3))), "buildcache")
	config := PutBlob(t, a.Store, "app", []byte("{}"))
	foreign := v1.Descriptor{MediaType: db.MediaTypeDockerForeign, Digest: digest.FromBytes(Random(10, seed)), Size: 10, URLs: []string{"https://example.com/layer"}}
	a.Put("windows/app", Image(t, PutBlob(t, a.Store, "windows/app", []byte("{}")), nil, foreign), "1")

	signed := Image(t, config, nil, PutBlob(t, a.Store, "app", Random(500, seed+4)))
	a.Attach("app", digest.FromBytes(signed), seed+5) // a referrer pushed before its subject
	a.Put("app", signed, "signed")
	a.Attach("app", digest.FromBytes(signed), seed+6)
	a.Attach("app", digest.FromBytes(Random(11, seed)), seed+7) // a referrer whose subject never exists
	attached := images.AttachedTags(digest.FromBytes(signed))[0]
	PutImage(t, a.Store, "app", seed+8, attached)

	gone := PutImage(t, a.Store, "gone", seed+9, "1", "2")
	a.Attach("gone", gone.Digest, seed+10)
	require.NoError(t, DeleteManifest(ctx, a, "gone", gone.Digest, ""))
	require.NoError(t, DeleteTag(ctx, a, "app", "two", ""))
	unused := PutBlob(t, a.Store, "app", Random(70_000, seed+11))
	_, err := a.Mount(ctx, "mounted", "app", unused.Digest, "")
	require.NoError(t, err)
	free := PutBlob(t, a.Store, "app", Random(700, seed+12))
	require.NoError(t, a.DeleteBlob(ctx, "app", free.Digest))
	if round%2 == 1 {
		_, err = AsAdmin(a, "").RemoveRepository(ctx, images.RemoveRepository{Repository: "windows/app"})
		require.NoError(t, err)
	}
	_, err = a.Append(ctx, "app", images.NewUploadID(), 0, "", bytes.NewReader(Random(100_000, seed+13)))
	require.NoError(t, err)
	id, part := images.NewUploadID(), Random(100_000, seed+14)
	_, err = a.Append(ctx, "app", id, 0, "", bytes.NewReader(part))
	require.NoError(t, err)
	_, err = a.Finish(ctx, "app", id, -1, nil, digest.FromBytes(part), "")
	require.NoError(t, err)
	_, err = a.PutManifest(ctx, "refused", images.PutManifest{Content: Image(t, PutBlob(t, a.Store, "refused", Random(5, seed)), nil, elsewhere), Tags: []string{"x"}})
	require.Error(t, err)
}

func Quota(q policy.Quota) *policy.Rules { return &policy.Rules{Quotas: []policy.Quota{q}} }

// Part starts an upload of size random bytes, leaves it unfinished, and returns its ID.
func (a *Registry) Part(seed uint64, size int) string {
	id := images.NewUploadID()
	_, err := a.Append(a.T.Context(), "r", id, 0, "", bytes.NewReader(Random(size, seed)))
	require.NoError(a.T, err)
	a.Advance(time.Minute)
	return id
}

const Day = 24 * time.Hour

// Retain applies the retention rules and returns the deleted names. It checks that a dry run
// predicts the same result.
func (a *Registry) Retain() (names []string) {
	a.T.Helper()
	run := func(dry bool) (names []string) {
		require.NoError(a.T, gc.New(a.Store, gc.Options{}).ApplyRetention(a.T.Context(), dry, func(e gc.Expired) {
			require.NotEmpty(a.T, e.Rule)
			require.NotEmpty(a.T, e.Why)
			if dry && e.IsDeferred() {
				return
			}
			if e.Tag == "" {
				e.Tag = string(e.Digest)
			}
			names = append(names, e.Tag)
		}))
		slices.Sort(names)
		return names
	}
	dry := run(true)
	names = run(false)
	require.Equal(a.T, dry, names, "a dry run lists the same names")
	require.Empty(a.T, run(true), "nothing is left to do")
	return names
}

// Registry is a registry with a simulated clock.
type Registry struct {
	*images.Store
	T      *testing.T
	Groups *MemStore
	Mu     sync.Mutex
	Now    time.Time
}

func NewRegistry(t *testing.T, groups *MemStore) *Registry {
	a := &Registry{T: t, Groups: groups, Now: time.Now()}
	clock := func() time.Time {
		a.Mu.Lock()
		defer a.Mu.Unlock()
		return a.Now
	}
	a.Store = Open(t, groups, store.Options{ChunkSize: 128 << 10, Now: clock}, db.Options{Grace: 3 * time.Hour, Now: clock})
	CollectedUntil(t, a.DB().Records(), a.Now)
	return a
}

// Another opens a second store with the registry's clock and options. Its groups usually wrap the
// registry's groups to inject faults.
func (a *Registry) Another(groups kv.Store) *images.Store {
	opt := *a.DB().Options()
	return Open(a.T, groups, store.Options{ChunkSize: 128 << 10, Now: opt.Now}, opt)
}

// CollectedUntil sets the cursors that record the progress of garbage collection and of the trash,
// as if everything had been collected until an hour ago. A real registry does the same on a new
// storage. Without the cursors, the first run would look up the lists of every hour since
// timescale.Epoch. CollectedUntil does nothing if a collection has already run.
func CollectedUntil(t testing.TB, records *store.Records, now time.Time) {
	t.Helper()
	hour := db.HourOf(now)
	cursor, err := records.Read(t.Context(), db.CollectorCursorKey)
	require.NoError(t, err)
	if cursor == nil {
		require.NoError(t, records.InitTrash(t.Context()))
		ts := records.Now()
		require.NoError(t, records.Write(t.Context(), &format.Record{
			State: format.StateLive, Timestamp: ts, Mtime: ts, Name: db.CollectorCursorKey,
			Inline: fmt.Appendf(nil, "%d %d %d", hour-1, hour-1, now.Unix()),
		}))
	}
}

// StartEpochNow speeds up tests by moving timescale.Epoch, the time before which no record can
// exist, to the present. The first garbage collection of a store searches the hourly lists back to
// the epoch, so it would otherwise get slower every year. After this call, it searches only 40
// days, the minimum that format.FirstHour allows.
//
// Call StartEpochNow from TestMain, and only if no test uses a store that predates the test run.
func StartEpochNow() { timescale.Epoch = time.Now() }

// Advance moves the clock.
func (a *Registry) Advance(d time.Duration) {
	a.Mu.Lock()
	defer a.Mu.Unlock()
	a.Now = a.Now.Add(d)
}

// Pass advances the clock by the given number of hours, collecting garbage after each hour.
func (a *Registry) Pass(hours int) (total gc.Result) {
	a.T.Helper()
	for range hours {
		a.Mu.Lock()
		a.Now = a.Now.Add(time.Hour)
		a.Mu.Unlock()
		r, err := gc.New(a.Store, gc.Options{}).Run(a.T.Context(), gc.RunOptions{})
		require.NoError(a.T, err)
		total.Blobs += r.Blobs
		total.Links += r.Links
		total.Manifests += r.Manifests
		total.Erased += r.Erased
		total.Uploads += r.Uploads
		_, err = gc.New(a.Store, gc.Options{}).EmptyTrash(a.T.Context())
		require.NoError(a.T, err)
	}
	return total
}

// Keys counts the keys that begin with prefix. A key counts once for each group that stores it.
func (a *Registry) Keys(prefix string) (n int) {
	a.Groups.Mu.Lock()
	defer a.Groups.Mu.Unlock()
	for _, m := range a.Groups.Records {
		for key := range m {
			if strings.HasPrefix(key, prefix) {
				n++
			}
		}
	}
	return n
}

// Existing yields the keys in the first group that begin with prefix, with that prefix removed. It
// skips the keys whose records are tombstones.
func (a *Registry) Existing(prefix string) iter.Seq[string] {
	return func(yield func(string) bool) {
		a.Groups.Mu.Lock()
		var keys []string
		for key := range a.Groups.Records[a.Groups.Order[0]] {
			if strings.HasPrefix(key, prefix) {
				keys = append(keys, key)
			}
		}
		a.Groups.Mu.Unlock()
		for _, key := range keys {
			rec, err := a.DB().Records().Read(a.T.Context(), key)
			require.NoError(a.T, err)
			if rec != nil && rec.State != format.StateTombstone && !yield(strings.TrimPrefix(key, prefix)) {
				return
			}
		}
	}
}

// Long is a number of hours that is long enough for a deletion to pass through all stages of
// garbage collection.
const Long = 40

var Releases = &policy.Rules{Immutable: []policy.Immutable{
	{Name: "releases", Repositories: policy.Patterns{"**"}, Tags: policy.Patterns{"v*"}, Except: policy.Patterns{"*-dev"}},
}}

// RunGC runs garbage collection once.
func RunGC(t testing.TB, s *images.Store, opt gc.RunOptions) gc.Result {
	t.Helper()
	result, err := gc.New(s, gc.Options{}).Run(t.Context(), opt)
	require.NoError(t, err)
	return result
}

// Main is the TestMain of packages whose tests use stores in memory. Such tests create much garbage
// and keep little, so Go's garbage collector can run less often.
func Main(m *testing.M) {
	debug.SetGCPercent(400)
	kvtest.UseLargeStacks()
	StartEpochNow()
	m.Run()
}
