// Disable the post-quantum key exchange, which would take a tenth of the time of these tests. The
// tests of package peers cover it.
//go:debug tlsmlkem=0

package cluster

import (
	"bytes"
	"context"
	"errors"
	"flag"
	"fmt"
	"log/slog"
	"maps"
	"os"
	"path/filepath"
	"runtime/debug"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"
	"go.uber.org/goleak"

	"github.com/elliptics-registry/elliptics-registry/elliptics/node"
	"github.com/elliptics-registry/elliptics-registry/internal/backend/cluster/peers"
	"github.com/elliptics-registry/elliptics-registry/internal/backend/local"
	"github.com/elliptics-registry/elliptics-registry/internal/base/fsync"
	"github.com/elliptics-registry/elliptics-registry/internal/store/format"
	"github.com/elliptics-registry/elliptics-registry/internal/store/kv"
	"github.com/elliptics-registry/elliptics-registry/internal/store/kv/kvtest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/porttest"
)

func TestMain(m *testing.M) {
	debug.SetGCPercent(400)
	debug.SetMemoryLimit(768 << 20)
	fsync.SkipInTests()
	// Two tests use real sockets and mostly wait, so let the simulations run beside them. A
	// -parallel flag on the command line overrides this.
	_ = flag.Set("test.parallel", "4")
	kvtest.UseLargeStacks()
	goleak.VerifyTestMain(m, goleak.IgnoreCurrent())
}

// site is a set of machines in one process. Each runs the real member, Raft, TLS, and storage
// engine.
type site struct {
	t      *testing.T
	net    *memNet // nil if the machines use loopback
	secret string
	names  []string
	dirs   map[string]string
	clocks map[string]time.Duration // how far a machine's clock is ahead
	// beforeForming, if not nil, is each machine's Config.BeforeForming.
	beforeForming func(ctx context.Context, name string, disk *local.KV) error

	mu       sync.Mutex
	nodes    map[string]*node.Node
	clusters map[string]*Cluster
}

// newSite returns machines that listen on loopback. It is for tests of CLI commands, because
// commands use real sockets.
func newSite(t *testing.T, machines int) *site {
	t.Parallel()
	s := emptySite(t)
	for range machines {
		s.add(porttest.Address(t))
	}
	return s
}

// simulate runs a test with the machines reg1, reg2, and so on, on a network in memory and with a
// simulated clock.
func simulate(t *testing.T, machines int, test func(*testing.T, *site)) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		s := emptySite(t)
		s.net = newMemNet()
		for range machines {
			s.addMachine()
		}
		test(t, s)
	})
}

func emptySite(t *testing.T) *site {
	s := &site{
		t: t, secret: filepath.Join(t.TempDir(), "secret"), dirs: map[string]string{}, clocks: map[string]time.Duration{},
		nodes: map[string]*node.Node{}, clusters: map[string]*Cluster{},
	}
	require.NoError(t, os.WriteFile(s.secret, []byte(peers.NewSecret()+"\n"), 0o600))
	t.Cleanup(func() {
		for _, name := range s.running() {
			s.kill(name)
		}
		if s.net != nil {
			s.net.heal()
			// Let the remaining dials and handlers of the simulated network finish.
			time.Sleep(2 * time.Minute)
		}
	})
	return s
}

// add adds a machine with an empty data directory.
func (s *site) add(name string) string {
	s.names = append(s.names, name)
	s.dirs[name] = s.newDir()
	return name
}

func (s *site) addMachine() string {
	return s.add(fmt.Sprintf("reg%d:%s", len(s.names)+1, DefaultPort))
}

// newDir returns an empty directory that is removed only after the machines have stopped. A
// directory from a later call of t.TempDir would be removed too early.
func (s *site) newDir() string {
	dir, err := os.MkdirTemp(filepath.Dir(s.secret), "data")
	require.NoError(s.t, err)
	return dir
}

// copyDir returns a copy of the data directory of a stopped machine.
func (s *site) copyDir(name string) string {
	dir := s.newDir()
	require.NoError(s.t, os.CopyFS(dir, os.DirFS(s.dirs[name])))
	return dir
}

// wipeStore deletes the log, the records, and the chunks of a stopped machine, but keeps its
// identity.
func (s *site) wipeStore(name string) {
	require.NoError(s.t, os.RemoveAll(filepath.Join(s.dirs[name], "group-1")))
}

// noReserve is the smallest value for node.Config.MinFree. It keeps the tests from reserving at
// least 128 MiB in each data directory.
const noReserve = 1

