package peers

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"net"
	"net/http"
	"os"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	pb "go.etcd.io/raft/v3/raftpb"

	"github.com/elliptics-registry/elliptics-registry/internal/backend/cluster/consensus"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/longtest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/porttest"
)

// memory is an in-memory consensus.Records.
type memory struct {
	mu      sync.Mutex
	records map[consensus.Key]consensus.Record
}

func (m *memory) Get(k consensus.Key) (consensus.Record, error) {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.records[k], nil
}

func (m *memory) Info(k consensus.Key) (consensus.Record, error) { return m.Get(k) }

func (m *memory) Put(k consensus.Key, r consensus.Record) (consensus.Sync, error) {
	return nil, m.Apply(k, r, false)
}

func (m *memory) Apply(k consensus.Key, r consensus.Record, more bool) error {
	m.mu.Lock()
	defer m.mu.Unlock()
	if more {
		r.Data = slices.Concat(m.records[k].Data, r.Data)
	}
	r.Data = bytes.Clone(r.Data)
	m.records[k] = r
	return nil
}

func (m *memory) Erase(k consensus.Key) error {
	m.mu.Lock()
	defer m.mu.Unlock()
	delete(m.records, k)
	return nil
}

func (m *memory) Scan(from consensus.Key, f func(consensus.Key, consensus.Record) bool) error {
	m.mu.Lock()
	records := maps.Clone(m.records)
	m.mu.Unlock()
	for _, k := range slices.SortedFunc(maps.Keys(records), func(a, b consensus.Key) int { return bytes.Compare(a[:], b[:]) }) {
		if bytes.Compare(k[:], from[:]) >= 0 && !f(k, records[k]) {
			break
		}
	}
	return nil
}

// peer is a member that listens on loopback.
type peer struct {
	id      uint64
	keys    *Secrets
	file    string
	address string
	network *Network
	records *memory
	runner  *consensus.Runner
}

// newPeer starts a member with its own secret file.
func newPeer(t testing.TB, id uint64, secret string, voters ...uint64) *peer {
	t.Helper()
	p := &peer{id: id, file: secretFile(t, secret), records: &memory{records: map[consensus.Key]consensus.Record{}}}
	var err error
	p.keys, err = ReadSecrets(p.file)
	require.NoError(t, err)
	p.network = NewNetwork(newClient(t, p.keys, id))
	t.Cleanup(p.network.Close)
	p.runner, err = consensus.Run(consensus.Config{ID: id, Records: p.records, Voters: voters, LogCapacity: 100}, p.network)
	require.NoError(t, err)
	t.Cleanup(p.runner.Close)
	mux := http.NewServeMux()
	Handle(mux, p.runner)
	p.address = serve(t, &Server{Secrets: p.keys, Self: greet(id), Handler: mux})
	return p
}

func introduce(peers ...*peer) {
	for _, p := range peers {
		for _, other := range peers {
			if other != p {
				p.network.SetAddress(other.id, other.address)
			}
		}
	}
}

// Three members replicate changes, and a fourth catches up through a snapshot.
func TestConsensus(t *testing.T) {
	t.Parallel()
	secret := NewSecret()
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	var all []*peer
	for id := range uint64(3) {
		all = append(all, newPeer(t, id+1, secret, 1, 2, 3))
	}
	introduce(all...)
	key, want := consensus.Key{1}, ""
	for i := range 300 {
		text := fmt.Sprint(i, ";")
		_, err := all[i%3].runner.Change(ctx, consensus.Change{Key: key, Append: true, Data: []byte(text)})
		require.NoError(t, err)
		want += text
	}

	all = append(all, newPeer(t, 4, secret))
	introduce(all...)
	require.Eventually(t, func() bool {
		for _, p := range all {
			if p.runner.Do(ctx, func(m *consensus.Member) error { return m.AddLearner(4) }) == nil {
				return true
			}
		}
		return false
	}, time.Minute, 10*time.Millisecond)
	for _, p := range all {
		require.NoError(t, p.runner.ReadBarrier(ctx))
		got, err := p.records.Get(key)
		require.NoError(t, err)
		require.Equal(t, want, string(got.Data))
	}
}

