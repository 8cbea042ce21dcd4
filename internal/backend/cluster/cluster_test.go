package cluster

import (
	"context"
	"fmt"
	"log/slog"
	"net"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"go.uber.org/goleak"

	"github.com/elliptics-registry/elliptics-registry/elliptics/node"
	"github.com/elliptics-registry/elliptics-registry/internal/backend/cluster/peers"
	"github.com/elliptics-registry/elliptics-registry/internal/backend/local"
	"github.com/elliptics-registry/elliptics-registry/internal/store/format"
	"github.com/elliptics-registry/elliptics-registry/internal/store/replica"
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

// site has some machines, each at an address of this one.
type site struct {
	t      *testing.T
	secret string
	names  []string
	dirs   map[string]string
	nodes  map[string]*node.Node

	notice time.Duration

	mu       sync.Mutex
	clusters map[string]*Cluster
	clocks   map[string]time.Duration // by which they are ahead
}

func newSite(t *testing.T, machines int) *site {
	s := &site{t: t, secret: filepath.Join(t.TempDir(), "secret"), dirs: map[string]string{}, nodes: map[string]*node.Node{}, notice: 1, clusters: map[string]*Cluster{}, clocks: map[string]time.Duration{}}
	require.NoError(t, os.WriteFile(s.secret, []byte(peers.NewSecret()+"\n"), 0o600))
	for range machines {
		l, err := net.Listen("tcp", "127.0.0.1:0")
		require.NoError(t, err)
		name := l.Addr().String()
		require.NoError(t, l.Close())
		s.names = append(s.names, name)
		s.dirs[name] = t.TempDir()
	}
	t.Cleanup(func() {
		for _, name := range s.names {
			s.stop(name)
		}
	})
	return s
}

// start starts the machine with a name, and returns when it is part of a cluster.
func (s *site) start(ctx context.Context, name string, names ...string) error {
	n, err := node.OpenDir(s.dirs[name], []uint32{1}, node.Config{})
	if err != nil {
		return err
	}
	c, err := Open(ctx, n, Config{
		Names: names, Secret: s.secret, Listen: name, Dir: s.dirs[name], Group: 1, Local: local.Options{Namespace: "TEST", Timeout: 20 * time.Second},
		Logger: slog.New(slog.NewTextHandler(writer{s.t, name}, nil)),
		now:    func() time.Time { return time.Now().Add(s.clocks[name]) },
		notice: s.notice,
	})
	if err != nil {
		_ = n.Close()
		return err
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	s.nodes[name], s.clusters[name] = n, c
	return nil
}

type writer struct {
	t    *testing.T
	name string
}

func (w writer) Write(b []byte) (int, error) {
	w.t.Log(w.name, strings.TrimSpace(string(b)))
	return len(b), nil
}

// startAll starts machines at the same time.
func (s *site) startAll(names ...string) {
	s.t.Helper()
	ctx, cancel := context.WithTimeout(s.t.Context(), time.Minute)
	defer cancel()
	errs := make([]error, len(names))
	var all sync.WaitGroup
	for i, name := range names {
		all.Go(func() { errs[i] = s.start(ctx, name, names...) })
	}
	all.Wait()
	for _, err := range errs {
		require.NoError(s.t, err)
	}
}

func (s *site) stop(name string) {
	s.mu.Lock()
	c, n := s.clusters[name], s.nodes[name]
	delete(s.clusters, name)
	delete(s.nodes, name)
	s.mu.Unlock()
	if c != nil {
		c.Close()
		require.NoError(s.t, n.Close())
	}
}

func (s *site) write(at string, i int) {
	s.t.Helper()
	require.NoError(s.t, s.clusters[at].Store().Write(s.t.Context(), 1, fmt.Sprint("file:", i), replica.Write{
		Data: [][]byte{[]byte(fmt.Sprint(i))}, Flags: format.FlagsFile, Timestamp: format.Timestamp(time.Now().UnixNano()),
	}))
	id := format.ContentID{byte(i), 1}
	require.NoError(s.t, s.clusters[at].Store().Write(s.t.Context(), 1, format.ChunkKey(id, 0), replica.Write{Data: [][]byte{[]byte(fmt.Sprint("chunk", i))}, Flags: format.FlagsChunk}))
}

func (s *site) requireWritten(at string, n int) {
	s.t.Helper()
	for i := range n {
		v, err := s.clusters[at].Store().Read(s.t.Context(), 1, fmt.Sprint("file:", i), 0, 0)
		require.NoError(s.t, err)
		require.Equal(s.t, fmt.Sprint(i), string(v.Data))
		v.Release()
		id := format.ContentID{byte(i), 1}
		v, err = s.clusters[at].Store().Read(s.t.Context(), 1, format.ChunkKey(id, 0), 0, 0)
		require.NoError(s.t, err)
		require.Equal(s.t, fmt.Sprint("chunk", i), string(v.Data))
		v.Release()
	}
}

// requireComplete waits until all machines have everything, and the right number of votes.
func (s *site) requireComplete(names ...string) {
	s.t.Helper()
	require.Eventually(s.t, func() bool {
		votes := 0
		for _, name := range names {
			st := s.clusters[name].Self()
			r := s.clusters[name].known()
			if !st.Complete || len(r.Members) != len(names) {
				return false
			}
			if st.Votes {
				votes++
			}
		}
		return votes == votersOf(len(names))
	}, time.Minute, 20*time.Millisecond)
}

// The same command on three empty machines makes a cluster, and a machine that has lost its disk joins
// it again in its own place.
func TestThreeMachines(t *testing.T) {
	s := newSite(t, 3)
	s.startAll(s.names...)
	for i := range 10 {
		s.write(s.names[i%3], i)
	}
	lost := s.names[1]
	s.stop(lost)
	s.write(s.names[0], 10)
	s.dirs[lost] = t.TempDir()
	require.NoError(t, s.start(t.Context(), lost, s.names...))
	s.requireWritten(lost, 11)
	s.requireComplete(s.names...)
	s.stop(s.names[2])
	s.write(lost, 11)
	s.requireWritten(s.names[0], 12)
}

// A machine that was removed learns it, and can join again only as a new one.
func TestRemove(t *testing.T) {
	s := newSite(t, 3)
	s.startAll(s.names...)
	s.write(s.names[0], 0)
	gone, rest := s.names[2], s.names[:2]
	require.ErrorContains(t, s.clusters[gone].Remove(t.Context(), "nobody"), "no machine of the cluster has the name nobody")
	require.NoError(t, s.clusters[rest[0]].Remove(t.Context(), gone))
	s.requireComplete(rest...)
	require.Eventually(t, func() bool { st := s.clusters[gone].Watched(); return st != nil && st.Removed }, time.Minute, 20*time.Millisecond)
	s.write(rest[1], 1)
	s.stop(gone)
	require.ErrorContains(t, s.start(t.Context(), gone, s.names...), "empty the data directory")
	s.dirs[gone] = t.TempDir()
	require.NoError(t, s.start(t.Context(), gone, s.names...))
	s.requireWritten(gone, 2)
	s.requireComplete(s.names...)
}

// The machine that has formed a cluster starts again soon after. What it knew last may be from before the
// others had joined, but it must wait for them like any other.
func TestFounderStartsAgain(t *testing.T) {
	s := newSite(t, 3)
	s.startAll(s.names...)
	s.requireComplete(s.names...)
	i := slices.IndexFunc(s.names, func(name string) bool { return s.clusters[name].own.Founder })
	s.stop(s.names[i])
	ctx, cancel := context.WithTimeout(t.Context(), 20*time.Second)
	defer cancel()
	require.NoError(t, s.start(ctx, s.names[i], s.names...))
	s.write(s.names[i], 0)
	s.requireWritten(s.names[(i+1)%3], 1)
}

// The registry of one machine grows to three.
func TestGrow(t *testing.T) {
	s := newSite(t, 3)
	n, err := node.OpenDir(s.dirs[s.names[0]], []uint32{1}, node.Config{})
	require.NoError(t, err)
	store := local.New(n, 1, local.Options{Namespace: "TEST"})
	for i := range 5 {
		require.NoError(t, store.Write(t.Context(), 1, fmt.Sprint("file:", i), replica.Write{Data: [][]byte{[]byte(fmt.Sprint(i))}, Flags: format.FlagsFile}))
		require.NoError(t, store.Write(t.Context(), 1, format.ChunkKey(format.ContentID{byte(i), 1}, 0), replica.Write{Data: [][]byte{[]byte(fmt.Sprint("chunk", i))}, Flags: format.FlagsChunk}))
	}
	require.NoError(t, n.Close())
	s.startAll(s.names...)
	for _, name := range s.names {
		s.requireWritten(name, 5)
	}
	s.requireComplete(s.names...)
}

// With two machines, the second one is a copy that has what was acknowledged, as long as it answers.
func TestTwoMachines(t *testing.T) {
	s := newSite(t, 2)
	s.startAll(s.names...)
	s.requireComplete(s.names...)
	first, second := s.names[0], s.names[1]
	if !s.clusters[first].Self().Votes {
		first, second = second, first
	}
	for i := range 10 {
		s.write(first, i)
		n := s.clusters[second].Store()
		c, _, err := n.Record(t.Context(), n.ID(fmt.Sprint("file:", i)))
		require.NoError(t, err)
		require.NotZero(t, c.Index, "the copy has it")
		_, err = n.Content(t.Context(), n.ID(format.ChunkKey(format.ContentID{byte(i), 1}, 0)))
		require.NoError(t, err)
	}
	s.stop(second)
	s.write(first, 10)
	require.NoError(t, s.start(t.Context(), second, s.names...))
	s.requireWritten(second, 11)
}

// After two of three machines were lost, the third one becomes a cluster that others join.
func TestRecover(t *testing.T) {
	s := newSite(t, 3)
	s.startAll(s.names...)
	for i := range 5 {
		s.write(s.names[i%3], i)
	}
	s.requireComplete(s.names...)
	left := s.names[2]
	recover := func() error {
		n, err := node.OpenDir(s.dirs[left], []uint32{1}, node.Config{})
		require.NoError(t, err)
		last, err := Recover(t.Context(), n, s.dirs[left], 1)
		require.NoError(t, n.Close())
		if err == nil {
			require.WithinDuration(t, time.Now(), last.Newest, time.Hour)
		}
		return err
	}
	s.stop(left)
	require.ErrorContains(t, recover(), "can still be reached")
	s.stop(s.names[0])
	s.stop(s.names[1])
	require.NoError(t, recover())
	old := s.dirs[s.names[0]]
	s.dirs[s.names[0]], s.dirs[s.names[1]] = t.TempDir(), t.TempDir()
	s.startAll(s.names...)
	s.requireComplete(s.names...)
	for _, name := range s.names {
		s.requireWritten(name, 5)
	}
	s.stop(s.names[0])
	s.dirs[s.names[0]] = old
	require.ErrorContains(t, s.start(t.Context(), s.names[0], s.names...), "empty the data directory whose images you do not need")

	// Nor can a machine without a majority remove the others.
	s.stop(s.names[1])
	require.ErrorContains(t, RemoveFrom(t.Context(), s.dirs[left], s.names[0]), "Too few machines answer")
}

// A machine whose clock is far off takes no changes, and says why.
func TestWrongClock(t *testing.T) {
	s := newSite(t, 3)
	wrong := s.names[1]
	s.clocks[wrong] = 5 * time.Minute
	s.startAll(s.names...)
	write := func(name string) error {
		return s.clusters[name].Store().Write(t.Context(), 1, "file:x", replica.Write{Data: [][]byte{{1}}})
	}
	require.Eventually(t, func() bool { return write(wrong) != nil }, time.Minute, 100*time.Millisecond)
	require.ErrorContains(t, write(wrong), "its clock is 5m0s ahead of most others; set it")
	require.NoError(t, write(s.names[0]))
	require.NoError(t, write(s.names[2]))
	require.Equal(t, "5m0s ahead of most others", s.clusters[wrong].Self().Clock)
}

// A registry that has run alone, as after the installation of a package, has nothing that keeps it from joining.
func TestRegistriesThatRanAlone(t *testing.T) {
	s := newSite(t, 3)
	for _, name := range s.names {
		n, err := node.OpenDir(s.dirs[name], []uint32{1}, node.Config{})
		require.NoError(t, err)
		store := local.New(n, 1, local.Options{Namespace: "TEST"})
		require.NoError(t, store.Write(t.Context(), 1, "note", replica.Write{Data: [][]byte{[]byte(name)}, Flags: format.FlagsUnlisted}))
		require.NoError(t, n.Close())
	}
	s.startAll(s.names...)
	notes := map[string]bool{}
	for _, name := range s.names {
		v, err := s.clusters[name].Store().Read(t.Context(), 1, "note", 0, 0)
		require.NoError(t, err)
		notes[string(v.Data)] = true
	}
	require.Len(t, notes, 1, "all have that of one machine")
}

// A data directory that was recovered on another machine has the name of that one, so the machine that it came
// from can join.
func TestRecoveredElsewhere(t *testing.T) {
	s := newSite(t, 3)
	s.startAll(s.names...)
	for i := range 3 {
		s.write(s.names[i], i)
	}
	s.requireComplete(s.names...)
	for _, name := range s.names {
		s.stop(name)
	}
	s.dirs[s.names[0]] = s.dirs[s.names[1]]
	s.dirs[s.names[1]], s.dirs[s.names[2]] = t.TempDir(), t.TempDir()
	n, err := node.OpenDir(s.dirs[s.names[0]], []uint32{1}, node.Config{})
	require.NoError(t, err)
	_, err = Recover(t.Context(), n, s.dirs[s.names[0]], 1)
	require.NoError(t, err)
	require.NoError(t, n.Close())
	s.startAll(s.names...)
	s.requireComplete(s.names...)
	s.requireWritten(s.names[1], 3)
}

// A cluster of two machines has one vote, and either may leave.
func TestRemoveTheOnlyVote(t *testing.T) {
	s := newSite(t, 2)
	s.startAll(s.names...)
	s.requireComplete(s.names...)
	gone, stays := s.names[0], s.names[1]
	if !s.clusters[gone].Self().Votes {
		gone, stays = stays, gone
	}
	s.write(stays, 0)
	require.NoError(t, s.clusters[stays].Remove(t.Context(), gone))
	s.requireComplete(stays)
	s.stop(gone)
	s.write(stays, 1)
	s.requireWritten(stays, 2)
}

// A machine that leaves serves its clients until load balancers have noticed. One that is switched off has none.
func TestLeavingMachineServes(t *testing.T) {
	s := newSite(t, 3)
	s.notice = time.Hour // after this test
	s.startAll(s.names...)
	s.requireComplete(s.names...)
	gone, rest := s.names[0], s.names[1:]
	require.NoError(t, s.clusters[rest[0]].Remove(t.Context(), gone))
	require.Eventually(t, func() bool { return s.clusters[gone].Self().Leaving }, time.Minute, 20*time.Millisecond)
	time.Sleep(2 * idleInterval) // the leader looks for its next step
	s.write(gone, 0)
	s.requireWritten(gone, 1)
	s.stop(gone)
	s.requireComplete(rest...)
}
