package httperr_test

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/base/httperr"
)

func TestRetryAfter(t *testing.T) {
	for header, want := range map[string]time.Duration{
		"0": 0, "7": 7 * time.Second, "9999999999999999999": time.Hour,
		"Sun, 06 Nov 1994 08:49:37 GMT": 0, "Fri, 31 Dec 9999 23:59:59 GMT": time.Hour,
	} {
		pause, ok := httperr.RetryAfter(header, time.Hour)
		require.True(t, ok, header)
		require.Equal(t, want, pause, header)
	}
	for _, header := range []string{"", "-1", "soon", "99999999999999999999"} {
		pause, ok := httperr.RetryAfter(header, time.Hour)
		require.False(t, ok, header)
		require.Zero(t, pause, header)
	}
}
