package datadir

import (
	"slices"
	"testing"

	"github.com/stretchr/testify/require"
)

func TestNoChangedBitChangesTheValue(t *testing.T) {
	type rules struct {
		Immutable []string `json:"immutable"`
		Keep      int      `json:"keep"`
	}
	want := rules{Immutable: []string{"shop/**", "<&>"}, Keep: 30}
	text, err := Encode(want)
	require.NoError(t, err)
	require.NoError(t, Decode(text, new(rules)))
	for bit := range 8 * len(text) {
		damaged := slices.Clone(text)
		damaged[bit/8] ^= 1 << (bit % 8)
		var got rules
		if Decode(damaged, &got) == nil {
			require.Equal(t, want, got, "%s", damaged)
		}
	}
	require.NoError(t, Decode(text, new(struct{})), "a reader need not know the members")
	require.NoError(t, Decode([]byte(`{"keep": 1}`), new(rules)), "earlier versions wrote no checksum")
}
