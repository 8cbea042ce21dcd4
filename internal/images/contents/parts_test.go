package contents

import (
	"crypto/sha256"
	"encoding/binary"
	"fmt"
	"slices"
	"testing"

	"github.com/stretchr/testify/require"
)

func TestAChangeRewritesFewParts(t *testing.T) {
	r := &repository{name: "app"}
	c := New(nil, Options{})
	c.repositories = []*repository{r}
	add := func(n int) {
		for range n {
			sum := sha256.Sum256(fmt.Append(nil, len(r.tags)))
			r.tags = append(r.tags, &item{size: 100, sum: [16]byte(sum[:]), place: binary.BigEndian.Uint32(sum[16:]), changed: int64(len(r.tags) / 3)})
		}
	}
	var known []string
	rewritten := func() (n int) {
		var current []string
		entries := 0
		for _, p := range c.divideByAge() {
			require.LessOrEqual(t, len(p.entries), 4*c.opt.PartSize)
			entries += len(p.entries)
			current = append(current, p.Fingerprint)
			if !slices.Contains(known, p.Fingerprint) {
				n++
			}
		}
		require.Len(t, r.tags, entries)
		known = current
		return n
	}

	add(6000)
	require.InDelta(t, 6000/c.opt.PartSize, rewritten(), 6)
	for range 20 {
		add(40)
		require.LessOrEqual(t, rewritten(), 2)
	}
	const deletions = 100
	total := 0
	for i := range deletions {
		r.tags = slices.Delete(r.tags, 61*i, 61*i+1)
		total += rewritten()
	}
	require.Less(t, total, deletions*11/10)
}
