package bucket_test

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/bucket"
	"github.com/elliptics-registry/elliptics-registry/internal/bucket/restore"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/longtest"
)

func TestRestoreWithoutConfigurationKeepsAllSnapshots(t *testing.T) {
	longtest.Skip(t)
	for _, withoutConfig := range []bool{false, true} {
		c := newScenario(t)
		c.push(c.r, "app", c.images[0], "latest")
		c.requireSync()
		disk, report := c.restoreInto(restore.Options{Claim: true, WithoutConfig: withoutConfig})
		require.NotNil(t, report)
		r := c.start(disk)
		// expires reports whether any snapshot disappears while the registry runs for three days.
		expires := func(historyIsDefault bool) (hasExpired bool) {
			p := bucket.NewProcess(bucket.New(r.clients, c.layout(r), bucket.Options{History: simHistory, HistoryIsDefault: historyIsDefault, Now: c.clock}))
			for range 72 {
				before := c.history().Entries
				c.advance(time.Hour)
				require.Empty(t, settle(c.begin("round", r.processes[0]), t, p).Error)
				after := c.history()
				for _, e := range before {
					hasExpired = hasExpired || !after.Has(e.Name)
				}
			}
			return hasExpired
		}
		require.Equal(t, !withoutConfig, expires(true))
		require.True(t, expires(false), "bucket.history is set")
		require.True(t, expires(true), "the key is removed on purpose")
	}
}