// Members that hang, are unreachable, or have a different secret do not delay messages to a healthy
// member.
func TestFailedMembersCauseNoDelay(t *testing.T) {
	longtest.SkipConcurrent(t)
	t.Parallel()
	secret := NewSecret()
	received := make(chan uint64, 10000)
	good := listen(t, secret, 2, func(m *pb.Message) { received <- m.GetIndex() })
	outsider := listen(t, NewSecret(), 3, func(*pb.Message) { t.Error("a member with a different secret received a message") })
	release := make(chan struct{})
	hangs := listen(t, secret, 4, func(*pb.Message) { <-release })
	t.Cleanup(func() { close(release) }) // Cleanups run in reverse order, so this runs before the server is closed.
	silent, err := net.Listen("tcp", "127.0.0.1:0")
	require.NoError(t, err)
	defer silent.Close()
	gone := porttest.Address(t)

	n := NewNetwork(newClient(t, secretsOf(t, secret), 1))
	defer n.Close()
	for i, address := range []string{good, outsider, hangs, silent.Addr().String(), gone, good} {
		n.SetAddress(uint64(i+2), address) // The last ID, 7, gets the address of member 2.
	}
	large := make([]byte, 1<<20)
	for i := range uint64(50) {
		for to := range uint64(8) {
			n.Send(&pb.Message{To: new(to), Index: new(i), Entries: []*pb.Entry{{Data: large}}})
		}
		require.Equal(t, i, <-received)
	}
	for to, reason := range map[uint64]string{3: "different cluster secret", 4: "no response", 5: "timeout", 6: "refused", 7: "a different member", 8: "address is unknown"} {
		require.EventuallyWithT(t, func(c *assert.CollectT) {
			n.Send(&pb.Message{To: new(to)})
			assert.ErrorContains(c, n.Err(to), reason)
		}, time.Minute, 10*time.Millisecond, "member %d", to)
		require.Equal(t, reason == "refused", n.Refuses(to), "member %d", to)
	}
	require.NoError(t, n.Err(2))
	require.ErrorIs(t, n.SendSnapshotPart(t.Context(), 8, consensus.SnapshotPart{Last: true}), errNoAddress)
}

// receiver passes messages to a function.
type receiver func(*pb.Message)

func (r receiver) Receive(m *pb.Message) { r(m) }
func (receiver) InstallSnapshotPart(context.Context, consensus.SnapshotPart) error {
	return errors.New("the disk is full")
}

// listen starts a member that only receives.
func listen(t testing.TB, secret string, id uint64, f func(*pb.Message)) (address string) {
	mux := http.NewServeMux()
	Handle(mux, receiver(f))
	return serve(t, &Server{Secrets: secretsOf(t, secret), Self: greet(id), Handler: mux})
}

// The secret is rotated one member at a time while the members keep committing changes.
func TestRotateSecret(t *testing.T) {
	t.Parallel()
	old, next := NewSecret(), NewSecret()
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	var all []*peer
	for id := range uint64(3) {
		all = append(all, newPeer(t, id+1, old, 1, 2, 3))
	}
	introduce(all...)
	want := ""
	change := func() {
		for i, p := range all {
			text := fmt.Sprint(len(want), ";")
			_, err := p.runner.Change(ctx, consensus.Change{Key: consensus.Key{1}, Append: true, Data: []byte(text)})
			require.NoError(t, err, "member %d", i+1)
			want += text
		}
	}
	change()
	for _, secrets := range []string{old + "\n" + next, next} {
		for _, p := range all {
			require.NoError(t, os.WriteFile(p.file, []byte(secrets), 0o600))
			require.NoError(t, p.keys.Reload())
			change()
		}
	}
	for _, p := range all {
		require.NoError(t, p.runner.ReadBarrier(ctx))
		got, err := p.records.Get(consensus.Key{1})
		require.NoError(t, err)
		require.Equal(t, want, string(got.Data))
		for _, other := range all {
			require.Eventually(t, func() bool { return other == p || p.network.Err(other.id) == nil }, time.Minute, 10*time.Millisecond)
		}
	}
}

// A peer that knows only a removed secret loses its active connections.
func TestRemovedSecret(t *testing.T) {
	old, next := NewSecret(), NewSecret()
	file := secretFile(t, old)
	keys, err := ReadSecrets(file)
	require.NoError(t, err)
	address := serve(t, &Server{Secrets: keys, Self: greet(2), Handler: http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		_ = http.NewResponseController(w).Flush()
		<-r.Context().Done()
	})})
	removed := newClient(t, secretsOf(t, old), 1)
	resp, err := removed.Call(t.Context(), address, "/", nil)
	require.NoError(t, err)
	defer resp.Body.Close()
	require.NoError(t, os.WriteFile(file, []byte(next), 0o600))
	require.NoError(t, keys.Reload())
	_, err = io.ReadAll(resp.Body)
	require.Error(t, err)
	_, err = removed.Call(t.Context(), address, "/", nil)
	require.ErrorContains(t, err, "different cluster secret")
}

// A heartbeat can overtake a large log entry, but later entries stay behind that entry.
func TestLargeEntryDelaysNoHeartbeat(t *testing.T) {
	secret := NewSecret()
	received, release := make(chan uint64, 3), make(chan struct{})
	address := listen(t, secret, 2, func(m *pb.Message) {
		if len(m.GetEntries()) > 0 {
			// Blocking here simulates a slow link.
			<-release
		}
		received <- m.GetIndex()
	})
	resume := sync.OnceFunc(func() { close(release) })
	defer resume()
	n := NewNetwork(newClient(t, secretsOf(t, secret), 1))
	defer n.Close()
	n.SetAddress(2, address)
	to := new(uint64(2))
	n.Send(&pb.Message{Type: pb.MsgApp.Enum(), To: to, Index: new(uint64(1)), Entries: []*pb.Entry{{Data: make([]byte, largeMessage)}}})
	n.Send(&pb.Message{Type: pb.MsgApp.Enum(), To: to, Index: new(uint64(2))})
	n.Send(&pb.Message{Type: pb.MsgHeartbeat.Enum(), To: to, Index: new(uint64(3))})
	require.EqualValues(t, 3, <-received)
	resume()
	require.Equal(t, []uint64{1, 2}, []uint64{<-received, <-received})
}
