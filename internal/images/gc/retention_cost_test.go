package gc_test

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/config/policy"
	"github.com/elliptics-registry/elliptics-registry/internal/images/gc"
	"github.com/elliptics-registry/elliptics-registry/internal/images/imagestest"
)

func TestUntaggedRuleReadsNoTaggedImage(t *testing.T) {
	a := imagestest.NewRegistry(t, imagestest.NewMemStore(1))
	a.SetRules(&policy.Rules{Retention: []policy.Retention{{Name: "old", Repositories: policy.Patterns{"r"}, Untagged: imagestest.Day}}})
	const each = 5
	for i := range uint64(each) {
		imagestest.PutImage(t, a.Store, "r", i, fmt.Sprint("plain", i))
		imagestest.PutIndex(t, a.Store, "r", fmt.Sprint("index", i), imagestest.PutImage(t, a.Store, "r", each+i))
	}
	a.Advance(2 * imagestest.Day)
	reads := make(map[string]int)
	a.Groups.Count = func(_, key string) {
		kind, _, _ := strings.Cut(key, ":")
		reads[kind]++
	}
	require.NoError(t, gc.New(a.Store, gc.Options{}).ApplyRetention(t.Context(), false, func(e gc.Expired) { t.Error("deleted", &e) }))
	require.Zero(t, reads["manifest"])
	require.Equal(t, 2*each, reads["tag"])
	require.Equal(t, each, reads["users"], "only the back-references of the platforms")
}

// A preview tries only the deletions that can affect other manifests, and still predicts the run.
func TestPreviewTriesNoDeletionOfAPlainImage(t *testing.T) {
	a := imagestest.NewRegistry(t, imagestest.NewMemStore(1))
	rules := &policy.Rules{Retention: []policy.Retention{
		{Name: "old", Repositories: policy.Patterns{"*"}, Tags: policy.Patterns{"*"}, Pushed: imagestest.Day},
	}}
	for _, repository := range []string{"plain", "mixed"} {
		imagestest.PutImage(t, a.Store, repository, 1, "a", "b")
	}
	imagestest.PutIndex(t, a.Store, "mixed", "index", imagestest.PutImage(t, a.Store, "mixed", 2), imagestest.PutImage(t, a.Store, "mixed", 3, "child"))
	imagestest.Sign(t, a.Store, "mixed", imagestest.PutImage(t, a.Store, "mixed", 4, "signed"), ".sig", 5)
	imagestest.Attach(t, a.Store, "mixed", imagestest.PutImage(t, a.Store, "mixed", 6, "subject"), "sbom")
	a.Advance(3 * imagestest.Day)
	preview := func(repositories ...string) (due []gc.Expired) {
		expired, err := gc.New(a.Store, gc.Options{}).PreviewRetention(rules).Expired(t.Context(), repositories)
		require.NoError(t, err)
		return slices.DeleteFunc(expired, func(e gc.Expired) bool { return e.IsDeferred() })
	}
	predicted := preview("mixed", "plain")

	// A deletion appends to a list of reviews, which the dry run must first read.
	a.Groups.Count = func(_, key string) { assert.NotContains(t, key, "review:") }
	require.Len(t, preview("plain"), 2)
	a.Groups.Count = nil

	a.SetRules(rules)
	var deleted []gc.Expired
	require.NoError(t, gc.New(a.Store, gc.Options{}).ApplyRetention(t.Context(), false, func(e gc.Expired) { deleted = append(deleted, e) }))
	require.Equal(t, deleted, predicted)
}
