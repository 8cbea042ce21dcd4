package node

import (
	"fmt"
	"math"
	"os"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/elliptics/wire"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/longtest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/racetest"
)

func iteratorHeader() wire.Header {
	return wire.Header{Group: 1, Backend: 1, Command: wire.CmdIterator,
		Flags: wire.FlagNeedAck | wire.FlagNoLock | wire.FlagDirect | wire.FlagDirectBackend}
}

// found is a record that an iterator has sent.
type found struct {
	wire.IteratorReply
	data string
}

// iterate starts an iterator, and returns all records that it sends and its final status.
func (c *client) iterate(ask wire.IteratorRequest) ([]found, wire.Status) {
	c.t.Helper()
	c.send(iteratorHeader(), ask.Append(nil))
	var all []found
	for {
		f, r := c.nextFound()
		if r.Flags&wire.FlagMore == 0 {
			require.Empty(c.t, r.payload)
			return all, r.Status
		}
		all = append(all, f)
	}
}

// nextFound returns the next record, skipping keep-alive packets.
func (c *client) nextFound() (f found, r reply) {
	c.t.Helper()
	for {
		if f, r = c.nextPacket(); !r.keepsAlive() {
			return f, r
		}
	}
}

// keepsAlive reports whether r is an iterator's packet without a record.
func (r *reply) keepsAlive() bool {
	var f wire.IteratorReply
	return r.Command == wire.CmdIterator && r.Flags&wire.FlagMore != 0 && f.Decode(r.payload) == nil && f.Status == wire.IteratorKeepAlive
}

func (c *client) nextPacket() (f found, r reply) {
	c.t.Helper()
	r = c.receive()
	require.Equal(c.t, wire.CmdIterator, r.Command)
	if r.Flags&wire.FlagMore != 0 {
		require.NoError(c.t, f.Decode(r.payload))
		f.data = string(r.payload[wire.IteratorReplySize:])
	}
	return f, r
}

// An iterator that has no record to send sends keep-alive packets. No keep-alive packet follows its
// final packet.
func TestIteratorKeepsAlive(t *testing.T) {
	t.Parallel()
	n := startNode(t, listening)
	c := dial(t, n)
	require.Equal(t, wire.OK, c.write("record", wire.IOAttr{}, "data").Status)
	for range cap(n.cpuSlots) { // occupy all CPU slots, so that the iterator must wait
		n.cpuSlots <- struct{}{}
	}
	ask := start(0)
	c.send(iteratorHeader(), ask.Append(nil))
	for range 2 {
		_, r := c.nextPacket()
		require.True(t, r.keepsAlive())
	}
	for range cap(n.cpuSlots) {
		<-n.cpuSlots
	}
	f, _ := c.nextFound()
	require.Equal(t, key("record"), f.Key)
	_, r := c.nextFound()
	require.Zero(t, r.Flags&wire.FlagMore)
	require.Equal(t, wire.OK, c.write("record", wire.IOAttr{}, "data").Status)
}

// act sends pause, continue or cancel on a connection of its own.
func act(t *testing.T, n *Node, number uint64, action wire.IteratorAction) wire.Status {
	t.Helper()
	ask := wire.IteratorRequest{Number: number, Action: action, Type: wire.IteratorNetwork}
	return dial(t, n).call(iteratorHeader(), ask.Append(nil)).Status
}

// start returns a request that iterates over all records.
func start(flags wire.IteratorFlags) wire.IteratorRequest {
	return wire.IteratorRequest{Action: wire.IteratorStart, Type: wire.IteratorNetwork, Flags: flags, Begin: wire.EndOfTime, End: wire.EndOfTime}
}

