package running_test

import (
	"fmt"
	"strconv"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/opencontainers/go-digest"
	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/images/db"
	"github.com/elliptics-registry/elliptics-registry/internal/images/imagestest"
	"github.com/elliptics-registry/elliptics-registry/internal/images/permit"
	"github.com/elliptics-registry/elliptics-registry/internal/images/running"
	"github.com/elliptics-registry/elliptics-registry/internal/store/format"
	"github.com/elliptics-registry/elliptics-registry/internal/store/kv/kvtest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/longtest"
)

type registry struct{ *imagestest.Registry }

func newRegistry(t *testing.T) registry {
	t.Parallel()
	return registry{imagestest.NewRegistry(t, imagestest.NewMemStore(1))}
}

// reportOf returns a report of images that are given as REPOSITORY:REFERENCE.
func reportOf(environment string, names ...string) running.Report {
	r := running.Report{Environment: environment, Reporter: "robot:k8s"}
	for _, name := range names {
		repository, reference, _ := strings.Cut(name, ":")
		r.Images = append(r.Images, running.Image{Repository: repository, Reference: reference})
	}
	return r
}

// reportOfSize returns a report of n different tags.
func reportOfSize(environment, reporter string, n int) running.Report {
	r := running.Report{Environment: environment, Reporter: reporter}
	for i := range n {
		r.Images = append(r.Images, running.Image{Repository: "a", Reference: strconv.Itoa(i)})
	}
	return r
}

func (r registry) report(environment string, names ...string) {
	r.T.Helper()
	require.NoError(r.T, running.Replace(r.T.Context(), r.Store, reportOf(environment, names...)))
}

func (r registry) list() *running.List {
	l, err := running.Read(r.T.Context(), r.Store)
	require.NoError(r.T, err)
	return l
}

// counts returns the listed, unconfirmed, and departed references of the only environment.
func (r registry) counts() [3]int {
	all := r.list().Environments()
	require.Len(r.T, all, 1)
	return [3]int{all[0].Images, all[0].Unconfirmed, all[0].Departed}
}

func TestWhereImagesRun(t *testing.T) {
	r := newRegistry(t)
	require.True(t, r.list().Empty())
	require.Empty(t, (*running.List)(nil).Environments())
	amd, arm := imagestest.PutImage(t, r.Store, "app", 1), imagestest.PutImage(t, r.Store, "app", 2)
	index := imagestest.PutIndex(t, r.Store, "app", "1", amd, arm)
	imagestest.PutImage(t, r.Store, "app", 3, "10")
	r.report("production", "app:1", "app/db:never-pushed")
	r.report("edge", "app:"+string(arm.Digest))

	l := r.list()
	require.Equal(t, []string{"production"}, l.Where("app", "1"))
	require.Empty(t, l.Where("app", "10"))
	require.Equal(t, []string{"app", "app/db"}, l.Repositories())
	found, err := l.Images(t.Context(), "app")
	require.NoError(t, err)
	require.Equal(t, map[digest.Digest][]string{
		index.Digest: {"edge", "production"}, amd.Digest: {"production"}, arm.Digest: {"edge", "production"},
	}, found)
}

func TestDepartedImageIsKeptForARollback(t *testing.T) {
	r := newRegistry(t)
	r.report("production", "app:1", "app:2")
	r.report("production", "app:2")
	require.Equal(t, [3]int{1, 0, 1}, r.counts(), "the end of a rollout needs no confirmation")
	require.Empty(t, r.list().Where("app", "1"))

	r.Advance(running.RollbackPeriod - time.Minute)
	require.True(t, r.list().Environments()[0].Stale)
	r.report("production", "app:2")
	require.False(t, r.list().Environments()[0].Stale)
	require.True(t, r.list().Protects("app", "1"))
	r.Advance(2 * time.Minute)
	r.report("production", "app:2")
	require.False(t, r.list().Protects("app", "1"))
}

func TestSuspiciousReportsNeedConfirmation(t *testing.T) {
	partial := reportOf("production", "a:1", "b:1")
	partial.Covers = func(repository string) bool { return repository != "c" }
	for name, c := range map[string]struct {
		before []string
		after  running.Report
		held   int
	}{
		"half of the repositories": {[]string{"a:1", "a:2", "b:1"}, reportOf("production", "a:1", "a:2"), 1},
		"most references":          {[]string{"a:1", "a:2", "a:3"}, reportOf("production", "a:1"), 2},
		"all digests":              {[]string{"a:1", "a:" + digest.FromString("a").String()}, reportOf("production", "a:1"), 1},
		"lost permission":          {[]string{"a:1", "b:1", "c:1"}, partial, 1},
	} {
		t.Run(name, func(t *testing.T) {
			r := newRegistry(t)
			r.report("production", c.before...)
			for range 3 {
				require.NoError(t, running.Replace(t.Context(), r.Store, c.after))
				require.Equal(t, [3]int{len(c.after.Images), c.held, 0}, r.counts())
				r.Advance(30 * imagestest.Day)
			}
			n, err := running.Confirm(t.Context(), r.Store, "production")
			require.NoError(t, err)
			require.Equal(t, c.held, n)
			require.NoError(t, running.Replace(t.Context(), r.Store, c.after))
			require.Equal(t, [3]int{len(c.after.Images), 0, c.held}, r.counts())
		})
	}
}

