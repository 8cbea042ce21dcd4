package catchup_test

import (
	"bytes"
	"context"
	"fmt"
	"hash/crc32"
	"math/rand/v2"
	"slices"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/elliptics/wire"
	"github.com/elliptics-registry/elliptics-registry/internal/store"
	"github.com/elliptics-registry/elliptics-registry/internal/store/check"
	"github.com/elliptics-registry/elliptics-registry/internal/store/format"
	"github.com/elliptics-registry/elliptics-registry/internal/store/kv"
	"github.com/elliptics-registry/elliptics-registry/internal/store/kv/kvtest"
	"github.com/elliptics-registry/elliptics-registry/internal/store/quorum"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/longtest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/seedtest"
)

const (
	trustsTornLogs  bug = "uses a torn log as a source"
	dropsOwnEntries bug = "drops the entries that only the torn log has"
	ignoresSums     bug = "replaces a torn log unconditionally"
)

// A replica of a list, a trash log, or a record is torn, zeroed, or rejected. It is healed while a
// registry writes to it, with delays and with misses. No majority may ever lack an acknowledged
// write without showing damage, and in the end each group has all of them.
func TestSimulationOfHealing(t *testing.T) {
	longtest.Skip(t)
	kvtest.UseOneThread(t)
	for seed := range seedtest.Range(t, 1, 300) {
		require.Empty(t, playHealing(t, seed, ""), "seed %d", seed)
	}
}

func TestSimulationOfHealingFindsPlantedBugs(t *testing.T) {
	kvtest.UseOneThread(t)
	for _, b := range []bug{trustsTornLogs, dropsOwnEntries, ignoresSums} {
		t.Run(string(b), func(t *testing.T) {
			for seed := range uint64(2000) {
				if violation := playHealing(t, seed, b); violation != "" {
					t.Logf("seed %d: %s", seed, violation)
					return
				}
			}
			t.Error("the simulation does not find the bug")
		})
	}
}

// stray names an entry that only the damaged replica has, and whose tombstone may be lost.
const stray = "stray"

// healing is one run of the simulation. The lock of its groups guards the fields after them.
type healing struct {
	seed   uint64
	bug    bug
	key    string
	flags  uint64
	victim uint32

	groups     *kvtest.Mem
	isRejected bool
	acked      map[string]format.Timestamp // the newest acknowledged version of each name
	violation  string
}

func playHealing(t *testing.T, seed uint64, b bug) string {
	h := &healing{seed: seed, bug: b, groups: kvtest.NewMem(1, 2, 3), acked: make(map[string]format.Timestamp)}
	synctest.Test(t, h.run)
	return h.violation
}

func (h *healing) run(t *testing.T) {
	ctx, r := t.Context(), rand.New(rand.NewPCG(h.seed, 0))
	writer, copier := openRecords(t, writerStore{h.groups, h}), openRecords(t, healerStore{h.groups, h})
	h.victim = 1 + r.Uint32N(3)
	h.flags = []uint64{format.FlagsList, format.FlagsTrash, format.FlagsUnlisted}[r.IntN(3)]
	h.key = "token:subject"
	if h.flags == format.FlagsTrash {
		h.key = format.TrashKey(format.TrashHour(writer.Now()))
	}
	write := func(count int) {
		var writers sync.WaitGroup
		for range count {
			time.Sleep(time.Duration(1 + r.Int64N(int64(time.Second))))
			name := fmt.Sprint(r.IntN(5))
			writers.Go(func() { h.write(ctx, writer, name) })
		}
		writers.Wait()
		time.Sleep(time.Minute) // The slowest group gets its writes too.
	}

	write(3)
	h.damage(r)
	copier.SuspectReplica(quorum.Replica{Group: h.victim, Flags: h.flags, Key: h.key})
	var passes sync.WaitGroup
	passes.Go(func() {
		time.Sleep(2 * time.Second)
		_ = check.CatchUp(ctx, copier, nil) // Concurrent writes can make it fail.
	})
	write(1 + r.IntN(8))
	passes.Wait()
	h.checkMajorities()

	require.NoError(t, writer.Groups().SaveGapMarks(ctx))
	err := check.CatchUp(ctx, copier, nil)
	h.groups.Lock()
	defer h.groups.Unlock()
	for _, g := range h.groups.Groups() {
		versions, isDamaged := h.versions(g)
		for name, version := range h.acked {
			h.expect(!isDamaged && versions[name] >= version, "in the end, group %d is damaged or lacks %q (%v)", g, name, err)
		}
	}
}

func openRecords(t *testing.T, groups kv.Store) *store.Records {
	records, err := store.New(groups, store.Options{})
	require.NoError(t, err)
	t.Cleanup(func() { _ = records.Close() })
	return records
}

func (h *healing) entry(name string, version format.Timestamp) []byte {
	if h.flags == format.FlagsTrash {
		return (&format.TrashEntry{Timestamp: version, Tombstone: name}).Encode()
	}
	header := (&format.ListEntry{Type: format.ListName, Timestamp: 1, Name: h.key}).Append(nil)
	return new(format.Add(name, version)).Append(header)
}

func (h *healing) write(ctx context.Context, writer *store.Records, name string) {
	version := writer.Now()
	var err error
	if format.IsLog(h.flags) {
		err = writer.Groups().AppendLog(ctx, h.key, h.flags, version, h.entry(name, version))
	} else {
		name = h.key
		err = writer.Write(ctx, &format.Record{State: format.StateLive, Timestamp: version, Mtime: version, Name: name})
	}
	if err == nil {
		h.groups.Lock()
		h.acked[name] = max(h.acked[name], version)
		h.groups.Unlock()
	}
}

