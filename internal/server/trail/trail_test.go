package trail

import (
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"log/slog"
	"maps"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/opencontainers/go-digest"
	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/base/fsync"
	"github.com/elliptics-registry/elliptics-registry/internal/base/loop"
	"github.com/elliptics-registry/elliptics-registry/internal/base/task"
	"github.com/elliptics-registry/elliptics-registry/internal/s3"
	"github.com/elliptics-registry/elliptics-registry/internal/server/access"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/longtest"
)

func TestMain(m *testing.M) {
	fsync.SkipInTests()
	m.Run()
}

var quiet = slog.New(slog.DiscardHandler)

func never() bool { return false }

func newDir(t testing.TB) Dir { return Dir{Path: filepath.Join(t.TempDir(), "audit")} }

func newWriter(t testing.TB, machine string) *Writer {
	w := NewWriter(newDir(t), machine, never)
	t.Cleanup(func() { _ = w.Close() })
	return w
}

func push(tag string) access.Record {
	return access.Record{Time: time.Now(), Action: access.Push, User: "ann", Repository: "app", Tags: []string{tag}}
}

func pull(user, client string) access.Record {
	return access.Record{Time: time.Now(), Action: access.Pull, User: user, Client: client, Repository: "app", Digest: digest.FromString("app")}
}

func everything() Query {
	return Query{Kinds: []Kind{Changes, Pulls}, Match: func(Entry) bool { return true }, Limit: 1 << 20}
}

func searchIn(t testing.TB, q Query, sources ...Source) Result {
	t.Helper()
	var places []Place
	for i, s := range sources {
		places = append(places, Place{Source: s, Title: fmt.Sprint("place ", i)})
	}
	result, err := Search(t.Context(), places, q)
	require.NoError(t, err)
	return result
}

func tagsOf(r Result) (tags []string) {
	for _, e := range r.Entries {
		tags = append(tags, e.Tags...)
	}
	return tags
}

// memory is a bucket that needs no network, so that it works with simulated time.
type memory struct {
	s3.Client
	mu       sync.Mutex
	objects  map[string][]byte
	requests int
	isDown   atomic.Bool
}

func newMemory() *memory { return &memory{objects: make(map[string][]byte)} }

func (m *memory) do(f func() error) error {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.requests++
	if m.isDown.Load() {
		return s3.ErrUnavailable
	}
	return f()
}

func (m *memory) String() string { return "s3://memory" }

func (m *memory) Put(_ context.Context, key string, content []byte) error {
	return m.do(func() error { m.objects[key] = slices.Clone(content); return nil })
}

func (m *memory) Delete(_ context.Context, key string) error {
	return m.do(func() error { delete(m.objects, key); return nil })
}

func (m *memory) Get(_ context.Context, key string, offset, _ int64) (body io.ReadCloser, size int64, err error) {
	err = m.do(func() error {
		content, ok := m.objects[key]
		if !ok {
			return s3.ErrNotFound
		}
		body, size = io.NopCloser(strings.NewReader(string(content[offset:]))), int64(len(content))
		return nil
	})
	return body, size, err
}

func (m *memory) List(_ context.Context, prefix string, f func(s3.Object) error) error {
	return m.do(func() error {
		for _, key := range slices.Sorted(maps.Keys(m.objects)) {
			if !strings.HasPrefix(key, prefix) {
				continue
			}
			if err := f(s3.Object{Key: key}); err != nil {
				return err
			}
		}
		return nil
	})
}

func (m *memory) snapshot() (objects map[string][]byte, requests int) {
	m.mu.Lock()
	defer m.mu.Unlock()
	return maps.Clone(m.objects), m.requests
}

type backup struct{ owns, leads bool }

func (b backup) OwnsBucket(context.Context) (bool, error) { return b.owns, nil }
func (b backup) LeadsAlone() bool                         { return b.leads }

