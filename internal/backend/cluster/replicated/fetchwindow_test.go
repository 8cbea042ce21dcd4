package replicated

import (
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"
)

func TestFetchWindowFollowsTheLink(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w, _ := newFetchWindow(t.Context())
		var running atomic.Int32
		for _, link := range []struct {
			download time.Duration
			want     int
		}{{slowFetch / 10, maxFetches}, {2 * slowFetch, minFetches}, {slowFetch / 10, maxFetches}} {
			most := 0
			for i := range 200 {
				w.start(func() error {
					running.Add(1)
					defer running.Add(-1)
					time.Sleep(link.download)
					return nil
				})
				synctest.Wait()
				if i >= 100 { // The window has adapted by now.
					most = max(most, int(running.Load()))
				}
			}
			require.Equal(t, link.want, most, "downloads of %v", link.download)
		}
		require.NoError(t, w.wait())
	})
}
