package plan_test

import (
	"fmt"
	"maps"
	"math/rand/v2"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/images/imagestest"
	"github.com/elliptics-registry/elliptics-registry/internal/images/running"
	"github.com/elliptics-registry/elliptics-registry/internal/server/plan"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/longtest"
)

// addDeferrable adds tags that were just imported or restored, and an image that has just lost its
// tag. All of them were pushed long ago.
func (r *trial) addDeferrable(repository string) {
	ctx := r.T.Context()
	for _, tag := range imagestest.TagsOf(r.T, r.Store, repository) {
		if r.IntN(3) == 0 {
			require.NoError(r.T, imagestest.DeleteTag(ctx, r, repository, tag, "alice"))
			_, err := r.Undelete(ctx, images.Undelete{Repository: repository, Tag: tag, By: "alice"})
			require.NoError(r.T, err)
		}
	}
	for i := range r.IntN(3) {
		_, err := r.PutManifest(ctx, repository, images.PutManifest{
			Content: r.image(repository).Content, Tags: []string{fmt.Sprint(r.pick("v", "nightly-"), "old", i)},
			By: images.ByDistribution, Pushed: r.Now.AddDate(-1, 0, i),
		})
		require.NoError(r.T, err)
	}
	r.image(repository, "v0")
}

// While CI keeps moving a tag, a new rule deletes exactly what its plan has listed, until the
// images of the plan's day have aged.
func TestPlanPredictsTheFollowingDays(t *testing.T) {
	const app = "ci/app"
	deferred := 0
	for seed := range longtest.Seeds(40) {
		r := &trial{world: newWorld(t), Rand: rand.New(rand.NewPCG(uint64(seed), 0))}
		for i := range 8 {
			r.image(app, fmt.Sprint(r.pick("v", "nightly-"), i/2))
		}
		r.run(running.Image{Repository: app, Reference: "v1"})
		r.Advance(60 * imagestest.Day)
		r.addDeferrable(app)
		r.Advance(2 * time.Hour)
		keys := r.pick("newest: 2", "newestimages: 1", "newest: 2, pushed: 30d", "pulled: 30d")
		proposal := fmt.Sprintf("policy: {retention: [{name: r, repositories: ['**'], tags: ['*'], untagged: 3d, %s}]}", keys)
		p := r.plan(r.request(proposal))
		r.apply(proposal)

		retain := func() set {
			names := set{}
			for _, reference := range r.Retain() {
				separator := ":"
				if strings.Contains(reference, ":") {
					separator = "@"
				}
				names[app+separator+reference] = true
			}
			return names
		}
		require.Equal(t, predicted(p, plan.Deletes, ""), retain(), "seed %d", seed)
		later := set{}
		for range 3 {
			r.Advance(imagestest.Day + time.Second)
			r.image(app, "v0")
			maps.Copy(later, retain())
		}
		require.Equal(t, predicted(p, plan.WillDelete, ""), later, "seed %d", seed)
		deferred += len(later)
	}
	require.Positive(t, deferred)
}