func newKeeper(w *Writer, m *memory, b backup, keep time.Duration) *Keeper {
	return &Keeper{Writer: w, Keep: keep, IsPaused: func(context.Context) bool { return false }, Bucket: Bucket{m}, Backup: b, Logger: quiet}
}

func run(t *testing.T, k *Keeper) {
	tasks := task.NewRunner(nil)
	t.Cleanup(loop.Start(context.Background(), func(ctx context.Context) { k.Run(ctx, tasks.Task("trail")) }))
}

func TestEachPullIsRecordedOnceADay(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWriter(t, "")
		variants := []func(*access.Record){
			func(*access.Record) {},
			func(r *access.Record) { r.Repository = "other" },
			func(r *access.Record) { r.Digest = digest.FromString("other") },
			func(r *access.Record) { r.Tags = []string{"1"} },
			func(r *access.Record) { r.User = "bob" },
			func(r *access.Record) { r.Token = "0123456789abcdef" },
			func(r *access.Record) { r.Client = "192.0.2.2" },
		}
		for days := 1; days <= 2; days++ {
			for i := range 3 * len(variants) {
				r := pull("ann", "192.0.2.1")
				r.Request = fmt.Sprint(i)
				variants[i%len(variants)](&r)
				w.Record(r)
			}
			result := searchIn(t, everything(), w)
			require.Len(t, result.Entries, days*len(variants), "a search includes the waiting pulls")
			require.Empty(t, result.Gaps)
			time.Sleep(day)
		}
	})
}

func TestRecordsReachTheDiskUnasked(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWriter(t, "reg1")
		bucket := newMemory()
		run(t, newKeeper(w, bucket, backup{owns: true}, day))
		time.Sleep(time.Hour)
		require.NoDirExists(t, w.dir.Path, "an idle registry writes nothing")

		w.Record(push("1"))
		w.Record(pull("ann", ""))
		w.Record(pull("bob", ""))
		require.Len(t, searchIn(t, everything(), w.dir).Entries, 2, "the change and the day's first pull")
		time.Sleep(2 * time.Second)
		synctest.Wait()
		require.Nil(t, w.streams[Changes].file, "the change is synced")
		crashed := searchIn(t, everything(), w.dir)
		require.Len(t, crashed.Entries, 3)
		require.Equal(t, []string{`Records after 2000-01-01 01:00:00 UTC on the machine "reg1" may be missing, because their process has crashed, or has not uploaded them.`}, crashed.Gaps)

		time.Sleep(5 * time.Minute)
		_, before := bucket.snapshot()
		time.Sleep(time.Hour)
		_, after := bucket.snapshot()
		require.Equal(t, before, after, "an idle registry sends no requests")

		require.NoError(t, w.Close())
		require.Empty(t, searchIn(t, everything(), w.dir).Gaps)
	})
}

func TestFloodDisplacesNothingElse(t *testing.T) {
	longtest.Skip(t)
	w := newWriter(t, "")
	now := time.Now()
	const flood = 1_000_000
	for range flood {
		w.Record(access.Record{Time: now, Action: access.Pull, Denied: true})
	}
	for range refusedLogins.limit + 1 {
		w.Record(access.Record{Time: now, Action: access.ActionLogin, User: "ann", Denied: true})
	}
	w.Record(access.Record{Time: now, Action: access.Push, User: "ann", Denied: true, Tags: []string{"refused"}})
	w.Record(access.Record{Time: now, Action: access.Push, Tags: []string{"anonymous"}})
	w.Record(access.Record{Time: now, Action: access.Pull, Tags: []string{"pulled"}})
	check := func(source Source) {
		result := searchIn(t, everything(), source)
		require.ElementsMatch(t, []string{"refused", "anonymous", "pulled"}, tagsOf(result))
		require.Equal(t, refusals.limit+refusedLogins.limit+3, len(result.Entries))
		date := now.UTC().Format(time.DateOnly)
		require.ElementsMatch(t, []string{
			"On " + date + ", refusals of anonymous clients exceeded the daily limit. Missing records: 990,000.",
			"On " + date + ", refused logins of ann exceeded the daily limit. Missing records: 1.",
		}, result.Gaps)
	}
	check(w)
	require.NoError(t, w.Close())
	check(w.dir)
}

