package export

import (
	"fmt"
	"path/filepath"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/config/policy"
	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/images/db"
	"github.com/elliptics-registry/elliptics-registry/internal/images/imagestest"
	"github.com/elliptics-registry/elliptics-registry/internal/replication/importer"
)

var rulesForThree = map[string]policy.Retention{
	"newest": {Newest: 3}, "newestimages": {NewestImages: 3}, "bytes": {Bytes: 35_000},
}

func (r retained) exported() importer.Source {
	dir := filepath.Join(r.T.TempDir(), "export")
	runExport(r.T, r.Store, dir, ExportOptions{})
	return openSource(r.T, dir)
}

// successor returns an empty registry with the same rule and time.
func (r retained) successor() retained {
	next := newRetained(r.T, r.Rules().Retention[0])
	next.Advance(r.Now.Sub(next.Now) + time.Minute)
	return next
}

func (r retained) importFrom(source importer.Source) *importer.Report {
	report := runImport(r.T, source, r.Store, importer.Options{Retention: r.Rules()})
	require.Empty(r.T, report.Problems)
	r.Advance(time.Minute)
	return report
}

// twoExports returns the exports of v1 to v3 and of v4 to v6, and an empty registry.
func twoExports(t *testing.T, rule policy.Retention) (older, newer importer.Source, target retained) {
	origin := newRetained(t, rule)
	origin.release("v1", "v2", "v3")
	older = origin.exported()
	origin.release("v4", "v5", "v6")
	require.Len(t, origin.Retain(), 3)
	return older, origin.exported(), origin.successor()
}

func TestImportOfAnOlderExportCostsNoRelease(t *testing.T) {
	for name, rule := range rulesForThree {
		t.Run(name, func(t *testing.T) {
			older, newer, r := twoExports(t, rule)
			r.importFrom(newer)
			r.Advance(5 * imagestest.Day)
			r.importFrom(older)
			require.Empty(t, r.Retain(), "the tags are exempt for a restore period")

			// The ranks survive the next export too.
			next := r.successor()
			next.importFrom(r.exported())
			for _, r := range []retained{r, next} {
				r.Advance(2 * imagestest.Day)
				require.Equal(t, []string{"v1", "v2", "v3"}, r.Retain())
			}
		})
	}
}

func TestRepeatedPushesCountForTheRank(t *testing.T) {
	origin := newRetained(t, policy.Retention{Newest: 1})
	origin.release("a", "b", "c", "a")
	r := origin.successor()
	r.importFrom(origin.exported())
	r.release("b")
	r.importFrom(origin.exported())
	r.Rules().Retention[0].Newest = 2
	require.Equal(t, []string{"c"}, r.Retain())
	r.Rules().Retention[0].Newest = 1
	require.Equal(t, []string{"a"}, r.Retain())
}

// Earlier versions count periods from these times.
func TestRankLeavesThePushTimesAtTheArrival(t *testing.T) {
	older, _, r := twoExports(t, policy.Retention{Newest: 3})
	arrived := r.Now
	r.importFrom(older)
	tag, err := r.Tag(t.Context(), "app", "v1")
	require.NoError(t, err)
	state, err := r.TagState(t.Context(), "app", "v1")
	require.NoError(t, err)
	pushed, err := r.DB().LastPush(t.Context(), "app", "v1", tag.TagChange)
	require.NoError(t, err)
	for _, at := range []time.Time{tag.Set, state.Changed, pushed} {
		require.WithinDuration(t, arrived, at, time.Second)
	}
	require.WithinDuration(t, arrived.Add(-18*imagestest.Day), state.Rank, time.Hour)
}

// forgetRanks leaves the tags as an earlier version has imported them.
func (r retained) forgetRanks(tags ...string) {
	for _, name := range tags {
		tag, err := r.Tag(r.T.Context(), "app", name)
		require.NoError(r.T, err)
		require.Equal(r.T, db.ByImport, tag.By)
		require.NoError(r.T, r.SetRank(r.T.Context(), "app", &tag, time.Time{}))
	}
}

func TestImportCorrectsTheRanksOfEarlierImports(t *testing.T) {
	for _, isOlder := range []bool{true, false} {
		older, newer, r := twoExports(t, policy.Retention{Newest: 3})
		r.importFrom(newer)
		r.importFrom(older)
		r.forgetRanks("v1", "v2", "v3", "v4", "v5", "v6")
		// The tags that the source lacks have their push times in their histories.
		r.importFrom(map[bool]importer.Source{true: older, false: newer}[isOlder])
		r.endRestorePeriod()
		require.Equal(t, []string{"v1", "v2", "v3"}, r.Retain())
	}
}

func TestCorrectionPutsNoTagBelowAnUndatedEarlierArrival(t *testing.T) {
	_, newer, r := twoExports(t, policy.Retention{Newest: 3})
	r.importTags("v1", "v2", "v3", "v4", "v5", "v6")
	require.Contains(t, r.importFrom(newer).Notes[0], "v4, v5, v6 keep the rank of their earlier import")
	r.endRestorePeriod()
	require.Equal(t, []string{"v1", "v2", "v3"}, r.Retain())
}

func TestImportedUntaggedImagesDisplaceNoRelease(t *testing.T) {
	origin := newRetained(t, policy.Retention{Bytes: 25_000, Untagged: time.Hour})
	untagged := pusher{t, origin.Store, "app"}.image(fmt.Sprintf("%10000d", 1), nil)
	r := origin.successor()
	r.release("v1", "v2")
	r.importFrom(origin.exported())
	r.Advance(imagestest.Day)
	require.Empty(t, r.Retain())
	r.Advance(2 * imagestest.Day)
	require.Len(t, r.Retain(), 1)
	_, err := r.Manifest(t.Context(), "app", untagged.Digest)
	require.ErrorIs(t, err, images.ErrManifestUnknown)
}