func (s *site) openNode(dir string) (*node.Node, error) {
	if s.net == nil {
		return node.OpenDir(dir, []uint32{1}, node.Config{Sync: node.SyncNone, MinFree: noReserve})
	}
	// Configure the backend directly. A node with a regular data directory would listen on a
	// socket, which keeps the simulated clock from advancing.
	return node.Open(node.Config{Sync: node.SyncNone, MinFree: noReserve, Backends: []node.Backend{{ID: 1, Group: 1, Dir: filepath.Join(dir, "group-1")}}})
}

// start starts the named machine, and returns when its cluster has formed.
func (s *site) start(ctx context.Context, name string, seeds ...string) error {
	return s.startOn(ctx, s.dirs[name], name, seeds)
}

func (s *site) startOn(ctx context.Context, dir, name string, seeds []string) error {
	n, err := s.openNode(dir)
	if err != nil {
		return err
	}
	cfg := Config{
		Names: seeds, Secret: s.secret, Listen: name, Dir: dir, Group: 1, Local: local.Options{Namespace: "TEST", Timeout: 20 * time.Second},
		Logger: slog.New(slog.NewTextHandler(testLog{s.t, name}, nil)),
		now:    func() time.Time { return time.Now().Add(s.clocks[name]) },
	}
	if s.net != nil {
		cfg.listen, cfg.dial = s.net.listen, s.net.dialer(displayName(name))
	} else {
		cfg.drainTime = time.Nanosecond
	}
	if s.beforeForming != nil {
		cfg.BeforeForming = func(ctx context.Context) error { return s.beforeForming(ctx, name, local.New(n, 1, cfg.Local)) }
	}
	c, err := Open(ctx, n, cfg)
	if err != nil {
		_ = n.Close()
		return err
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	s.nodes[name], s.clusters[name] = n, c
	return nil
}

type testLog struct {
	t    *testing.T
	name string
}

func (w testLog) Write(b []byte) (int, error) {
	w.t.Log(w.name, strings.TrimSpace(string(b)))
	return len(b), nil
}

// startAll starts machines concurrently, and gives each machine all the names as its seeds.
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

// form starts a cluster, and waits until it is healthy.
func (s *site) form(names ...string) {
	s.t.Helper()
	s.startAll(names...)
	s.requireComplete(names...)
}

// restart starts one machine with the given seeds.
func (s *site) restart(name string, seeds ...string) {
	s.t.Helper()
	ctx, cancel := context.WithTimeout(s.t.Context(), time.Minute)
	defer cancel()
	require.NoError(s.t, s.start(ctx, name, seeds...))
}

// stop shuts a machine down cleanly. In contrast, site.kill stops a machine without transferring
// the leadership.
func (s *site) stop(name string) { s.end(name, (*Cluster).Close) }
func (s *site) kill(name string) { s.end(name, (*Cluster).stop) }

func (s *site) end(name string, how func(*Cluster)) {
	s.mu.Lock()
	c, n := s.clusters[name], s.nodes[name]
	delete(s.clusters, name)
	delete(s.nodes, name)
	s.mu.Unlock()
	if c != nil {
		how(c)
		require.NoError(s.t, n.Close())
	}
}

// at returns the member that runs on a machine, or nil.
func (s *site) at(name string) *Cluster {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.clusters[name]
}

func (s *site) running() []string {
	s.mu.Lock()
	defer s.mu.Unlock()
	return slices.Sorted(maps.Keys(s.clusters))
}

// isolate cuts all links between some machines and the rest.
func (s *site) isolate(names ...string) {
	s.net.partition(hosts(names), hosts(without(s.names, names...)))
}

func hosts(names []string) (list []string) {
	for _, name := range names {
		list = append(list, displayName(name))
	}
	return list
}

func without(names []string, drop ...string) []string {
	return slices.DeleteFunc(slices.Clone(names), func(name string) bool { return slices.Contains(drop, name) })
}

// flip damages the segment files of a machine: it changes one byte in the last occurrence of the
// given text. It returns false if the text does not occur. The machine may be running.
func (s *site) flip(name, text string) bool {
	segments, err := filepath.Glob(filepath.Join(s.dirs[name], "group-1", "*.seg"))
	require.NoError(s.t, err)
	for _, segment := range slices.Backward(segments) {
		b, err := os.ReadFile(segment)
		require.NoError(s.t, err)
		at := bytes.LastIndex(b, []byte(text))
		if at < 0 {
			continue
		}
		f, err := os.OpenFile(segment, os.O_WRONLY, 0)
		require.NoError(s.t, err)
		_, err = f.WriteAt([]byte{b[at+1] ^ 0x20}, int64(at+1))
		require.NoError(s.t, errors.Join(err, f.Close()))
		return true
	}
	return false
}

// An image in these tests consists of one chunk and one record that names the chunk. The record is
// written after the chunk.
func recordKey(i int) string          { return fmt.Sprint("file:", i) }
func extentID(i int) format.ContentID { return format.ContentID{byte(i), 1, byte(i >> 8)} }
func chunkKey(i int) string           { return format.ChunkKey(extentID(i), 0) }
func chunkData(i int) string          { return fmt.Sprintf("<chunk %d>", i) }

func storedChunk(i int) []byte {
	data := []byte(chunkData(i))
	header := make([]byte, format.ChunkDataAt(len(data)))
	format.SealChunk(header, extentID(i), extentID(i), 0, recordKey(i), data)
	return slices.Concat(header, data, []byte(recordKey(i)))
}

func storedRecord(i int) []byte {
	extent := format.Extent{ID: extentID(i), Chunk: format.BlockSize, Size: uint64(len(chunkData(i)))}
	r := format.Record{State: format.StateLive, Name: recordKey(i), Content: format.Content{ID: extent.ID, Extents: []format.Extent{extent}}}
	return r.Encode()
}

func writeChunk(ctx context.Context, to kv.Store, i int) error {
	return writeOldChunk(ctx, to, i, 0)
}

// writeOldChunk writes a chunk with a timestamp in the past, because simulating days takes too
// long.
func writeOldChunk(ctx context.Context, to kv.Store, i int, age time.Duration) error {
	return to.Write(ctx, 1, chunkKey(i), kv.Write{Data: [][]byte{storedChunk(i)}, Flags: format.FlagsChunk, Timestamp: timestamp() - format.Timestamp(age)})
}

func writeRecord(ctx context.Context, to kv.Store, i int) error {
	return to.Write(ctx, 1, recordKey(i), kv.Write{Data: [][]byte{storedRecord(i)}, Flags: format.FlagsFile, Timestamp: timestamp()})
}

func timestamp() format.Timestamp { return format.Timestamp(time.Now().UnixNano()) }

// readImage returns an error unless both the record and the chunk of an image have the right
// content.
func readImage(ctx context.Context, from kv.Store, i int) error {
	for _, part := range [][2]string{{recordKey(i), string(storedRecord(i))}, {chunkKey(i), string(storedChunk(i))}} {
		v, err := from.Read(ctx, 1, part[0], 0, 0)
		if err != nil {
			return fmt.Errorf("%s: %w", part[0], err)
		}
		got := string(v.Data)
		v.Release()
		if got != part[1] {
			return fmt.Errorf("%s is %q", part[0], got)
		}
	}
	return nil
}

// disk returns a store that reads only a running machine's own disk, and never asks another member.
func (s *site) disk(name string) *local.KV {
	s.mu.Lock()
	defer s.mu.Unlock()
	return local.New(s.nodes[name], 1, local.Options{Namespace: "TEST"})
}

func (s *site) write(at string, i int) {
	s.t.Helper()
	require.NoError(s.t, writeChunk(s.t.Context(), s.at(at).Store(), i))
	require.NoError(s.t, writeRecord(s.t.Context(), s.at(at).Store(), i))
}

// requireWritten reads the first n images through a machine.
func (s *site) requireWritten(at string, n int) {
	s.t.Helper()
	for i := range n {
		require.NoError(s.t, readImage(s.t.Context(), s.at(at).Store(), i))
	}
}

// await waits until the status of a machine meets a condition, and returns that status.
func (s *site) await(at, what string, condition func(*Status) bool) Status {
	s.t.Helper()
	deadline := time.Now().Add(5 * time.Minute)
	for pause := 100 * time.Millisecond; ; pause = min(pause+100*time.Millisecond, time.Second) {
		status := s.at(at).Status(s.t.Context())
		if condition(&status) {
			return status
		}
		if time.Now().After(deadline) {
			require.Failf(s.t, "timeout at "+at+" while waiting until "+what, "%s", describe(&status))
		}
		time.Sleep(pause)
	}
}

func describe(s *Status) string {
	var b strings.Builder
	for _, m := range s.Machines {
		fmt.Fprintf(&b, "\n  %s %s (%s, applied %d): %s", m.Name, m.ID, m.Role, m.Applied, m.String())
	}
	return b.String() + "\n  " + s.Advice()
}

// requireComplete waits until each of the given machines reports a healthy cluster with exactly
// that many members.
func (s *site) requireComplete(names ...string) {
	s.t.Helper()
	for _, name := range names {
		s.await(name, "the cluster is healthy", func(s *Status) bool { return s.Next.Action == ActionNone && len(s.Machines) == len(names) })
	}
}

// withRole returns the running machines that have the given role.
func (s *site) withRole(role Role) []string {
	return slices.DeleteFunc(s.running(), func(name string) bool { return s.at(name).Self().Role != role })
}
