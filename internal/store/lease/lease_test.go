package lease_test

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/store/format"
	"github.com/elliptics-registry/elliptics-registry/internal/store/lease"
)

const duration = 20 * time.Second

func TestTakeoverAfterTheLastRenewal(t *testing.T) {
	for name, tc := range map[string]struct {
		holder     string
		ahead      time.Duration // of the holder's clock
		exclusive  bool
		takesAfter time.Duration
	}{
		"free":                {},
		"own":                 {holder: "me"},
		"exclusive":           {holder: "other", exclusive: true},
		"same clock":          {holder: "other", takesAfter: duration},
		"holder is behind":    {holder: "other", ahead: -5 * time.Second, takesAfter: duration - 5*time.Second},
		"holder is ahead":     {holder: "other", ahead: format.MaxAhead, takesAfter: duration},
		"holder is far ahead": {holder: "other", ahead: format.MaxAhead + time.Second},
	} {
		t.Run(name, func(t *testing.T) {
			start := time.Now()
			now := start
			l := lease.New(lease.Options{Duration: duration, Holder: "me", Exclusive: tc.exclusive, Now: func() time.Time { return now }})
			for !l.Available(lease.Term{Holder: tc.holder, Renewed: start.Add(tc.ahead)}) && now.Sub(start) < time.Hour {
				now = now.Add(time.Second)
			}
			require.Equal(t, tc.takesAfter, now.Sub(start))
		})
	}
}

// Each change of the holder makes a job start from scratch.
func TestSkewedClocksDoNotAlternate(t *testing.T) {
	for _, skew := range []time.Duration{0, 2 * duration, -2 * duration} {
		now := time.Now()
		clocks := []func() time.Time{func() time.Time { return now }, func() time.Time { return now.Add(skew) }}
		leases := []*lease.Lease{lease.New(lease.Options{Duration: duration, Now: clocks[0]}), lease.New(lease.Options{Duration: duration, Now: clocks[1]})}
		var stored lease.Term
		holders := 0
		for range 100 {
			for i, l := range leases {
				if !l.Available(stored) {
					continue
				}
				if stored.Holder != l.Holder() {
					holders++
				}
				stored = lease.Term{Holder: l.Holder(), Renewed: clocks[i]()}
			}
			now = now.Add(duration / 4)
		}
		require.Contains(t, []int{1, 2}, holders, "skew %v", skew)
	}
}