func TestFullDiskOnlyCountsPullsAndRefusals(t *testing.T) {
	var isFull atomic.Bool
	w := NewWriter(newDir(t), "", isFull.Load)
	defer w.Close()
	isFull.Store(true)
	w.Record(pull("ann", ""))
	w.Record(access.Record{Time: time.Now(), Action: access.Push, Denied: true})
	w.Record(access.Record{Time: time.Now(), Action: access.Delete})
	result := searchIn(t, everything(), w)
	require.Len(t, result.Entries, 1)
	require.Len(t, result.Gaps, 2)
	require.Equal(t, trailGap.Code, w.Problems()[0].Code)

	isFull.Store(false)
	w.Record(pull("ann", ""))
	require.Len(t, searchIn(t, everything(), w).Entries, 2)
}

func TestUnwritableTrailIsAGap(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWriter(t, "")
		require.NoError(t, os.WriteFile(w.dir.Path, nil, 0o600))
		w.Record(push("waits"))
		w.Record(access.Record{Time: time.Now(), Action: access.Push, Denied: true})
		w.Record(pull("ann", ""))
		time.Sleep(10 * time.Minute)
		require.Equal(t, trailFailing.Code, w.Problems()[0].Code)
		want := []string{
			"On 2000-01-01, records of changes could not be written. Missing records: 1.",
			"On 2000-01-01, records of pulls could not be written. Missing records: 1.",
		}
		gaps := searchIn(t, everything(), w).Gaps
		require.Subset(t, gaps, want)
		require.Contains(t, gaps, "On 2000-01-01, records of changes are only in memory, because they cannot be written. Missing records: 1.")

		require.NoError(t, os.Remove(w.dir.Path))
		time.Sleep(gapDelay + 2*syncDelay)
		require.Equal(t, trailGap.Code, w.Problems()[0].Code)
		w.Record(pull("ann", ""))
		require.NoError(t, w.Close())
		result := searchIn(t, everything(), w.dir)
		require.ElementsMatch(t, want, result.Gaps)
		require.Len(t, result.Entries, 2, "the lost pull does not count as recorded")
		require.Equal(t, []string{"waits"}, tagsOf(result))
	})
}

func TestRemovedFileIsNotContinued(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w, bucket := newWriter(t, ""), newMemory()
		run(t, newKeeper(w, bucket, backup{owns: true}, day))
		w.Record(push("1"))
		time.Sleep(5 * time.Minute)
		require.NoError(t, os.RemoveAll(w.dir.Path))
		w.Record(push("22222222"))
		time.Sleep(5 * time.Minute)
		require.Equal(t, []string{"22222222", "1"}, tagsOf(searchIn(t, everything(), Bucket{bucket})))
		require.Equal(t, []string{"On 2000-01-01, a file was removed or changed while it was written."}, searchIn(t, everything(), w).Gaps)
	})
}

func TestPausedRecordingIsAGapOnEachDay(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		dir := newDir(t)
		require.NoError(t, dir.NotePause())
		require.NoDirExists(t, dir.Path)
		require.False(t, dir.IsRecording())
		NewCommand(dir, quiet).Record(push("1"))
		require.NoError(t, dir.NoteStop())
		for range 3 {
			time.Sleep(day)
			require.NoError(t, dir.NotePause())
			require.False(t, dir.IsRecording())
		}
		w := NewWriter(dir, "", never)
		require.NoError(t, w.EndPause(365*day, true))
		require.NoError(t, w.Close())
		result := searchIn(t, everything(), dir)
		require.Len(t, result.Gaps, 3)
		require.Equal(t, []string{"from 2000-01-01 00:00:00 to 2000-01-02 00:00:00 UTC"}, result.Stops, "the server ran during the pause")
		require.True(t, dir.IsRecording())
	})
}

