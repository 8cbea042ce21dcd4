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

func TestDowntimeExpiresNothingUntilADayAfterTheStart(t *testing.T) {
	a := imagestest.NewRegistry(t, imagestest.NewMemStore(1))
	a.SetRules(retentionRule(policy.Retention{Pulled: 7 * imagestest.Day, Untagged: 7 * imagestest.Day}))
	_, err := a.PutManifest(t.Context(), "r", images.PutManifest{
		Content: imagestest.PutImage(t, a.Store, "r", 1, "pushed").Content, Tags: []string{"imported"},
		By: images.ByDistribution, Pushed: a.Now.AddDate(-1, 0, 0),
	})
	require.NoError(t, err)
	neverPulled := imagestest.PutImage(t, a.Store, "r", 2)
	collector := gc.New(a.Store, gc.Options{})
	serve := func() {
		require.NoError(t, collector.Clock().Update(t.Context()))
		_, err := collector.Lease(t.Context(), "server")
		require.NoError(t, err)
	}
	expireNothing := func(when string) {
		require.NoError(t, collector.ApplyRetention(t.Context(), false, func(e gc.Expired) { t.Errorf("deleted %s %s", &e, when) }))
	}

	serve()
	a.Advance(14 * imagestest.Day)
	expireNothing("before the start")
	a.Advance(2 * imagestest.Day)
	serve()
	a.Advance(23 * time.Hour)
	expireNothing("on the first day")
	a.Advance(2 * time.Hour)
	serve()
	require.Equal(t, []string{"imported", "pushed", string(neverPulled.Digest)}, a.Retain())
}