func TestRefusedReportsChangeNothing(t *testing.T) {
	r := newRegistry(t)
	r.report("production", "app:1")
	before := r.list().Environments()
	r.Advance(time.Hour)
	for _, bad := range []running.Report{
		reportOf("production"), reportOf("production", "App:1"), reportOf("production", "app:a b"), reportOf("production", "app:sha256:0"),
		reportOf("", "app:1"), reportOf("a b", "app:1"), reportOf("$(reboot)", "app:1"), reportOf("<b>", "app:1"), reportOf("a\n", "app:1"),
		reportOf("--help", "app:1"), reportOf(strings.Repeat("a", 101), "app:1"),
	} {
		require.ErrorIs(t, running.Replace(t.Context(), r.Store, bad), running.ErrInvalid, bad)
	}
	other := reportOf("production", "app:2")
	other.Reporter = "robot:other"
	require.ErrorIs(t, running.Replace(t.Context(), r.Store, other), running.ErrOtherReporter)
	require.ErrorIs(t, running.Replace(t.Context(), r.Store, reportOfSize("huge", "", 200_000)), running.ErrFull)
	require.Equal(t, before, r.list().Environments())

	_, err := running.Remove(t.Context(), r.Store, "production")
	require.NoError(t, err)
	require.True(t, r.list().Empty())
	_, err = running.Remove(t.Context(), r.Store, "production")
	require.ErrorIs(t, err, running.ErrUnknown)
	require.NoError(t, running.Replace(t.Context(), r.Store, other))
}

func TestNamesMayHaveCombiningMarks(t *testing.T) {
	require.NoError(t, running.CheckName("उत्पादन"))
	require.Error(t, running.CheckName("\u094da"))
	require.Error(t, running.CheckName("a\u202eb"))
}

// A recovery restores the list, but no trace of the deleted images.
func TestListRemembersThatAnImageHasExisted(t *testing.T) {
	r := newRegistry(t)
	r.report("production", "app:1", "app:typo")
	imagestest.PutImage(t, r.Store, "app", 1, "1")
	r.report("production", "app:1", "app:typo")

	recovered := registry{imagestest.NewRegistry(t, imagestest.NewMemStore(1))}
	saved, err := r.DB().Records().List(t.Context(), db.RunningList)
	require.NoError(t, err)
	for e := range saved.All() {
		require.NoError(t, recovered.DB().Records().Append(t.Context(), db.RunningList, e))
	}
	recovered.Advance(time.Hour)
	recovered.report("staging", "app:1")
	_, err = running.Remove(t.Context(), recovered.Store, "production")
	require.NoError(t, err)
	missing, err := recovered.list().FindMissing(t.Context(), reportOf("", "app:1", "app:typo").Images)
	require.NoError(t, err)
	require.Equal(t, []running.Missing{{Image: "app:1", Existed: true}, {Image: "app:typo"}}, missing)
}

func TestUnchangedReportTakesOneWrite(t *testing.T) {
	r := newRegistry(t)
	var names []string
	for i := range 5000 {
		names = append(names, fmt.Sprintf("app%d:%d", i%100, i))
	}
	r.report("production", names...)
	var writes atomic.Int64
	r.Groups.Count = func(op, _ string) {
		if op != "read" {
			writes.Add(1)
		}
	}
	for range 10 {
		r.Advance(time.Hour)
		r.report("production", names...)
	}
	require.EqualValues(t, 10, writes.Load())
}

func TestDamagedListProtectsEveryImage(t *testing.T) {
	groups := kvtest.NewMem(1)
	require.NoError(t, running.Replace(t.Context(), imagestest.NewStore(t, groups, db.Options{}), reportOf("production", "app:1")))
	groups.Damage(1, db.RunningList)
	restarted := imagestest.NewStore(t, groups, db.Options{})
	l, err := running.Read(t.Context(), restarted)
	require.NoError(t, err)
	require.True(t, l.Damaged())
	protected, err := restarted.Gate(permit.Actor{Way: permit.Retention}).Spares(t.Context(), "other", digest.FromString("any"))
	require.NoError(t, err)
	require.True(t, protected)
}

func TestReporterCannotFillTheList(t *testing.T) {
	longtest.Skip(t)
	r := newRegistry(t)
	replace := func(environment, reporter string, n int) error {
		return running.Replace(t.Context(), r.Store, reportOfSize(environment, reporter, n))
	}
	require.NoError(t, replace("large", "robot:greedy", 49_999))
	require.NoError(t, replace("small", "robot:greedy", 1))
	require.NoError(t, replace("large", "robot:greedy", 40_000), "a report without new images always fits")
	err := replace("small", "robot:greedy", 2)
	require.ErrorIs(t, err, running.ErrFull, "departed images count")
	require.ErrorContains(t, err, "one reporter")
	require.NoError(t, replace("production", "robot:k8s", 2))
}

func TestEnvironmentWithoutHeaderCanBeRemoved(t *testing.T) {
	r := newRegistry(t)
	records := r.DB().Records()
	require.NoError(t, records.Append(t.Context(), db.RunningList, format.Add("app 1 production", records.Now())))
	require.Equal(t, [3]int{1, 0, 0}, r.counts())
	require.True(t, r.list().Environments()[0].Stale)
	n, err := running.Remove(t.Context(), r.Store, "production")
	require.NoError(t, err)
	require.Equal(t, 1, n)
	require.True(t, r.list().Empty())
}