func TestDeletedFileIsAGapUnlessItHasACopy(t *testing.T) {
	for _, pattern := range []string{"2000-01-02/changes-*", "2000-01-02", "2000-01-0[12]", "2*"} {
		synctest.Test(t, func(t *testing.T) {
			w, bucket := newWriter(t, ""), newMemory()
			k := newKeeper(w, bucket, backup{owns: true, leads: true}, 30*day)
			for i := range 3 {
				w.Record(push(fmt.Sprint(i)))
				time.Sleep(day)
			}
			require.NoError(t, k.Tidy(t.Context()))
			require.NoError(t, k.Finish(t.Context()))
			paths, err := filepath.Glob(filepath.Join(w.dir.Path, pattern))
			require.NoError(t, err)
			for _, path := range paths {
				require.NoError(t, os.RemoveAll(path))
			}
			result := searchIn(t, everything(), w)
			require.Len(t, result.Gaps, len(paths))
			require.Contains(t, fmt.Sprint(result.Gaps), "Records of 2000-01-02 are missing")
			result = searchIn(t, everything(), w, Bucket{bucket})
			require.Len(t, result.Entries, 3)
			require.Empty(t, result.Gaps)

			time.Sleep(31 * day)
			require.NoError(t, k.Tidy(t.Context()))
			require.Zero(t, searchIn(t, everything(), w, Bucket{bucket}), "expiry is not a gap")
		})
	}
}

func TestStopOfASingleServerIsAFact(t *testing.T) {
	for _, file := range []string{stopFile, renamedStopFile} {
		for isSingle, want := range map[bool][]string{true: {"from 2000-01-01 01:00:00 to 2000-01-03 01:00:00 UTC"}, false: nil} {
			synctest.Test(t, func(t *testing.T) {
				dir := newDir(t)
				NewCommand(dir, quiet).Record(push("1"))
				time.Sleep(time.Hour)
				require.NoError(t, dir.noteTime(file))
				for range 2 { // The second start adds nothing.
					time.Sleep(2 * day)
					w := NewWriter(dir, "", never)
					require.NoError(t, w.EndPause(365*day, isSingle))
					require.Empty(t, w.Problems())
					require.NoError(t, w.Close())
				}
				onlyPulls, middleDay, later := everything(), everything(), everything()
				onlyPulls.Kinds = []Kind{Pulls}
				middleDay.Since = time.Date(2000, 1, 2, 0, 0, 0, 0, time.UTC)
				middleDay.Before = middleDay.Since.Add(day)
				for _, q := range []Query{everything(), onlyPulls, middleDay} {
					result := searchIn(t, q, dir)
					require.Equal(t, want, result.Stops)
					require.Empty(t, result.Gaps)
				}
				later.Since = middleDay.Since.Add(2 * day)
				require.Empty(t, searchIn(t, later, dir).Stops)
			})
		}
	}
}

func TestCrashAfterTheFirstPullsOfADayIsAGap(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWriter(t, "")
		for range 2 {
			w.Record(pull("ann", ""))
			w.Record(pull("bob", ""))
			q := everything()
			q.Since = dayOf(time.Now())
			require.Contains(t, fmt.Sprint(searchIn(t, q, w.dir).Gaps), "their process has crashed")
			time.Sleep(day)
		}
	})
}

func TestFailedActionCountsAsARefusal(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWriter(t, "")
		for range refusals.limit {
			w.admit(&access.Record{Time: time.Now(), User: "ann"}, refusals)
			w.admit(&access.Record{Time: time.Now()}, refusals)
		}
		w.Record(push("failed").WithOutcome(fs.ErrNotExist))
		w.Record(push("pushed"))
		w.Record(access.Record{Time: time.Now(), Action: "reload", Tags: []string{"own"}, Reason: "one part has failed"})
		result := searchIn(t, everything(), w)
		require.ElementsMatch(t, []string{"pushed", "own"}, tagsOf(result))
		require.Equal(t, []string{"On 2000-01-01, refusals of ann exceeded the daily limit. Missing records: 1."}, result.Gaps)
	})
}

