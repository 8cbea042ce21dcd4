package node

import (
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/elliptics/wire"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/racetest"
)

// readRange reads a range, and returns the records in arrival order and the count from the final
// packet.
func (c *client) readRange(ask wire.IOAttr) (attrs []wire.IOAttr, data []string, count *uint64) {
	c.t.Helper()
	c.send(wire.Header{ID: ask.ID, Group: 1, Command: wire.CmdReadRange, Flags: wire.FlagNeedAck}, ask.Append(nil))
	for {
		r := c.receive()
		require.Equal(c.t, wire.CmdReadRange, r.Command)
		require.Equal(c.t, wire.OK, r.Status)
		if r.Flags&wire.FlagMore == 0 {
			require.Empty(c.t, r.payload)
			return attrs, data, count
		}
		var io wire.IOAttr
		require.NoError(c.t, io.Decode(r.payload))
		require.EqualValues(c.t, len(r.payload)-wire.IOAttrSize, io.Size)
		if io.Size == 0 && io.TotalSize == 0 {
			require.Nil(c.t, count)
			count = &io.Num
			continue
		}
		require.Equal(c.t, io.ID, r.ID)
		attrs, data = append(attrs, io), append(data, string(r.payload[wire.IOAttrSize:]))
	}
}

func TestReadRange(t *testing.T) {
	t.Parallel()
	racetest.SkipSequential(t)
	both(t, func(t *testing.T, transport func(*Config)) {
		c := dial(t, startNode(t, transport, streamingEarly))
		contents := make(map[wire.ID]string)
		var keys []wire.ID
		for _, name := range []string{"a", "b", "c", "d", "e", "large"} {
			data := strings.Repeat(name, 3)
			if name == "large" {
				data = strings.Repeat("x", lowMaxBuffered+5)
			}
			require.Equal(t, wire.OK, c.write(name, wire.IOAttr{UserFlags: 4, Timestamp: wire.Time{Sec: 9}}, data).Status)
			keys = append(keys, key(name))
			contents[key(name)] = data
		}
		require.Equal(t, wire.OK, c.write("unfinished", wire.IOAttr{Flags: wire.IOPrepare | wire.IOPlainWrite, Num: 10}, "x").Status)
		slices.SortFunc(keys, wire.ID.Compare)
		last := [64]byte{}
		for i := range last {
			last[i] = 0xff
		}
		requireRange := func(want []wire.ID, total uint64, ask wire.IOAttr) {
			t.Helper()
			attrs, data, count := c.readRange(ask)
			require.Len(t, attrs, len(want))
			for i, k := range want {
				require.Equal(t, k, attrs[i].ID)
				require.Equal(t, contents[k][ask.Offset:], data[i])
				require.EqualValues(t, 4, attrs[i].UserFlags)
				require.Equal(t, wire.Time{Sec: 9}, attrs[i].Timestamp)
			}
			require.NotNil(t, count)
			require.Equal(t, total, *count)
		}
		requireRange(keys, 6, wire.IOAttr{Parent: last})
		requireRange(keys[1:4], 3, wire.IOAttr{ID: keys[1], Parent: [64]byte(keys[3])})
		requireRange(keys[2:4], 4, wire.IOAttr{Parent: last, Start: 2, Num: 2})
		requireRange(nil, 6, wire.IOAttr{Parent: last, Flags: rangeOnlyCounts})
		requireRange(nil, 0, wire.IOAttr{Parent: last, Start: 100})
		requireRange([]wire.ID{key("large")}, 1, wire.IOAttr{Parent: last, Offset: 10})
		_, _, count := c.readRange(wire.IOAttr{ID: keys[1], Parent: [64]byte(keys[0])})
		require.Nil(t, count, "the wrong way round: nothing")
		h := wire.Header{ID: keys[0], Group: 1, Command: wire.CmdReadRange, Flags: wire.FlagNeedAck}
		require.Equal(t, wire.ErrInvalid, c.call(h, make([]byte, 207)).Status)
	})
}

// The result is also correct if a batch ends exactly at the last record of the range.
func TestReadRangeOfOneBatch(t *testing.T) {
	t.Parallel()
	n := startNode(t, func(cfg *Config) { cfg.Sync = SyncNone })
	ask := wire.IOAttr{Flags: rangeOnlyCounts}
	for i := range iteratorBatch {
		id := wire.ID{1, byte(i >> 8), byte(i)}
		_, err := n.WriteRecord(t.Context(), 1, wire.IOAttr{ID: id}, [][]byte{{1}}, func() {})
		require.NoError(t, err)
		ask.Parent = id
	}
	_, _, count := dial(t, n).readRange(ask)
	require.EqualValues(t, iteratorBatch, *count)
}
