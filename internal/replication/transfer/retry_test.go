package transfer

import (
	"errors"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"
)

// The retries last long enough for a node to restart.
func TestRetryOutlastsARestart(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		began := time.Now()
		require.NoError(t, Retry(t.Context(), FirstPause, func(error) bool { return false }, func() error {
			if time.Since(began) < 10*time.Second {
				return errors.New("no node answers")
			}
			return nil
		}))
	})
}
