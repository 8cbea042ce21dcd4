package gc_test

import (
	"context"
	"fmt"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/config/policy"
	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/images/gc"
	"github.com/elliptics-registry/elliptics-registry/internal/images/imagestest"
)

// Each change happens while retention deletes the oldest of three unused tags.
func TestRetentionObeysChangesDuringItsRun(t *testing.T) {
	all := policy.Patterns{"**"}
	unused := []policy.Retention{{Name: "unused", Repositories: all, Tags: policy.Patterns{"b*"}, Pulled: 48 * time.Hour}}
	pull := func(tag string, isStored bool) func(*imagestest.Registry, map[string]*images.Manifest) {
		return func(a *imagestest.Registry, builds map[string]*images.Manifest) {
			a.Pulled("r", builds[tag].Digest)
			if isStored {
				require.NoError(a.T, a.StorePulls(a.T.Context()))
			}
		}
	}
	for name, c := range map[string]struct {
		change func(*imagestest.Registry, map[string]*images.Manifest)
		kept   []string
	}{
		"nothing": {func(*imagestest.Registry, map[string]*images.Manifest) {}, nil},
		"the rule is removed": {func(a *imagestest.Registry, _ map[string]*images.Manifest) {
			a.SetRules(nil)
		}, []string{"b1", "b2"}},
		"a tag becomes immutable": {func(a *imagestest.Registry, _ map[string]*images.Manifest) {
			a.SetRules(&policy.Rules{Retention: unused, Immutable: []policy.Immutable{{Name: "keep", Repositories: all, Tags: policy.Patterns{"b1"}}}})
		}, []string{"b1"}},
		"a later image is pulled":  {pull("b2", true), []string{"b2"}},
		"the same image is pulled": {pull("b0", false), []string{"b0"}},
	} {
		for _, withImage := range []bool{true, false} {
			t.Run(fmt.Sprint(name, "/the image goes too: ", withImage), func(t *testing.T) {
				a := imagestest.NewRegistry(t, imagestest.NewMemStore(1))
				builds := make(map[string]*images.Manifest)
				for i, tag := range []string{"b0", "b1", "b2"} {
					builds[tag] = imagestest.PutImage(t, a.Store, "r", uint64(i), tag)
					if !withImage {
						imagestest.Put(t, a.Store, "r", builds[tag].Content, "keeps-"+tag)
					}
					a.Advance(time.Hour)
				}
				a.Advance(72 * time.Hour)
				a.SetRules(&policy.Rules{Retention: unused})
				hasChanged := false
				a.Watch(func(context.Context, images.Change) {
					if !hasChanged {
						hasChanged = true
						c.change(a, builds)
					}
				})
				reported := 0
				require.NoError(t, gc.New(a.Store, gc.Options{}).ApplyRetention(t.Context(), false, func(gc.Expired) { reported++ }))
				require.Equal(t, len(builds)-len(c.kept), reported)
				for _, tag := range c.kept {
					imagestest.RequireComplete(t, a.Store, "r", builds[tag])
					require.Equal(t, builds[tag].Digest, imagestest.Resolve(t, a.Store, "r", tag))
				}
			})
		}
	}
}
