package replicated

import (
	"maps"
	"math/rand/v2"
	"slices"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/elliptics/wire"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/racetest"
)

// digestOfHistory returns the digest of a simulated member. The member has applied the history up
// to the given index when its scan begins, and applies more entries during the scan. It has erased
// some old tombstones.
func digestOfHistory(random *rand.Rand, history []DigestEntry, applied, erasedBelow int) *Digest {
	d := &Digest{Applied: uint64(applied), Last: lastID}
	at := applied
	for key := range byte(16) {
		at = min(at+random.IntN(2), len(history))
		for _, e := range slices.Backward(history[:at]) {
			if e.ID != (wire.ID{key}) {
				continue
			}
			if e.Live || int(e.Index) >= erasedBelow || random.IntN(2) == 0 {
				d.Entries = append(d.Entries, e)
			}
			break
		}
	}
	return d
}

// Members that have applied different prefixes of the same history are never reported as differing.
// If one member has a wrong record, only that member is reported as differing from the majority.
func TestJudge(t *testing.T) {
	racetest.SkipSequential(t)
	found := 0
	for seed := range uint64(2000) {
		random := rand.New(rand.NewPCG(seed, 0))
		history := make([]DigestEntry, 60)
		for i := range history {
			history[i] = DigestEntry{ID: wire.ID{byte(random.IntN(16))}, Index: uint64(i + 1)}
			if random.IntN(3) > 0 {
				history[i].Live, history[i].Timestamp = true, random.Uint64()
			}
		}
		voters, digests := []uint64{1, 2, 3}, map[uint64]*Digest{}
		for member := range uint64(4) { // Member 4 is a learner.
			digests[member+1] = digestOfHistory(random, history, 40+random.IntN(10), 40)
		}
		// This member's digest reaches its size limit earlier than the other digests.
		if d := digests[2]; random.IntN(4) == 0 {
			d.Entries = d.Entries[:len(d.Entries)/2]
			d.Last = d.Entries[len(d.Entries)-1].ID
		}
		v := judge(1, digests, voters)
		require.Empty(t, v.differing, "seed %d", seed)
		require.Empty(t, v.outvoted, "seed %d", seed)

		wrong := 1 + random.Uint64N(4)
		entries := digests[wrong].Entries
		i := slices.IndexFunc(entries, func(e DigestEntry) bool {
			return e.Live && !slices.ContainsFunc(history[40:], func(later DigestEntry) bool { return later.ID == e.ID })
		})
		if i < 0 || entries[i].ID[0] > v.last[0] {
			continue
		}
		found++
		if random.IntN(2) == 0 {
			entries[i].Timestamp++
		} else {
			digests[wrong].Entries = slices.Delete(entries, i, i+1)
		}
		require.Equal(t, []uint64{wrong}, slices.Collect(maps.Keys(judge(1, digests, voters).outvoted)), "seed %d", seed)

		// Two voters that disagree are not a majority.
		if wrong <= 2 {
			delete(digests, 3)
			v := judge(1, digests, voters)
			require.Contains(t, v.differing, uint64(2), "seed %d", seed)
			require.Empty(t, v.outvoted, "seed %d", seed)
		}
	}
	require.Greater(t, found, 1000)
}

func FuzzDigest(f *testing.F) {
	for _, d := range []Digest{{}, {Applied: 7, Last: lastID, Entries: []DigestEntry{{ID: wire.ID{1}, Index: 2, Live: true, Size: 3}}}} {
		b, err := d.MarshalBinary()
		require.NoError(f, err)
		require.NoError(f, new(Digest).UnmarshalBinary(b))
		f.Add(b)
	}
	f.Fuzz(func(t *testing.T, b []byte) {
		var d, again Digest
		if d.UnmarshalBinary(b) != nil {
			return
		}
		encoded, err := d.MarshalBinary()
		require.NoError(t, err)
		require.NoError(t, again.UnmarshalBinary(encoded))
		require.Equal(t, d, again)
		require.Error(t, again.UnmarshalBinary(b[:len(b)-1]))
	})
}
