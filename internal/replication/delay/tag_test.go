package delay

import (
	"fmt"
	"testing"
	"time"

	"github.com/opencontainers/go-digest"
	"github.com/stretchr/testify/require"
)

// A tag moves several times, and each image lasts either less or more than MinLifetime. Skips must
// predict which images the tag serves when their delays end.
func TestSkipsPredictsNext(t *testing.T) {
	rules := Rules{Delay: 100 * time.Hour, MinLifetime: 2 * time.Hour}
	for moves := 1; moves <= restlessMoves+1; moves++ {
		for lasting := range 1 << moves {
			tag := Tag{}.Serve("old")
			o := Observation{
				IsBlocked: func(digest.Digest) bool { return false },
				Check:     func(digest.Digest) Availability { return Present },
			}
			for i := range moves {
				o.Digest = digest.Digest(fmt.Sprint(i))
				o.Time = o.Time.Add(time.Minute)
				tag = tag.Next(o, rules)
				if lasting>>i&1 == 1 {
					o.Time = o.Time.Add(rules.MinLifetime)
					tag = tag.Next(o, rules)
				}
			}
			for _, c := range tag.Prospects(rules) {
				// Let only the delay of this image end.
				due := Rules{Delay: o.Time.Sub(c.Since), MinLifetime: rules.MinLifetime}
				served := tag.Next(o, due).Current() == c.Digest
				require.Equal(t, !served, tag.Skips(c, rules), "image %s of %d, lasting %06b", c.Digest, moves, lasting)
				require.False(t, tag.Skips(c, Rules{Delay: rules.Delay}))
			}
		}
	}
}
