package certs

import (
	"crypto/tls"
	"crypto/x509"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

func TestBackoffLeavesAttemptsBeforeTheExpiry(t *testing.T) {
	expiry := time.Now()
	r := &renewer{current: &tls.Certificate{Leaf: &x509.Certificate{NotAfter: expiry}}}
	for left := 20 * time.Minute; left < 30*24*time.Hour; left *= 2 {
		pause := r.limitBackoff(maxBackoff, expiry.Add(-left))
		require.Less(t, pause, left)
		require.Greater(t, pause, time.Hour/5, "Let's Encrypt permits five failures per hour")
	}
	require.Equal(t, maxBackoff, r.limitBackoff(maxBackoff, expiry.AddDate(0, 0, 7)))
}
