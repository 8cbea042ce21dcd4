package replicated

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/elliptics/wire"
)

// Many pulls that hit the same bad sector do not make the disk count as failing.
func TestReadErrorsCountEachRecordOnce(t *testing.T) {
	var e readErrors
	for range 2 * FailingDisk {
		e.add(wire.ID{1})
	}
	require.EqualValues(t, 1, e.count)
	e.replaced(wire.ID{1})
	e.add(wire.ID{1}) // the replacement is on a bad sector too
	require.EqualValues(t, 2, e.count)
	for i := range 2 * FailingDisk {
		e.add(wire.ID{2, byte(i)})
	}
	require.EqualValues(t, 2+2*FailingDisk, e.count)
	require.Len(t, e.records, FailingDisk)
}
