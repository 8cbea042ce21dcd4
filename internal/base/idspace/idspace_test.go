package idspace

import (
	"bytes"
	"testing"

	"github.com/stretchr/testify/require"
)

func TestNextAndPrevious(t *testing.T) {
	highest := [64]byte(bytes.Repeat([]byte{0xff}, 64))
	for id, next := range map[[64]byte][64]byte{
		{}:                {63: 1},
		{62: 7, 63: 0xff}: {62: 8},
		highest:           {},
	} {
		require.Equal(t, next, Next(id))
		require.Equal(t, id, Previous(next))
	}
}
