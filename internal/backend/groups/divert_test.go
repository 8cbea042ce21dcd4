package groups_test

import (
	"fmt"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/elliptics"
	"github.com/elliptics-registry/elliptics-registry/internal/backend/groups"
	"github.com/elliptics-registry/elliptics-registry/internal/store/kv"
)

// open returns a store that is connected over the given links.
func (n *network) open(links []link) *groups.KV {
	client := n.connect(links)
	n.t.Cleanup(func() { require.NoError(n.t, client.Close()) })
	require.NoError(n.t, client.Settle(n.t.Context()))
	return openStore(client, 1)
}

// keyOfSecondNode returns a key that the second of two nodes owns.
func keyOfSecondNode(s *groups.KV) string {
	for i := 0; ; i++ {
		if key := fmt.Sprint("tag:", i); s.ID(key)[0] > 128 {
			return key
		}
	}
}

// A registry pauses after it has chosen the node for a write. Meanwhile, another node joins, and
// "merge" finishes.
func TestWriteThatOutlastsAMergeIsRefused(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ctx := t.Context()
		n := newNetwork(t, 1, 2)
		paused := n.open([]link{{}, {state: linkCut}})
		require.NoError(t, merge(ctx, paused, func() {}))
		time.Sleep(5 * time.Second)
		var operator *groups.KV
		paused.SetClock(func() time.Time {
			now := time.Now()
			if operator == nil {
				operator = n.open(make([]link, 2))
				require.ErrorIs(t, merge(ctx, operator, func() {}), kv.ErrRingPropagating)
				time.Sleep(2 * time.Minute)
				require.NoError(t, merge(ctx, operator, func() {}))
			}
			return now
		})
		key := keyOfSecondNode(paused)
		require.ErrorIs(t, paused.Write(ctx, 1, key, record(key, "text", 1)), elliptics.ErrNoRoute)
		require.ErrorIs(t, operator.CheckBalanced(ctx, 1), kv.ErrDegraded)
	})
}

// A node is connected at both ends of a scan, but not while the records are listed.
func TestScanThatMissedANodeFails(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ctx := t.Context()
		links := make([]link, 2)
		s := newNetwork(t, 1, 2).open(links)
		states := []linkState{linkCut, linkUp, linkUp}
		err := merge(ctx, s, func() {
			links[0].set(states[0])
			states = states[1:]
			time.Sleep(time.Minute)
		})
		require.ErrorIs(t, err, kv.ErrDegraded)
		time.Sleep(2 * time.Minute)
		require.ErrorIs(t, s.CheckBalanced(ctx, 1), kv.ErrDegraded)
	})
}