func TestIterate(t *testing.T) {
	t.Parallel()
	racetest.SkipSequential(t)
	both(t, func(t *testing.T, transport func(*Config)) {
		n := startNode(t, transport, streamingEarly)
		c := dial(t, n)
		data := make(map[wire.ID]string)
		for i := range 50 {
			name := fmt.Sprint("record ", i)
			data[key(name)] = strings.Repeat("x", i*400)
			flags := wire.IOFlags(0)
			if i == 0 {
				flags = oneShot // an empty record
			}
			r := c.write(name, wire.IOAttr{Flags: flags, Timestamp: wire.Time{Sec: uint64(i)}, UserFlags: uint64(i)}, data[key(name)])
			require.Equal(t, wire.OK, r.Status)
		}
		data[key("large")] = strings.Repeat("L", lowMaxBuffered+1)
		require.Equal(t, wire.OK, c.write("large", wire.IOAttr{Timestamp: wire.Time{Sec: 100}}, data[key("large")]).Status)
		require.Equal(t, wire.OK, c.write("prepared", wire.IOAttr{Flags: prepare, Num: 5, Timestamp: wire.Time{Sec: 101}}, "ab").Status)
		data[key("prepared")] = "ab"
		require.Equal(t, wire.OK, c.write("gone", wire.IOAttr{}, "gone").Status)
		require.Equal(t, wire.OK, c.del("gone"))

		all, status := c.iterate(start(wire.IteratorData))
		require.Equal(t, wire.OK, status)
		require.Len(t, all, len(data))
		for i, f := range all {
			require.Zero(t, f.Status)
			if want, ok := data[f.Key]; !ok || want != f.data {
				t.Fatalf("record %s came with %d bytes, %d expected", f.Key.Short(), len(f.data), len(want))
			}
			require.EqualValues(t, len(f.data), f.Size)
			require.EqualValues(t, i+1, f.Iterated)
			require.EqualValues(t, len(data), f.Total)
			require.Equal(t, f.Key == key("prepared"), f.RecordFlags&wire.RecordUncommitted != 0)
			if f.Timestamp.Sec < 100 {
				require.Equal(t, f.Timestamp.Sec, f.UserFlags)
			}
		}
		keys, status := c.iterate(start(wire.IteratorNoMeta))
		require.Equal(t, wire.OK, status)
		require.Len(t, keys, len(data))
		for i, f := range keys {
			require.Empty(t, f.data)
			require.Equal(t, all[i].Timestamp, f.Timestamp, "sent by real servers as well")
			require.EqualValues(t, len(data[f.Key]), f.Size)
		}

		ask := start(wire.IteratorTimeRange)
		ask.Begin, ask.End = wire.Time{Sec: 10}, wire.Time{Sec: 20}
		some, _ := c.iterate(ask)
		require.Len(t, some, 11, "both ends belong to the range")

		sorted := slices.SortedFunc(func(yield func(wire.ID) bool) {
			for k := range data {
				if !yield(k) {
					return
				}
			}
		}, wire.ID.Compare)
		ask = start(wire.IteratorKeyRange)
		ask.Ranges = []wire.IDRange{{First: sorted[40], Last: sorted[45]}, {First: sorted[3], Last: sorted[7]}, {First: sorted[5], Last: sorted[9]}}
		some, _ = c.iterate(ask)
		var got []wire.ID
		for _, f := range some {
			got = append(got, f.Key)
		}
		require.Equal(t, append(slices.Clone(sorted[3:10]), sorted[40:46]...), got, "ranges may overlap and come in any order")
		requireBuffersReleased(t, n)
	})
}

func TestIteratorErrors(t *testing.T) {
	n := startNode(t)
	c := dial(t, n)
	wrongTimes := start(wire.IteratorTimeRange)
	wrongTimes.Begin, wrongTimes.End = wire.Time{Sec: 2}, wire.Time{Sec: 1}
	wrongKeys := start(wire.IteratorKeyRange)
	wrongKeys.Ranges = []wire.IDRange{{First: wire.ID{2}, Last: wire.ID{1}}}
	serverSend := start(0)
	serverSend.Type = wire.IteratorServerSend
	serverSend.Groups = []uint32{2}
	disk := start(0)
	disk.Type = wire.IteratorDisk
	for want, asks := range map[wire.Status][]wire.IteratorRequest{
		wire.ErrRange:        {wrongTimes, wrongKeys, start(wire.IteratorKeyRange)},
		wire.ErrNotSupported: {serverSend, disk, start(1 << 6), start(wire.IteratorMove)},
		wire.ErrNotFound: {{Action: wire.IteratorPause}, {Action: wire.IteratorContinue, Number: 5},
			{Action: wire.IteratorCancel, Number: math.MaxUint64}, {Action: 77}},
	} {
		for _, ask := range asks {
			_, status := c.iterate(ask)
			require.Equal(t, want, status, "%+v", ask)
		}
	}
	b := (&wire.IteratorRequest{}).Append(nil)
	require.Equal(t, wire.ErrInvalid, c.call(iteratorHeader(), b[:103]).Status)
	require.Equal(t, wire.ErrInvalid, c.call(iteratorHeader(), append(b, 1)).Status)
	all, status := c.iterate(start(0))
	require.Equal(t, wire.OK, status)
	require.Empty(t, all, "an empty backend")
}

