package export

import (
	"fmt"
	"path/filepath"
	"testing"
	"time"

	"github.com/opencontainers/go-digest"
	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/config/policy"
	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/images/db"
	"github.com/elliptics-registry/elliptics-registry/internal/images/imagestest"
	"github.com/elliptics-registry/elliptics-registry/internal/replication/importer"
)

// retained is a registry whose repository "app" has a retention rule.
type retained struct{ *imagestest.Registry }

func newRetained(t *testing.T, rule policy.Retention) retained {
	rule.Name = "releases"
	rule.Repositories = policy.Patterns{"app"}
	rule.Tags = policy.Patterns{"*"}
	r := retained{imagestest.NewRegistry(t, imagestest.NewMemStore(1))}
	r.SetRules(&policy.Rules{Retention: []policy.Retention{rule}})
	return r
}

// sourceOf returns a layout with the given tags, oldest first. Each tag has its own image of about
// 10 kB, which depends only on the tag's name.
func sourceOf(t *testing.T, tags ...string) importer.Source {
	dir := t.TempDir()
	l := newLayout(t, filepath.Join(dir, "app"))
	for _, tag := range tags {
		l.manifest(image(l.blob("{}"), l.blob(fmt.Sprintf("%10000s", tag))), digest.SHA256, tag)
	}
	return openSource(t, dir)
}

func (r retained) importTags(tags ...string) {
	r.Advance(time.Minute)
	report := runImport(r.T, sourceOf(r.T, tags...), r.Store, importer.Options{})
	require.Empty(r.T, report.Problems)
}

// release pushes the images of sourceOf, one every three days.
func (r retained) release(tags ...string) {
	p := pusher{r.T, r.Store, "app"}
	for _, tag := range tags {
		p.put(image(p.blob("{}"), p.blob(fmt.Sprintf("%10000s", tag))), tag)
		r.Advance(3 * imagestest.Day)
	}
}

func (r retained) endRestorePeriod() { r.Advance(r.DB().Options().Grace + time.Minute) }

func TestReturningTagsDisplaceNoNewerRelease(t *testing.T) {
	old := []string{"v1", "v2", "v3"}
	for name, rule := range map[string]policy.Retention{"newest": {Newest: 3}, "newestimages": {NewestImages: 3}, "bytes": {Bytes: 35_000}} {
		t.Run(name, func(t *testing.T) {
			r := newRetained(t, rule)
			r.release("v1", "v2", "v3", "v4", "v5", "v6")
			require.Equal(t, old, r.Retain())
			for round := range 3 {
				if round == 2 {
					r.Groups.LoseAll(db.BackrefList("app", lastImage(t, r, "v2")))
				}
				r.importTags(old...)
				require.Empty(t, r.Retain(), "the tags are exempt for a restore period")
				r.endRestorePeriod()
				require.Equal(t, old, r.Retain())

				_, err := r.Undelete(t.Context(), images.Undelete{Repository: "app", Tag: "v1"})
				require.NoError(t, err)
				require.Empty(t, r.Retain(), "an undelete keeps the earlier rank too")
				r.endRestorePeriod()
				require.Equal(t, []string{"v1"}, r.Retain())
			}
		})
	}
}

func lastImage(t *testing.T, r retained, tag string) digest.Digest {
	state, err := r.DB().ReadTag(t.Context(), "app", tag)
	require.NoError(t, err)
	return state.History[0].Digest
}

func TestReturningTagHasTheRankOfItsLastPush(t *testing.T) {
	r := newRetained(t, policy.Retention{Newest: 1})
	r.release("a", "b", "a", "c") // The history of "a" lacks its second push.
	require.Equal(t, []string{"a", "b"}, r.Retain())
	r.importTags("a", "b")
	r.endRestorePeriod()
	r.Rules().Retention[0].Newest = 2
	require.Equal(t, []string{"b"}, r.Retain())
}

func TestPeriodsOfReturningTagsCountFromTheImport(t *testing.T) {
	const period = 5 * imagestest.Day
	for name, rule := range map[string]policy.Retention{"pushed": {Pushed: period}, "pulled": {Pulled: period}} {
		t.Run(name, func(t *testing.T) {
			r := newRetained(t, rule)
			r.release("v1", "v2")
			require.Equal(t, []string{"v1"}, r.Retain())
			r.release("v2")
			r.importTags("v1")
			r.release("v2")
			require.NoError(t, imagestest.DeleteTag(t.Context(), r, "app", "v1", "anna"))
			_, err := r.Undelete(t.Context(), images.Undelete{Repository: "app", Tag: "v1"})
			require.NoError(t, err)
			r.Advance(2*imagestest.Day - time.Minute)
			require.Empty(t, r.Retain())
			r.Advance(2 * time.Minute)
			require.Equal(t, []string{"v1", "v2"}, r.Retain())
		})
	}
}

func TestOtherImportedTagsCountAsNew(t *testing.T) {
	for name, c := range map[string]struct {
		before          func(r retained)
		source, expired []string
	}{
		"a resumed import": {func(r retained) { r.importTags("v1", "v2") }, []string{"v1", "v2", "v3", "v4"}, []string{"v1", "v2"}},
		"a backport":       {func(r retained) { r.importTags("1.0", "2.0") }, []string{"1.0", "1.1", "2.0"}, []string{"1.0"}},
		"names of commits": {func(r retained) { r.importTags("sha-c", "sha-d") }, []string{"sha-a", "sha-c", "sha-d"}, []string{"sha-c"}},
		"a removed repository": {func(r retained) {
			r.release("v1", "v2", "v3")
			require.Equal(r.T, []string{"v1"}, r.Retain())
			_, err := imagestest.AsAdmin(r, "").RemoveRepository(r.T.Context(), images.RemoveRepository{Repository: "app"})
			require.NoError(r.T, err)
		}, []string{"v2", "v3", "v1"}, []string{"v1"}},
		"a tag that a person deleted": {func(r retained) {
			r.release("v1", "v2", "v3")
			require.NoError(r.T, imagestest.DeleteTag(r.T.Context(), r, "app", "v1", "anna"))
		}, []string{"v1"}, []string{"v2"}},
		"a tag that expired with another image": {func(r retained) {
			imagestest.PutImage(r.T, r.Store, "app", 1, "v1")
			r.release("v2", "v3")
			require.Equal(r.T, []string{"v1"}, r.Retain())
		}, []string{"v1"}, []string{"v2"}},
	} {
		t.Run(name, func(t *testing.T) {
			r := newRetained(t, policy.Retention{Newest: 2})
			c.before(r)
			r.importTags(c.source...)
			r.endRestorePeriod()
			require.Equal(t, c.expired, r.Retain())
		})
	}
}
