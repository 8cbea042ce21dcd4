package gc_test

import (
	"fmt"
	"strings"
	"testing"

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