// manyRecords stores enough data that an iteration cannot finish until its client reads.
func manyRecords(t *testing.T, c *client) int {
	t.Helper()
	const records = 64
	for i := range records {
		require.Equal(t, wire.OK, c.write(fmt.Sprint("record ", i), wire.IOAttr{}, strings.Repeat("x", 200_000)).Status)
	}
	return records
}

func TestPauseAndContinue(t *testing.T) {
	longtest.SkipConcurrent(t)
	t.Parallel()
	both(t, func(t *testing.T, transport func(*Config)) {
		n := startNode(t, transport)
		c := dial(t, n)
		total := manyRecords(t, c)
		ask := start(wire.IteratorData)
		c.send(iteratorHeader(), ask.Append(nil))
		first, _ := c.nextFound()
		require.Zero(t, first.Number)
		require.Equal(t, wire.OK, act(t, n, 0, wire.IteratorPause))
		require.Equal(t, wire.OK, act(t, n, 0, wire.IteratorPause), "again")
		// After the pause, the records that were already in flight still arrive. Then nothing
		// arrives until the iterator is resumed.
		arrived := make(chan reply)
		ended := make(chan reply, 1)
		go func() {
			defer close(arrived)
			for {
				r, err := c.tryReceive()
				if err != nil || r.Flags&wire.FlagMore == 0 {
					ended <- r
					return
				}
				if !r.keepsAlive() {
					arrived <- r
				}
			}
		}()
		seen := 1
		for quiet := false; !quiet; {
			select {
			case <-arrived:
				seen++
			case <-time.After(200 * time.Millisecond):
				quiet = true
			}
		}
		require.Less(t, seen, total)
		// A second iterator gets the next number and is not blocked.
		second := dial(t, n)
		keys, status := second.iterate(start(0))
		require.Equal(t, wire.OK, status)
		require.Len(t, keys, total)
		require.EqualValues(t, 1, keys[0].Number)

		require.Equal(t, wire.OK, act(t, n, 0, wire.IteratorContinue))
		for range arrived {
			seen++
		}
		require.Equal(t, wire.OK, (<-ended).Status)
		require.Equal(t, total, seen)
		require.Equal(t, wire.ErrNotFound, act(t, n, 0, wire.IteratorContinue), "it is over")
	})
}

func TestCancelIterator(t *testing.T) {
	n := startNode(t)
	c := dial(t, n)
	total := manyRecords(t, c)
	for _, pause := range []bool{false, true} {
		ask := start(wire.IteratorData)
		c.send(iteratorHeader(), ask.Append(nil))
		c.nextFound()
		if pause {
			require.Equal(t, wire.OK, act(t, n, 0, wire.IteratorPause))
		}
		require.Equal(t, wire.OK, act(t, n, 0, wire.IteratorCancel))
		seen := 1
		for {
			_, r := c.nextFound()
			if r.Flags&wire.FlagMore == 0 {
				require.Equal(t, wire.ErrExec, r.Status)
				break
			}
			seen++
		}
		require.Less(t, seen, total)
	}
	requireBuffersReleased(t, n)
}

// An iterator that is paused or waiting for its client stops when its connection, its backend, or
// the node is closed.
func TestIteratorStopsOnClose(t *testing.T) {
	t.Parallel()
	begin := func(t *testing.T, n *Node, pause bool) *client {
		c := dial(t, n)
		ask := start(wire.IteratorData)
		c.send(iteratorHeader(), ask.Append(nil))
		c.nextFound()
		if pause {
			require.Equal(t, wire.OK, act(t, n, 0, wire.IteratorPause))
		}
		return c
	}
	// Resume reading only after the shutdown has begun, or the clients could finish first.
	begun := func(what func() bool) {
		require.Eventually(t, what, 10*time.Second, time.Millisecond)
	}
	last := func(c *client) wire.Status {
		for {
			if _, r := c.nextFound(); r.Flags&wire.FlagMore == 0 {
				return r.Status
			}
		}
	}
	for _, pause := range []bool{false, true} {
		n := startNode(t)
		manyRecords(t, dial(t, n))
		c := begin(t, n, pause)
		c.nc.Close()
		require.Eventually(t, func() bool { return act(t, n, 0, wire.IteratorContinue) == wire.ErrNotFound }, 10*time.Second, time.Millisecond)
		requireBuffersReleased(t, n)

		c = begin(t, n, pause)
		disabled := make(chan wire.Status)
		go func() {
			status, _ := dial(t, n).control(wire.BackendControl{Backend: 1, Command: wire.BackendDisable})
			disabled <- status
		}()
		begun(func() bool {
			s := &n.backend(1).iterators
			s.mu.Lock()
			defer s.mu.Unlock()
			return s.closed
		})
		require.Equal(t, wire.ErrAgain, last(c))
		require.Equal(t, wire.OK, <-disabled)
		status, _ := dial(t, n).control(wire.BackendControl{Backend: 1, Command: wire.BackendEnable})
		require.Equal(t, wire.OK, status)

		c = begin(t, n, pause)
		stopped := make(chan error)
		go func() { stopped <- n.Shutdown(t.Context()) }()
		begun(func() bool {
			select {
			case <-n.stopping:
				return true
			default:
				return false
			}
		})
		require.Equal(t, wire.ErrAgain, last(c))
		require.NoError(t, <-stopped)
	}
}

