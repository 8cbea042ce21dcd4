package reports

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"
)

// A page requested after a change shows that change, even if an older snapshot was being read at
// the time.
func TestSnapshotHasTheLastChange(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		value := 1
		s := newSnapshot(time.Now, time.Minute, func(context.Context) (int, error) {
			read := value
			time.Sleep(time.Second)
			return read, nil
		})
		defer s.close()
		require.Equal(t, 1, s.Get(t.Context(), time.Minute).Value)

		value = 2
		s.Changed()
		go s.Get(t.Context(), time.Minute)
		synctest.Wait() // wait until the other request is reading
		require.Equal(t, 2, s.Get(t.Context(), time.Minute).Value)

		s.Changed()
		go s.Get(t.Context(), time.Minute)
		synctest.Wait()
		value = 3
		s.Changed()
		require.Equal(t, 3, s.Get(t.Context(), time.Minute).Value)
	})
}
