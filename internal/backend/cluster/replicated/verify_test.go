package replicated

import (
	"math"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/elliptics/wire"
	"github.com/elliptics-registry/elliptics-registry/internal/base/idspace"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/longtest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/racetest"
)

func TestSlicesCoverAllIDs(t *testing.T) {
	longtest.Skip(t)
	racetest.SkipSequential(t)
	var next wire.ID
	for slice := range math.MaxUint16 + 1 {
		first, last := boundsOf(uint16(slice))
		require.Equal(t, next, first)
		require.Positive(t, last.Compare(first))
		next = idspace.Next(last)
	}
	require.Zero(t, next)
}