// A damaged record is sent with an error status and without data, and the iteration continues.
func TestIterateDamaged(t *testing.T) {
	racetest.SkipSequential(t)
	n := startNode(t, streamingEarly)
	c := dial(t, n)
	for _, name := range []string{"a", "b", "large"} {
		size := 100
		if name == "large" {
			size = lowMaxBuffered + 1
		}
		r := c.write(name, wire.IOAttr{}, strings.Repeat("x", size))
		require.Equal(t, wire.OK, r.Status)
		if name == "a" {
			continue
		}
		var info wire.FileInfo
		require.NoError(t, info.Decode(r.payload))
		f, err := os.OpenFile(info.Path, os.O_WRONLY, 0)
		require.NoError(t, err)
		_, err = f.WriteAt([]byte("DAMAGE"), int64(info.Offset)+int64(size)-10)
		require.NoError(t, err)
		require.NoError(t, f.Close())
	}
	all, status := c.iterate(start(wire.IteratorData))
	require.Equal(t, wire.OK, status)
	require.Len(t, all, 3)
	for _, f := range all {
		if f.Key == key("a") {
			require.Zero(t, f.Status)
			require.Len(t, f.data, 100)
			continue
		}
		require.EqualValues(t, wire.ErrChecksum, f.Status)
		require.Empty(t, f.data)
		require.NotZero(t, f.Size, "of the record")
	}
	requireBuffersReleased(t, n)
}

// TestManyBatches crosses the boundary at which an iterator reopens the engine's iterator.
func TestManyBatches(t *testing.T) {
	longtest.SkipConcurrent(t)
	t.Parallel()
	n := startNode(t, func(cfg *Config) { cfg.Sync = SyncNone })
	c := dial(t, n)
	const records = 2*iteratorBatch + 1
	go func() {
		for i := range records {
			h, payload := c.writeRequest(fmt.Sprint(i), &wire.IOAttr{Flags: wire.IOWriteNoFileInfo}, "x")
			h.Size = uint64(len(payload))
			c.nc.Write(append(h.Append(nil), payload...))
		}
	}()
	for range records {
		require.Equal(t, wire.OK, c.receive().Status)
	}
	all, status := c.iterate(start(0))
	require.Equal(t, wire.OK, status)
	require.Len(t, all, records)
	seen := make(map[wire.ID]bool)
	for _, f := range all {
		require.False(t, seen[f.Key])
		seen[f.Key] = true
	}
}

// A single external client cannot start so many iterators that none are left for other clients.
func TestTooManyIterators(t *testing.T) {
	n := startNode(t, listening)
	manyRecords(t, dial(t, n))
	c := dial(t, n)
	ask := start(wire.IteratorData)
	for range maxExternalIterators {
		c.send(iteratorHeader(), ask.Append(nil))
	}
	require.Eventually(t, func() bool {
		s := &n.backend(1).iterators
		s.mu.Lock()
		defer s.mu.Unlock()
		return len(s.byID) == maxExternalIterators
	}, 10*time.Second, time.Millisecond)
	for number := range uint64(maxExternalIterators) { // otherwise one could finish as soon as the client reads
		require.Equal(t, wire.OK, act(t, n, number, wire.IteratorPause))
	}
	last := c.send(iteratorHeader(), ask.Append(nil))
	for {
		if r := c.receive(); r.Trans == last {
			require.Equal(t, wire.ErrAgain, r.Status)
			break
		}
	}
	_, status := dial(t, n).iterate(start(0))
	require.Equal(t, wire.OK, status)
}