func TestBacklogIsBounded(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWriter(t, "")
		require.NoError(t, os.WriteFile(w.dir.Path, nil, 0o600))
		for i := range 5 {
			r := push(fmt.Sprint(i))
			r.Rule = strings.Repeat("x", maxBacklog/4)
			w.Record(r)
			time.Sleep(time.Second)
		}
		require.NoError(t, os.Remove(w.dir.Path))
		time.Sleep(2 * syncDelay)
		synctest.Wait()
		require.Equal(t, []string{"2", "1", "0"}, tagsOf(searchIn(t, everything(), w.dir)))
		require.Equal(t, []string{"On 2000-01-01, records of changes could not be written. Missing records: 2."}, searchIn(t, everything(), w).Gaps)
	})
}

func TestUploadSurvivesAClockThatReturnsToYesterday(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w, bucket := newWriter(t, ""), newMemory()
		k := newKeeper(w, bucket, backup{owns: true}, 30*day)
		w.Record(push("1"))
		require.NoError(t, k.Finish(t.Context()))
		k.listed = k.listed.Add(-day) // The simulated clock cannot go back, so the date moves instead.
		bucket.isDown.Store(true)
		require.Error(t, k.Finish(t.Context()))
		k.listed = k.listed.Add(day)
		bucket.isDown.Store(false)
		w.Record(push("2"))
		require.NoError(t, k.Finish(t.Context()))
		require.Len(t, searchIn(t, everything(), Bucket{bucket}).Entries, 2)
	})
}

// counted is a Source that counts its reads.
type counted struct {
	Source
	reads *atomic.Int32
}

func (c counted) Read(ctx context.Context, f File) ([]byte, error) {
	c.reads.Add(1)
	return c.Source.Read(ctx, f)
}

func TestContinuedSearchesReadEachFileAFewTimes(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const files, each = 30, 4
		dir := newDir(t)
		var writers []*Writer
		for range files {
			w := NewWriter(dir, "", never)
			writers = append(writers, w)
			for range each {
				w.Record(push("1"))
				time.Sleep(time.Second)
			}
		}
		for _, w := range writers {
			require.NoError(t, w.Close())
		}
		source := counted{dir, new(atomic.Int32)}
		q := everything()
		q.Limit = each
		q.Spans = make(Spans)
		found := 0
		for more := true; more; more = !q.Before.IsZero() {
			result := searchIn(t, q, source)
			found += len(result.Entries)
			q.Before = result.Next
		}
		require.Equal(t, files*each, found)
		require.LessOrEqual(t, int(source.reads.Load()), 3*files)
	})
}

func TestCommandCreatesNoDataDirectory(t *testing.T) {
	data := filepath.Join(t.TempDir(), "data")
	NewCommand(Dir{Path: filepath.Join(data, "audit")}, quiet).Record(push("1"))
	require.NoDirExists(t, data)
}

