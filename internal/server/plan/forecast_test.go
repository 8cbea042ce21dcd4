package plan_test

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/images/db"
	"github.com/elliptics-registry/elliptics-registry/internal/images/imagestest"
	"github.com/elliptics-registry/elliptics-registry/internal/images/running"
	"github.com/elliptics-registry/elliptics-registry/internal/server/plan"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/filetest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/longtest"
)

func pulledRule(period string) string {
	return fmt.Sprintf("policy: {retention: [{name: builds, repositories: ['**'], tags: ['*'], newest: 1, pulled: %s}]}", period)
}

func TestForecastIsALossOnlyForUnusedImports(t *testing.T) {
	t.Parallel()
	w := newWorld(t)
	imported := make(map[string]*images.Manifest)
	for i, tag := range []string{"forgotten", "pulled", "pushed"} {
		imported[tag] = w.image("old")
		_, err := w.PutManifest(t.Context(), "old", images.PutManifest{
			Content: imported[tag].Content, Tags: []string{tag}, By: db.ByImport, Imported: true, Rank: w.Now.AddDate(-1, 0, i),
		})
		require.NoError(t, err)
		w.Pulled("old", imported[tag].Digest) // as the import does
	}
	require.NoError(t, w.StorePulls(t.Context()))
	w.image("new", "1")
	w.Advance(2 * imagestest.Day)
	w.Pulled("old", imported["pulled"].Digest)
	w.Put("old", imported["pushed"].Content, "pushed")
	w.Advance(time.Hour)
	w.image("old", "newest")
	w.image("new", "2")

	p := w.plan(w.request(pulledRule("30d")))
	require.Equal(t, 1, p.Losses)
	require.Equal(t, set{"old:forgotten": true}, predicted(p, plan.ExpiresUnused, ""))
	require.Equal(t, set{"old:pulled": true, "old:pushed": true, "new:1": true}, predicted(p, plan.Expires, ""))
	require.Regexp(t, `^rule "builds" deletes 1 tag \(1\.\d KiB\) from \d+ \w+ 20\d\d, unless it is pulled; imported and not used since, such as old:forgotten$`, p.Changes[0].Summary)

	// Only what the proposal brings forward counts.
	w.apply(pulledRule("30d"))
	longer := w.plan(w.request(pulledRule("40d")))
	require.Zero(t, longer.Losses)
	require.Empty(t, predicted(longer, plan.Expires, ""))
	require.Equal(t, 1, w.plan(w.request(pulledRule("20d"))).Losses)

	w.apply("")
	w.Pulled("old", imported["forgotten"].Digest)
	require.Zero(t, w.plan(w.request(pulledRule("30d"))).Losses)
}

// The rules of the guide keep every version and everything in use, and bound the rest.
func TestRulesOfTheGuideOverAYear(t *testing.T) {
	longtest.Skip(t)
	t.Parallel()
	const app = "team/app"
	_, rest, _ := strings.Cut(filetest.Read(t, "../../../docs/guide/05-space-and-retention.md"), "<!-- rules -->\n```yaml\n")
	rules, _, _ := strings.Cut(rest, "```")
	w := newWorld(t)
	for _, rule := range w.apply("policy:\n" + rules).Policy.Retention {
		require.NotContains(t, rule.Tags, "*")
	}
	kept := []string{"latest", "main", "1.2", "v1", "1.2-alpine3.21", "buildcache", "feature-long", "pr-1", "sha-running"}
	w.image(app, "pr-1")
	w.image(app, "sha-running")
	deployed := w.image(app, "main")
	var overwritten []*images.Manifest
	for week := range 52 {
		w.run(running.Image{Repository: app, Reference: "sha-running"}, running.Image{Repository: app, Reference: string(deployed.Digest)})
		review, err := w.Tagged(t.Context(), app, "pr-1")
		require.NoError(t, err)
		w.Pulled(app, review.Digest)
		commit := fmt.Sprintf("%07x", 0xa000000+week*7919)
		w.image(app, "main", "sha-"+commit, fmt.Sprint("nightly-", week))
		w.image(app, commit)
		w.image(app, fmt.Sprint("pr-", week+2))
		w.image(app, fmt.Sprint("feature-", week))
		w.image(app, fmt.Sprint("buildcache-", week))
		overwritten = append(overwritten, w.image(app, "buildcache"), w.image(app, "feature-long"))
		kept = append(kept, commit)
		if week%4 == 0 {
			release := []string{fmt.Sprint("1.2.", week), fmt.Sprint("v1.2.", week), fmt.Sprintf("1.2.%d-rc1", week), fmt.Sprintf("2027.%02d", week/4+1)}
			w.image(app, append(release, "1.2", "v1", "1.2-alpine3.21", "latest")...)
			kept = append(kept, release...)
			for i, tag := range release {
				require.Equal(t, i < 2, w.Rules().ImmutableTag(app, tag) != nil, tag)
			}
		}
		w.Advance(7 * imagestest.Day)
		w.Retain()
	}
	tags, _, err := w.Tags(t.Context(), app, "", 1000)
	require.NoError(t, err)
	require.Subset(t, tags, kept)
	builds := slices.DeleteFunc(tags, func(tag string) bool { return slices.Contains(kept, tag) })
	require.Len(t, builds, 10+2+4+2, "the newest builds, and recent pull requests, branches, and caches: %v", builds)
	_, err = w.Manifest(t.Context(), app, deployed.Digest)
	require.NoError(t, err)
	for _, m := range overwritten[:2*46] {
		_, err := w.Manifest(t.Context(), app, m.Digest)
		require.ErrorIs(t, err, images.ErrManifestUnknown)
	}
}
