package peers

import (
	"bytes"
	"encoding/binary"
	"hash/crc32"
	"io"
	"net/http"
	"slices"
	"testing"

	"github.com/stretchr/testify/require"
	pb "go.etcd.io/raft/v3/raftpb"
	"google.golang.org/protobuf/proto"
	"pgregory.net/rapid"

	"github.com/elliptics-registry/elliptics-registry/internal/backend/cluster/consensus"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/longtest"
)

func snapshotParts(t *rapid.T) consensus.SnapshotPart {
	keys := rapid.Map(rapid.SliceOfN(rapid.Byte(), 64, 64), func(b []byte) consensus.Key { return consensus.Key(b) })
	sorted := rapid.SliceOfNDistinct(keys, 2, 20, rapid.ID[consensus.Key]).Draw(t, "keys")
	slices.SortFunc(sorted, func(a, b consensus.Key) int { return bytes.Compare(a[:], b[:]) })
	p := consensus.SnapshotPart{From: sorted[0], Last: rapid.Bool().Draw(t, "last"), Index: rapid.Uint64().Draw(t, "index")}
	if !p.Last {
		p.To, sorted = sorted[len(sorted)-1], sorted[:len(sorted)-1]
	}
	for _, k := range sorted[rapid.IntRange(0, 1).Draw(t, "without the first"):] {
		p.Keys = append(p.Keys, k)
		p.Records = append(p.Records, consensus.Record{
			Index: rapid.Uint64().Draw(t, "index"), Removed: rapid.Bool().Draw(t, "removed"), Timestamp: rapid.Uint64().Draw(t, "timestamp"),
			Flags: rapid.Uint64().Draw(t, "flags"), Data: rapid.SliceOf(rapid.Byte()).Draw(t, "data"),
		})
	}
	return p
}

// A snapshot part survives encoding, and damage or truncation is detected.
func TestSnapshotPart(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		p := snapshotParts(t)
		b, err := encodePart(p)
		require.NoError(t, err)
		got, err := decodePart(b)
		require.NoError(t, err)
		require.Equal(t, p, got)

		b[rapid.IntRange(0, len(b)-1).Draw(t, "damage")] ^= 1 << rapid.IntRange(0, 7).Draw(t, "bit")
		_, err = decodePart(b)
		require.Error(t, err)
		_, err = decodePart(b[:rapid.IntRange(0, len(b)-1).Draw(t, "length")])
		require.Error(t, err)
	})
}

// A list can grow beyond the size of any message. A snapshot must still be able to carry it.
func TestRecordLargerThanAMessage(t *testing.T) {
	longtest.Skip(t)
	secret := NewSecret()
	to := newPeer(t, 2, secret)
	n := NewNetwork(newClient(t, secretsOf(t, secret), 1))
	defer n.Close()
	n.SetAddress(2, to.address)
	key, record := consensus.Key{1}, consensus.Record{Index: 5, Data: make([]byte, 65<<20)}
	part := consensus.SnapshotPart{Last: true, Index: 5, Keys: []consensus.Key{key}, Records: []consensus.Record{record}}
	part.Context = make([]byte, 10) // All its numbers are zero, like a new member's leader and term.
	require.NoError(t, n.SendSnapshotPart(t.Context(), 2, part))
	got, err := to.records.Get(key)
	require.NoError(t, err)
	require.Equal(t, len(record.Data), len(got.Data))
}

// If a snapshot part can be decoded, its keys must be sorted, distinct, and within its range. A
// part that violates this could remove the wrong records.
func FuzzSnapshotPart(f *testing.F) {
	for _, p := range []consensus.SnapshotPart{
		{Last: true},
		{To: consensus.Key{9}, Index: 3, Keys: []consensus.Key{{1}, {2}}, Records: []consensus.Record{{Index: 1, Data: []byte("data")}, {Removed: true}}},
	} {
		b, err := encodePart(p)
		require.NoError(f, err)
		f.Add(b[:len(b)-4])
	}
	f.Fuzz(func(t *testing.T, b []byte) {
		b = binary.LittleEndian.AppendUint32(b, crc32.Checksum(b, castagnoli))
		p, err := decodePart(b)
		if err != nil {
			return
		}
		last := p.From
		for i, k := range p.Keys {
			order := bytes.Compare(last[:], k[:])
			require.True(t, order < 0 || order == 0 && i == 0)
			require.True(t, p.Last || bytes.Compare(k[:], p.To[:]) < 0)
			last = k
		}
		again, err := encodePart(p)
		require.NoError(t, err)
		require.Equal(t, b, again)
	})
}

func FuzzMessages(f *testing.F) {
	stream := func(messages ...*pb.Message) (b []byte) {
		for _, m := range messages {
			b = binary.LittleEndian.AppendUint32(b, uint32(proto.Size(m)))
			b, _ = proto.MarshalOptions{}.MarshalAppend(b, m)
		}
		return b
	}
	f.Add(stream(&pb.Message{}, &pb.Message{To: new(uint64(1)), Entries: []*pb.Entry{{Data: []byte("data")}}}))
	f.Add([]byte{255, 255, 255, 255, 0})
	f.Add([]byte{0, 0, 0, 4})
	f.Fuzz(func(t *testing.T, b []byte) {
		var got []*pb.Message
		if err := readMessages(bytes.NewReader(b), func(m *pb.Message) { got = append(got, m) }); err != nil {
			return
		}
		var again []*pb.Message
		require.NoError(t, readMessages(io.MultiReader(bytes.NewReader(stream(got...))), func(m *pb.Message) { again = append(again, m) }))
		for i, m := range again {
			require.True(t, proto.Equal(got[i], m))
		}
	})
}

func FuzzGreeting(f *testing.F) {
	f.Add(`{"Format":1,"Cluster":18446744073709551615,"Member":3,"Start":4,"Process":5,"More":{}}`)
	f.Add(`{"Format":-1}`)
	f.Add("")
	f.Fuzz(func(t *testing.T, text string) {
		h := http.Header{greetingHeader: {text}}
		if g, err := GreetingOf(h); err == nil {
			g.add(h)
			again, err := GreetingOf(h)
			require.NoError(t, err)
			require.Equal(t, g, again)
		} else {
			require.Zero(t, g)
		}
	})
}