// Whatever happens to a copy, a search finds the right records, or reports a gap.
func TestDamageIsAGap(t *testing.T) {
	longtest.Skip(t)
	w := newWriter(t, "")
	for i := range 30 {
		w.Record(push(fmt.Sprint(i)))
	}
	require.NoError(t, w.Close())
	want := tagsOf(searchIn(t, everything(), w.dir))
	bucket := newMemory()
	require.NoError(t, newKeeper(w, bucket, backup{owns: true}, day).Finish(t.Context()))
	files, err := w.dir.filesSince(time.Time{})
	require.NoError(t, err)
	plain := filepath.Join(w.dir.Path, files[0].Name)
	lines, err := os.ReadFile(plain)
	require.NoError(t, err)

	for at := 0; at < len(lines); at += 7 {
		zeroed := slices.Clone(lines)
		clear(zeroed[at:min(at+20, len(lines))])
		for _, damaged := range [][]byte{lines[:at], zeroed} {
			require.NoError(t, os.WriteFile(plain, damaged, 0o600))
			q := everything()
			q.Hints = [][]string{{"nothing"}}
			require.NotEmpty(t, searchIn(t, q, w.dir).Gaps, at)
		}
	}
	require.NoError(t, os.WriteFile(plain, lines, 0o600))
	for _, object := range bucket.objects {
		for at := range object {
			object[at] ^= 0x10
			if result := searchIn(t, everything(), Bucket{bucket}); len(result.Gaps) == 0 {
				require.Equal(t, want, tagsOf(result), at)
			} else {
				_, err := Import(t.Context(), Bucket{bucket}, Bucket{newMemory()})
				require.ErrorIs(t, err, errDamaged)
			}
			healed := searchIn(t, everything(), Bucket{bucket}, w.dir)
			require.Equal(t, want, tagsOf(healed))
			require.Empty(t, healed.Gaps)
			object[at] ^= 0x10
		}
	}
}

// Machines write, crash, restart, and upload at random, while the bucket fails. Searches in pages
// then find each record exactly once and in order.
func TestModel(t *testing.T) {
	longtest.Skip(t)
	for seed := range uint64(longtest.Seeds(5)) {
		synctest.Test(t, func(t *testing.T) {
			random := rand.New(rand.NewPCG(seed, 0))
			bucket := newMemory()
			keepers := make([]*Keeper, 3)
			for i := range keepers {
				keepers[i] = newKeeper(newWriter(t, fmt.Sprint("reg", i)), bucket, backup{true, i == 0}, 365*day)
			}
			var want []string
			for step := range 200 {
				time.Sleep(time.Duration(1+random.IntN(3600)) * time.Second)
				i := random.IntN(len(keepers))
				k := keepers[i]
				r := push(fmt.Sprint(step))
				switch random.IntN(8) {
				case 0:
					bucket.isDown.Store(random.IntN(2) == 0)
					continue
				case 1:
					_ = k.Tidy(t.Context())
					_, _ = k.upload(t.Context())
					continue
				case 2:
					require.NoError(t, k.Writer.Close())
					require.NoError(t, k.Writer.dir.NoteStop())
					w := NewWriter(k.Writer.dir, fmt.Sprint("reg", i), never)
					require.NoError(t, w.EndPause(365*day, i == 0))
					t.Cleanup(func() { _ = w.Close() })
					keepers[i] = newKeeper(w, bucket, backup{true, i == 0}, 365*day)
					continue
				case 3:
					NewCommand(k.Writer.dir, quiet).Record(r)
				case 4:
					r.Action = access.Pull
					k.Writer.Record(r)
				default:
					k.Writer.Record(r)
				}
				want = slices.Insert(want, 0, r.Tags[0])
			}
			bucket.isDown.Store(false)
			requireAll := func(sources ...Source) {
				q := everything()
				q.Limit = 1 + random.IntN(40)
				if random.IntN(2) == 0 {
					q.Spans = make(Spans)
				}
				var got []string
				for {
					result := searchIn(t, q, sources...)
					require.Empty(t, result.Gaps)
					require.LessOrEqual(t, len(result.Entries), q.Limit)
					got = append(got, tagsOf(result)...)
					q.Before = result.Next
					if q.Before.IsZero() {
						break
					}
				}
				require.Equal(t, want, got)
			}
			remote := func(w *Writer) Member {
				return func(ctx context.Context, request []byte) ([]byte, error) { return Answer(ctx, w, request) }
			}
			requireAll(keepers[0].Writer, remote(keepers[1].Writer), remote(keepers[2].Writer), Bucket{bucket})

			for _, k := range keepers {
				require.NoError(t, k.Writer.Close())
				require.NoError(t, k.Finish(t.Context()))
			}
			requireAll(Bucket{bucket})
			for _, to := range []Destination{Bucket{newMemory()}, newDir(t)} {
				for _, wantsCopies := range []bool{true, false} {
					n, err := Import(t.Context(), Bucket{bucket}, to)
					require.NoError(t, err)
					require.Equal(t, wantsCopies, n > 0)
				}
				requireAll(to)
			}
		})
	}
}

