package images_test

import (
	"fmt"
	"slices"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/images/imagestest"
	"github.com/elliptics-registry/elliptics-registry/internal/store"
	"github.com/elliptics-registry/elliptics-registry/internal/store/format"
)

// The fingerprint of a repository changes if and only if the repository changes. This is true both
// for short lists, which are read in a batch, and for long lists, which are read separately.
func TestSummaryFingerprints(t *testing.T) {
	imagestest.EachCluster(t, func(t *testing.T, groups *imagestest.MemStore) {
		s := imagestest.NewStore(t, groups, images.Options{})
		var many []string
		for i := range 200 {
			many = append(many, fmt.Sprintf("%0100d", i))
		}
		imagestest.PutImage(t, s, "long", 1, many...)
		imagestest.PutImage(t, s, "short", 2, "v1")
		imagestest.PutImage(t, s, "untagged", 3)
		names := []string{"long", "short", "untagged"}
		fingerprints := func() (list []string) {
			summary, err := s.Summarize(t.Context(), names, "")
			require.NoError(t, err)
			for _, r := range summary.Repositories {
				list = append(list, r.Fingerprint)
			}
			return list
		}
		for i, name := range slices.Concat(names, names) {
			before := fingerprints()
			if i < len(names) {
				imagestest.PutImage(t, s, name, 4, "new")
			} else {
				require.NoError(t, s.DeleteTag(t.Context(), name, "new", ""))
			}
			for j, after := range fingerprints() {
				require.Equal(t, names[j] == name, after != before[j], "%s after a change of %s", names[j], name)
			}
		}
	})
}

// Followers compare the fingerprints of servers that may run different versions.
func TestFingerprintIsStable(t *testing.T) {
	list := func(entries ...format.ListEntry) *store.List {
		l := store.NewList("list")
		for _, e := range entries {
			l.Add(e.Append(nil))
		}
		return l
	}
	manifests := list(format.Add("a", 1<<60), format.Add("b", 1<<60+1))
	tags := list(format.Add("v1", 1<<60+2), format.Drop("v2", 1<<60+3))
	require.Equal(t, "feced361c960b8e86f5e0f7bd6b9423d", images.Fingerprint(manifests, tags))
}
