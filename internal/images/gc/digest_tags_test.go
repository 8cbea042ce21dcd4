package gc_test

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/config/policy"
	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/images/gc"
	"github.com/elliptics-registry/elliptics-registry/internal/images/imagestest"
)

func TestPreviewNamesTheDigestTagThatGoes(t *testing.T) {
	a := imagestest.NewRegistry(t, imagestest.NewMemStore(1))
	a.SetRules(retentionRule(policy.Retention{Pushed: time.Hour}))
	tagsThatGo := make(map[string]string)
	for i, tag := range []string{"due", "exempt", "shared"} {
		m := imagestest.PutImage(t, a.Store, "r", uint64(i), tag)
		a.Put("r", m.Content, images.DigestTag(m.Digest))
		tagsThatGo[tag] = images.DigestTag(m.Digest)
		a.Advance(2 * time.Hour)
		if tag == "shared" {
			a.Put("r", m.Content, "fresh")
		}
	}
	require.NoError(t, imagestest.DeleteTag(t.Context(), a, "r", "exempt", ""))
	_, err := a.Undelete(t.Context(), images.Undelete{Repository: "r", Tag: "exempt"})
	require.NoError(t, err)

	reasons := make(map[string]string)
	require.NoError(t, gc.New(a.Store, gc.Options{}).ApplyRetention(t.Context(), true, func(e gc.Expired) { reasons[e.Tag] = e.Why }))
	require.Len(t, reasons, 3)
	require.Contains(t, reasons["due"], tagsThatGo["due"])
	require.Contains(t, reasons["exempt"], tagsThatGo["exempt"])
	require.NotContains(t, reasons["shared"], tagsThatGo["shared"])
}

// An image that a rule cannot delete must not displace others from its budget.
func TestBudgetCountsLeftoversOnlyOnRequest(t *testing.T) {
	for _, digestTagged := range []bool{false, true} {
		a := imagestest.NewRegistry(t, imagestest.NewMemStore(1))
		a.SetRules(retentionRule(policy.Retention{Bytes: 25_000, Untagged: time.Hour, DigestTagged: digestTagged}))
		for i, tag := range []string{"old", "latest", "latest"} {
			layer := imagestest.PutBlob(t, a.Store, "r", imagestest.Random(10_000, uint64(i)))
			m := a.Put("r", imagestest.Image(t, imagestest.PutBlob(t, a.Store, "r", []byte("{}")), nil, layer), tag)
			a.Put("r", m.Content, images.DigestTag(m.Digest))
			a.Advance(3 * imagestest.Day)
		}
		if digestTagged {
			require.Equal(t, []string{"old"}, a.Retain())
		} else {
			require.Empty(t, a.Retain())
		}
	}
}