func TestOnlyLongerCopyReplacesObject(t *testing.T) {
	w, bucket, outdated := newWriter(t, ""), newMemory(), newMemory()
	w.Record(push("1"))
	require.NoError(t, newKeeper(w, outdated, backup{owns: true}, day).Finish(t.Context()))
	w.Record(push("2"))
	require.NoError(t, newKeeper(w, bucket, backup{owns: true}, day).Finish(t.Context()))
	n, err := Import(t.Context(), Bucket{outdated}, Bucket{bucket})
	require.NoError(t, err)
	require.Zero(t, n)
	maps.Copy(bucket.objects, outdated.objects) // a delayed PUT
	require.Equal(t, []string{"2", "1"}, tagsOf(searchIn(t, everything(), Bucket{bucket})))
}

// A registry runs for more than a year, through a restart each month and an outage of its bucket.
// To save time, it is used only once a week and around the day that expires last, and its Keeper
// runs only then. Finally, a drill with a much shorter period runs beside it.
func TestYear(t *testing.T) {
	longtest.Skip(t)
	synctest.Test(t, func(t *testing.T) {
		const keep, days = 365, 390
		dir, bucket := newDir(t), newMemory()
		var k *Keeper
		runFor := func(d time.Duration) (failure string) {
			tasks := task.NewRunner(nil)
			stop := loop.Start(t.Context(), func(ctx context.Context) { k.Run(ctx, tasks.Task("trail")) })
			time.Sleep(d)
			stop()
			return tasks.Statuses()[0].Error
		}
		first := time.Now()
		var want []string
		for i := range days {
			time.Sleep(time.Until(first.Add(time.Duration(i)*day + 12*time.Hour)))
			if i%30 == 0 {
				if k != nil {
					require.NoError(t, k.Writer.Close())
				}
				k = newKeeper(NewWriter(dir, "", never), bucket, backup{owns: true, leads: true}, keep*day)
			}
			isNearExpiry := i >= days-keep-2 && i <= days-keep+2
			if i%7 != 0 && !isNearExpiry {
				continue
			}
			today := time.Now().UTC().Format(time.DateOnly)
			if i >= days-keep {
				want = slices.Insert(want, 0, today)
			}
			isDown := i > 100 && i < 125
			bucket.isDown.Store(isDown)
			k.Writer.Record(push(today))
			k.Writer.Record(pull("ann", ""))
			require.Equal(t, isDown, runFor(5*time.Minute) != "")
			if q := everything(); !isDown {
				q.Since = dayOf(time.Now())
				require.Len(t, searchIn(t, q, Bucket{bucket}).Entries, 2, "the bucket is at most five minutes late")
			}
		}
		require.Empty(t, runFor(14*time.Hour))
		require.NoError(t, k.Writer.Close())

		before, _ := bucket.snapshot()
		drill := newWriter(t, "")
		run(t, newKeeper(drill, bucket, backup{leads: true}, day))
		drill.Record(push("drill"))
		time.Sleep(2 * day)
		after, _ := bucket.snapshot()
		require.Equal(t, before, after, "a drill changes nothing")

		for _, source := range []Source{dir, Bucket{bucket}} {
			result := searchIn(t, everything(), source)
			require.Equal(t, want, tagsOf(result))
			require.Len(t, result.Entries, 2*len(want))
			require.Empty(t, result.Gaps)
			require.Equal(t, want[len(want)-1], result.Begins.Format(time.DateOnly))
		}
		require.Len(t, after, 2*len(want))
		var paths []string
		require.NoError(t, filepath.WalkDir(dir.Path, func(path string, e fs.DirEntry, err error) error {
			if !e.IsDir() && !strings.Contains(path, namesPrefix) {
				require.Equal(t, ".zst", filepath.Ext(path))
			}
			paths = append(paths, path)
			return err
		}))
		require.Len(t, paths, 1+6*len(want))
	})
}

