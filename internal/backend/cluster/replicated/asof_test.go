package replicated_test

import (
	"context"
	"fmt"
	"strconv"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	pb "go.etcd.io/raft/v3/raftpb"

	"github.com/elliptics-registry/elliptics-registry/internal/store"
	"github.com/elliptics-registry/elliptics-registry/internal/store/format"
	"github.com/elliptics-registry/elliptics-registry/internal/store/kv"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/longtest"
)

func writeNumber(ctx context.Context, s kv.Store, key string, n int) error {
	return s.Write(ctx, 1, key, kv.Write{Data: [][]byte{[]byte(strconv.Itoa(n))}, Flags: format.FlagsFile})
}

// readNumber returns 0 for a missing key.
func readNumber(ctx context.Context, s kv.Store, key string) (int, error) {
	v, err := s.Read(ctx, 1, key, 0, 0)
	if kv.IsNotFound(err) {
		return 0, nil
	} else if err != nil {
		return 0, err
	}
	defer v.Release()
	return strconv.Atoi(string(v.Data))
}

// Operations run concurrently on different members. Each operation writes its own record, and then
// reads the records of all members. Of any two concurrent operations, at least one must see the
// other's write. Each operation must also see all writes that ended before it began.
func TestAnnounceThenRead(t *testing.T) {
	longtest.SkipConcurrent(t)
	t.Parallel()
	ms := newMachines(t, 3)
	for round := 1; round <= 200; round++ {
		var seen [3][3]int
		var all sync.WaitGroup
		for i := range seen {
			all.Go(func() {
				s, ctx := ms.store(uint64(i+1)), kv.AsOf(t.Context(), time.Now())
				read := func() {
					for other := range seen {
						var err error
						seen[i][other], err = readNumber(ctx, s, fmt.Sprint("file:", other))
						assert.NoError(t, err)
						assert.GreaterOrEqual(t, seen[i][other], round-1)
					}
				}
				read()
				assert.NoError(t, writeNumber(ctx, s, fmt.Sprint("file:", i), round))
				read()
			})
		}
		all.Wait()
		for a := range seen {
			for b := range seen {
				require.Equal(t, round, max(seen[a][b], seen[b][a]), "machines %d and %d", a+1, b+1)
			}
		}
	}
}

// Without a quorum, a new operation cannot reuse the read barrier of an earlier one.
func TestNoReadsWithoutAMajority(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ms := newMachines(t, 3)
		s := ms.store(1)
		require.NoError(t, writeNumber(t.Context(), s, "file:x", 1))
		ms.stop(2)
		ms.stop(3)
		ctx, cancel := context.WithTimeout(t.Context(), 100*time.Millisecond)
		defer cancel()
		_, err := readNumber(kv.AsOf(ctx, time.Now()), s, "file:x")
		require.Error(t, err)
	})
}

// The records and the list entries of one WriteAll share a log entry.
func TestStepIsOneEntry(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ms := newMachines(t, 3)
		records, err := store.New(ms.store(1), store.Options{})
		require.NoError(t, err)
		defer records.Close()
		var mu sync.Mutex
		entries := map[string]bool{}
		ms.beforeSend.Store(new(func(msg *pb.Message) {
			mu.Lock()
			defer mu.Unlock()
			for _, e := range msg.GetEntries() {
				// Skip a leader's first entry, which contains only the 8-byte epoch ID.
				if msg.GetType() == pb.MsgApp && len(e.GetData()) > 8 {
					entries[string(e.GetData())] = true
				}
			}
		}))
		ts := records.Now()
		step := []*format.Record{{State: format.StateLive, Timestamp: ts, Name: "a"}, {State: format.StateLive, Timestamp: ts, Name: "b"}}
		require.NoError(t, records.WriteAll(t.Context(), step, store.Entries{List: "dir:names", Entries: []format.ListEntry{format.Add("a", ts)}}))
		found, err := records.ReadAll(t.Context(), "a", "b")
		require.NoError(t, err)
		require.NotContains(t, found, (*format.Record)(nil))
		list, err := records.List(t.Context(), "dir:names")
		require.NoError(t, err)
		require.True(t, list.Has("a"))
		mu.Lock()
		defer mu.Unlock()
		require.Len(t, entries, 1)
	})
}
