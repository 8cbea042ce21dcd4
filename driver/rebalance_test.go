package driver_test

import (
	"fmt"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/elliptics/ellipticstest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/longtest"
)

// The driver moves back the chunks that a node has missed. Only then can it empty the trash again.
func TestDriverRebalancesAfterARestart(t *testing.T) {
	longtest.Skip(t)
	t.Parallel()
	c := ellipticstest.Start(t, 1, 1, 2, 3)
	d := open(t, c, map[string]any{"groups": "1,2,3", "checktimeout": "100ms", "chunksize": "64KiB"})
	awaitBalanced := func() {
		t.Helper()
		require.Eventually(t, func() bool {
			_, err := d.EmptyTrash(t.Context())
			return err == nil
		}, 3*time.Minute, 500*time.Millisecond)
	}
	put(t, d, "/first")
	awaitBalanced()
	c.Stop(1)
	for i := range 4 {
		require.NoError(t, d.PutContent(t.Context(), fmt.Sprint("/file", i), random(1, 512<<10)))
	}
	c.Restart(1)
	awaitBalanced()
}