func TestExpiryWaits(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w, bucket := newWriter(t, ""), newMemory()
		w.Record(push("old"))
		k := newKeeper(w, bucket, backup{owns: true, leads: true}, day)
		require.NoError(t, k.Finish(t.Context()))
		time.Sleep(3 * day)
		left := func() [2]int {
			require.NoError(t, k.Tidy(t.Context()))
			return [2]int{len(searchIn(t, everything(), w).Entries), len(searchIn(t, everything(), Bucket{bucket}).Entries)}
		}
		isPaused := true
		k.IsPaused = func(context.Context) bool { return isPaused }
		require.Equal(t, [2]int{1, 1}, left(), "the clock may be wrong")
		isPaused = false
		k.Backup = backup{owns: true}
		require.Equal(t, [2]int{0, 1}, left(), "another process leads, or another branch is open")
		k.Backup = backup{owns: true, leads: true}
		require.Equal(t, [2]int{0, 0}, left())
	})
}

// slow is a Source whose reads take a while.
type slow struct {
	Source
	delay time.Duration
}

func (s slow) Read(ctx context.Context, f File) ([]byte, error) {
	time.Sleep(s.delay)
	return s.Source.Read(ctx, f)
}

func TestSearchStopsAndContinues(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWriter(t, "")
		for i := range 5 {
			w.Record(push(fmt.Sprint(i)))
			time.Sleep(day)
		}
		q := everything()
		result := searchIn(t, q, slow{w, 2 * time.Second})
		require.Equal(t, []string{"4", "3", "2"}, tagsOf(result))
		require.Equal(t, "2000-01-03", result.Next.Format(time.DateOnly))
		q.Before = result.Next
		result = searchIn(t, q, slow{w, 2 * time.Second})
		require.Equal(t, []string{"1", "0"}, tagsOf(result))
		require.Zero(t, result.Next)

		hanging := Member(func(context.Context, []byte) ([]byte, error) { time.Sleep(time.Hour); return nil, errors.New("late") })
		result = searchIn(t, everything(), hanging, w)
		require.Len(t, result.Entries, 5)
		require.Equal(t, []string{"Records may be missing, because place 0 could not be searched: it did not answer within 4s."}, result.Gaps)
		time.Sleep(time.Hour)
	})
}

func TestMemberReadsOnlyTheTrail(t *testing.T) {
	w := newWriter(t, "")
	w.Record(push("1"))
	require.NoError(t, os.WriteFile(filepath.Join(w.dir.Path, "other"), nil, 0o600))
	for _, name := range []string{"other", "../audit/other", ""} {
		_, err := Answer(t.Context(), w, fmt.Appendf(nil, `{"file": {"name": %q}}`, name))
		require.ErrorIs(t, err, fs.ErrNotExist)
	}
}

func TestConcurrentRecordsFillSeveralFiles(t *testing.T) {
	w := newWriter(t, "")
	const writers, each = 8, 150
	var all sync.WaitGroup
	for i := range writers {
		all.Go(func() {
			for j := range each {
				w.Record(push(strings.Repeat("x", 8<<10)))
				w.Record(pull(fmt.Sprint(i), fmt.Sprint(j)))
			}
		})
	}
	require.Empty(t, searchIn(t, everything(), w).Gaps)
	all.Wait()
	result := searchIn(t, everything(), w)
	require.Equal(t, 2*writers*each, len(result.Entries))
	require.Empty(t, result.Gaps)
	listing, err := w.List(t.Context())
	require.NoError(t, err)
	require.GreaterOrEqual(t, len(listing.Files), 3)
}