// damage acts as a crash of dnet_ioserv inside a write.
func (h *healing) damage(r *rand.Rand) {
	h.groups.SetFaults(func(group uint32, op, key string) (_, _ error) {
		if group != h.victim || key != h.key || !h.isRejected {
			return nil, nil
		}
		if op != "remove" {
			return wire.ErrInvalid, nil
		}
		h.isRejected = false
		return nil, nil
	}, nil)
	h.groups.Lock()
	defer h.groups.Unlock()
	replica, exists := h.groups.Values[h.victim][h.key]
	if !exists {
		return
	}
	switch r.IntN(4) {
	case 0:
		h.isRejected = true
	case 1:
		replica.Data = make([]byte, len(replica.Data))
	default:
		replica.Data = slices.Concat(replica.Data[:r.IntN(len(replica.Data))], make([]byte, 40), h.entry(stray, replica.Timestamp))
	}
	h.groups.Values[h.victim][h.key] = replica
}

// versions decodes a group's replica. The caller holds the lock.
func (h *healing) versions(group uint32) (_ map[string]format.Timestamp, isDamaged bool) {
	if group == h.victim && h.isRejected {
		return nil, true
	}
	data := h.groups.Values[group][h.key].Data
	versions := make(map[string]format.Timestamp)
	switch {
	case h.flags == format.FlagsTrash:
		format.EachTrash(data, func(e format.TrashEntry) { versions[e.Tombstone] = max(versions[e.Tombstone], e.Timestamp) })
	case h.flags == format.FlagsList:
		format.EachListEntry(data, func(e format.ListEntry, _ []byte) { versions[e.Name] = max(versions[e.Name], e.Timestamp) })
	case len(data) > 0:
		rec, err := format.DecodeRecord(h.key, data)
		if err != nil {
			return nil, true
		}
		return map[string]format.Timestamp{h.key: rec.Timestamp}, false
	}
	_, isIntact := format.Frames(h.flags, data)
	return versions, !isIntact
}

func (h *healing) checkMajorities() {
	h.groups.Lock()
	defer h.groups.Unlock()
	_, isUnhealed := h.versions(h.victim)
	lacking := make(map[string]int)
	for _, g := range h.groups.Groups() {
		versions, isDamaged := h.versions(g)
		hasSpread := g != h.victim && isUnhealed && versions[stray] > 0
		h.expect(!hasSpread, "group %d has received an entry of the damaged replica", g)
		for name, version := range h.acked {
			if !isDamaged && versions[name] < version {
				lacking[name]++
				h.expect(lacking[name] < 2, "a majority lacks the acknowledged write of %q", name)
			}
		}
	}
}

func (h *healing) expect(holds bool, violation string, args ...any) {
	if !holds && h.violation == "" {
		h.violation = fmt.Sprintf(violation, args...)
	}
}

// delay pauses a request for the subject, independently of the order in which goroutines run.
func (h *healing) delay(group uint32, key string, limit time.Duration) {
	if key == h.key {
		request := crc32.ChecksumIEEE(fmt.Append(nil, group, time.Now().UnixNano()))
		time.Sleep(time.Duration(1 + rand.New(rand.NewPCG(h.seed, uint64(request))).Int64N(int64(limit))))
	}
}

// writerStore delays the registry's writes, and lets one group miss half of them.
type writerStore struct {
	*kvtest.Mem
	*healing
}

func (s writerStore) Write(ctx context.Context, group uint32, key string, w kv.Write) error {
	s.delay(group, key, 3*time.Second)
	isMissed := group == 1+uint32(s.seed%3) && crc32.ChecksumIEEE(w.Data[0])%2 == 0
	if key == s.key && isMissed {
		return kvtest.ErrDown
	}
	return s.Mem.Write(ctx, group, key, w)
}

// healerStore delays the requests of catching up, and checks the groups after each of its changes.
type healerStore struct {
	*kvtest.Mem
	*healing
}

func (s healerStore) Read(ctx context.Context, group uint32, key string, offset, size uint64) (kv.Value, error) {
	s.delay(group, key, 300*time.Millisecond)
	v, err := s.Mem.Read(ctx, group, key, offset, size)
	if s.bug == trustsTornLogs && key == s.key && group == 1+s.victim%3 && err == nil && format.IsLog(s.flags) {
		// The entries of the torn log pass for those of an intact replica.
		if frames, isIntact := format.Frames(s.flags, []byte(s.Snapshot(s.victim, key)[key])); !isIntact {
			v.Data = append(v.Data, slices.Concat(frames...)...)
			v.Size = uint64(len(v.Data))
		}
	}
	return v, err
}

func (s healerStore) Write(ctx context.Context, group uint32, key string, w kv.Write) error {
	defer s.checkMajorities()
	s.delay(group, key, 300*time.Millisecond)
	if s.bug == dropsOwnEntries && w.IfSum != nil {
		others := []byte(s.Snapshot(1+group%3, key)[key] + s.Snapshot(1+(group+1)%3, key)[key])
		w.Data = slices.DeleteFunc(slices.Clone(w.Data), func(frame []byte) bool { return !bytes.Contains(others, frame) })
	}
	if s.bug == ignoresSums {
		w.IfSum = nil
	}
	return s.Mem.Write(ctx, group, key, w)
}

func (s healerStore) Remove(ctx context.Context, group uint32, key string) error {
	defer s.checkMajorities()
	s.delay(group, key, 300*time.Millisecond)
	return s.Mem.Remove(ctx, group, key)
}
