package ready

import (
	"context"
	"errors"
	"sync/atomic"
	"testing"
	"testing/synctest"

	"github.com/stretchr/testify/require"
)

type fakeDirectory struct {
	lost   error
	isDead func() bool
}

func (d fakeDirectory) LostClaim() error   { return d.lost }
func (d fakeDirectory) HasDeadMount() bool { return d.isDead() }

func TestFailedDirectoryIsNotReady(t *testing.T) {
	for want, directory := range map[error]fakeDirectory{
		errTakenOver: {lost: errors.New(`process 7 on "private.example" has taken over`)},
		ErrDeadMount: {isDead: func() bool { return true }},
	} {
		r := Readiness{directory: &directoryCheck{storage: directory}, groupIDs: []uint32{1}}
		c := r.Condition(t.Context())
		require.False(t, c.ready())
		require.Equal(t, []string{want.Error()}, c.Reasons)
		require.False(t, r.Metrics().Ready)
	}
}

func TestHungMountBlocksOneCall(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		hang, answer := context.WithCancel(t.Context())
		var calls atomic.Int32
		check := directoryCheck{storage: fakeDirectory{isDead: func() bool {
			calls.Add(1)
			<-hang.Done()
			return false
		}}}
		for range 3 {
			require.ErrorIs(t, check.run(t.Context()), errHungMount)
		}
		require.EqualValues(t, 1, calls.Load())
		answer()
		require.NoError(t, check.run(t.Context()))
	})
}
