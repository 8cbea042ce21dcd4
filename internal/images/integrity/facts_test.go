//go:build full

package integrity

import (
	"testing"

	"github.com/stretchr/testify/require"
	"pgregory.net/rapid"
)

// Every fact is yielded exactly once and in order, however little memory is available. This is true
// both with several passes and with a temporary file that is read in parts.
func TestCluesInPasses(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		type pair struct{ listKey, entry string }
		name := rapid.StringMatching(`[ab]{1,3}`)
		given := rapid.SliceOfN(rapid.Custom(func(t *rapid.T) pair { return pair{name.Draw(t, "listKey"), name.Draw(t, "entry")} }), 0, 60).Draw(t, "clues")
		c := facts{size: rapid.IntRange(20, 400).Draw(t, "size")}
		c.inPasses = rapid.Bool().Draw(t, "without file")
		defer func() { c.file.remove() }()
		want, got := make(map[pair]int), make(map[pair]int)
		for _, p := range given {
			want[p] = 1
		}
		last := fact{}
		for more, gather := true, true; more; {
			if gather {
				for _, p := range given {
					c.add(p.listKey, p.entry)
				}
				require.False(t, c.writeFailed())
				require.NoError(t, c.gathered())
			}
			require.LessOrEqual(t, len(c.data), c.size+factHeader+6)
			for listKey, list := range c.byList() {
				for _, entry := range list {
					x := fact{[]byte(string(listKey)), []byte(string(entry))}
					require.Positive(t, x.compare(last))
					last = x
					got[pair{string(listKey), string(entry)}]++
				}
			}
			var err error
			more, gather, err = c.next()
			require.NoError(t, err)
			require.Equal(t, more && c.file == nil, gather)
		}
		require.Equal(t, want, got)
	})
}
