package driver_test

import (
	"bytes"
	"cmp"
	"context"
	"fmt"
	"io"
	"maps"
	"net"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/distribution/distribution/v3/registry/storage/driver/factory"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/driver"
	"github.com/elliptics-registry/elliptics-registry/elliptics"
	"github.com/elliptics-registry/elliptics-registry/elliptics/ellipticstest"
	"github.com/elliptics-registry/elliptics-registry/elliptics/node"
	"github.com/elliptics-registry/elliptics-registry/elliptics/wire"
	"github.com/elliptics-registry/elliptics-registry/internal/backend/groups"
	"github.com/elliptics-registry/elliptics-registry/internal/config"
	"github.com/elliptics-registry/elliptics-registry/internal/store/kv"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/filetest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/porttest"
)

// effects has one test for each configuration key, which checks that its value affects the driver.
var effects = map[string]func(*testing.T){
	"nodes":                  nodesAreReached,
	"groups":                 groupsHoldReplicas,
	"removedgroups":          removedGroupsAreNotMissed,
	"namespace":              namespacesAreApart,
	"embedded":               embeddedNeedsANode, // see the tests of package server
	"sync":                   embeddedNeedsANode,
	"listen":                 embeddedNeedsANode,
	"cluster":                embeddedNeedsANode,
	"clusterlisten":          embeddedNeedsANode,
	"secret":                 embeddedNeedsANode,
	"stalereads":             embeddedNeedsANode,
	"waittimeout":            waitEnds,
	"checktimeout":           checksAreMade,
	"netthreadnum":           connectionsAreMade,
	"iothreadnum":            contentWaitsForItsTurn,
	"nonblockingiothreadnum": recordsWaitForTheirTurn,
	"maxthreads":             operationsWaitForTheirTurn,
	"chunksize":              contentIsCut,
	"trashgrace":             trashIsKept,
	"stalltimeout":           func(*testing.T) {}, // used by serve only: see the tests of package server
	"hosts":                  func(*testing.T) {}, // also used only by serve
	"writememory":            uploadsShareMemory,
	"readmemory":             downloadsShareMemory,
	"keepdeleted":            func(*testing.T) {}, // used only by serve and the maintenance commands
	"reviewwindow":           func(*testing.T) {},
	"verify":                 func(*testing.T) {},
	"catchuprate":            func(*testing.T) {},
	"reviewrate":             func(*testing.T) {},
	"verbosity":              func(t *testing.T) { levelsFilter(t, "verbosity") },
	"loglevel":               func(t *testing.T) { levelsFilter(t, "loglevel") },
	"logfile":                logGoesToItsFile,
	"nodeflags": func(t *testing.T) {
		t.Run("no_csum", noChecksum)
		t.Run("no_route_list", noRouteList)
		t.Run("randomize_states", randomizeStates)
		t.Run("mix_states", mixStates)
	},
}

func TestEffects(t *testing.T) {
	t.Parallel()
	require.ElementsMatch(t, config.ParameterKeys(), slices.Collect(maps.Keys(effects)), "every key needs a test of its effect")
	for _, key := range config.ParameterKeys() {
		t.Run(key, func(t *testing.T) {
			t.Parallel()
			effects[key](t)
		})
	}
}

// client returns a client with the given parameters. It waits until the routes no longer change,
// because each change makes a driver send additional requests.
func client(t *testing.T, c *ellipticstest.Cluster, parameters map[string]any, change func(*elliptics.Config)) (*elliptics.Client, config.Parameters) {
	t.Helper()
	m := map[string]any{"nodes": c.Remotes(), "waittimeout": waitTimeout}
	maps.Copy(m, parameters)
	p, err := config.ParseParameters(m)
	require.NoError(t, err)
	cfg, err := p.ClientConfig(nil)
	require.NoError(t, err)
	if change != nil {
		change(&cfg)
	}
	n, err := elliptics.New(cfg)
	require.NoError(t, err)
	t.Cleanup(func() { require.NoError(t, n.Close()) })
	require.Eventually(t, func() bool {
		for _, r := range n.Remotes() {
			if r.Connections < cmp.Or(cfg.Connections, 2) {
				return false
			}
		}
		return true
	}, 20*time.Second, time.Millisecond)
	require.NoError(t, n.Settle(t.Context()))
	return n, p
}

func nodesAreReached(t *testing.T) {
	c := ellipticstest.Start(t, 1, 2)
	for _, nodes := range []any{c.Remotes(), strings.Join(c.Remotes(), " ")} {
		before := c.Requests(1, wire.CmdWrite)
		d := open(t, c, map[string]any{"nodes": nodes, "groups": "1 2"})
		put(t, d, "/f")
		require.Greater(t, c.Requests(1, wire.CmdWrite), before)
	}
}

func groupsHoldReplicas(t *testing.T) {
	c := ellipticstest.Start(t, 1, 2, 3)
	put(t, open(t, c, map[string]any{"groups": "[1, 3]"}), "/f")
	require.Positive(t, c.Requests(0, wire.CmdWrite))
	require.Zero(t, c.Requests(1, wire.CmdWrite))
	require.Positive(t, c.Requests(2, wire.CmdWrite))
}

func namespacesAreApart(t *testing.T) {
	c := ellipticstest.Start(t)
	byDefault, same, other := open(t, c, nil), open(t, c, map[string]any{"namespace": "DOCKER"}), open(t, c, map[string]any{"namespace": "OTHER"})
	put(t, byDefault, "/f")
	require.Equal(t, "/f", string(get(t, same, "/f")))
	_, err := other.Stat(context.Background(), "/f")
	require.Equal(t, missing("/f"), err)
}

func embeddedNeedsANode(t *testing.T) {
	_, err := factory.Create(context.Background(), driver.Name, map[string]any{"embedded": t.TempDir(), "sync": "none"})
	require.ErrorContains(t, err, "storage.elliptics.embedded: this program has no embedded node")
}

func waitEnds(t *testing.T) {
	c := ellipticstest.Start(t)
	d := open(t, c, map[string]any{"waittimeout": "123ms"})
	_, stop := silence(c)
	defer stop()
	require.EventuallyWithT(t, func(t *assert.CollectT) { // the driver may not have connected in that time
		_, err := d.Stat(context.Background(), "/f")
		require.ErrorContains(t, err, "123ms")
	}, 20*time.Second, time.Millisecond)
}

func checksAreMade(t *testing.T) {
	c := ellipticstest.Start(t)
	open(t, c, map[string]any{"checktimeout": "5ms"})
	require.Eventually(t, func() bool { return c.Requests(0, wire.CmdRouteList) >= 10 }, 20*time.Second, time.Millisecond)
}

func connectionsAreMade(t *testing.T) {
	c := ellipticstest.Start(t)
	n, _ := client(t, c, map[string]any{"netthreadnum": 5}, nil)
	require.Eventually(t, func() bool { return n.Remotes()[0].Connections == 5 }, 20*time.Second, time.Millisecond)
}

const aChunk, aRecord = "chunk:00000000000000000000000000000000:0", "file:/f"

func contentWaitsForItsTurn(t *testing.T) { waitForTurns(t, "iothreadnum", aChunk, aRecord) }

func recordsWaitForTheirTurn(t *testing.T) {
	waitForTurns(t, "nonblockingiothreadnum", aRecord, aChunk)
}

// waitForTurns checks that a configuration parameter limits the concurrent reads and writes of one
// kind of key. The limit must apply to each group separately, and must not delay other requests.
func waitForTurns(t *testing.T, key, limited, other string) {
	c := ellipticstest.Start(t, 1, 2)
	n, p := client(t, c, map[string]any{key: 3, "waittimeout": "1h", "groups": "1 2"}, nil)
	s := groups.New(n, groups.OptionsFor(p.Driver))
	for _, g := range p.Groups { // the first write stores the routes
		require.NoError(t, s.Write(context.Background(), g, other, kv.Write{Data: [][]byte{{1}}}))
	}
	frozen := c.FailIf(0, -1, node.Fault{Drop: true}, func(h wire.Header) bool {
		return h.Command == wire.CmdRead || h.Command == wire.CmdWrite || h.Command == wire.CmdDel
	})
	ctx, cancel := context.WithCancel(context.Background())
	var wg sync.WaitGroup
	defer wg.Wait()
	defer cancel()
	request := func(ctx context.Context, group uint32, i int, key string) error {
		switch i % 3 {
		case 0:
			_, err := s.Read(ctx, group, key, 0, 0)
			return err
		case 1:
			return s.Write(ctx, group, key, kv.Write{Data: [][]byte{{1}}})
		}
		return s.Remove(ctx, group, key)
	}
	for i := range 9 {
		wg.Go(func() { _ = request(ctx, 1, i, limited) })
	}
	require.Eventually(t, func() bool { return frozen.Hits() == 3 }, 10*time.Second, time.Millisecond)
	for i := range 9 { // requests to the other group and for the other kind of key do not wait
		err := request(context.Background(), 2, 1, limited)
		require.NoError(t, err)
		wg.Go(func() { _ = request(ctx, 1, i, other) })
	}
	require.Eventually(t, func() bool { return frozen.Hits() == 3+9 }, 10*time.Second, time.Millisecond)
	hurry, stop := context.WithTimeout(context.Background(), 10*time.Millisecond)
	defer stop()
	require.ErrorIs(t, request(hurry, 1, 0, limited), context.DeadlineExceeded)
	require.Equal(t, 3+9, frozen.Hits(), "one did not wait for its turn")
}

func operationsWaitForTheirTurn(t *testing.T) {
	c := ellipticstest.Start(t)
	d := open(t, c, map[string]any{"maxthreads": 3, "waittimeout": "1h"})
	// Silence only the file, because each new connection makes the driver read the topology log.
	failure := c.FailIf(0, -1, node.Fault{Drop: true}, func(h wire.Header) bool { return h.ID == wire.HashID("DOCKER", "file:/f") })
	defer failure.Stop()
	ctx, cancel := context.WithCancel(context.Background())
	var wg sync.WaitGroup
	defer wg.Wait()
	defer cancel()
	for range 9 {
		wg.Go(func() { _, _ = d.GetContent(ctx, "/f") })
	}
	require.Eventually(t, func() bool { return failure.Hits() == 3 }, 10*time.Second, time.Millisecond)
	hurry, end := context.WithTimeout(context.Background(), 10*time.Millisecond)
	defer end()
	_, err := d.GetContent(hurry, "/f")
	require.ErrorContains(t, err, context.DeadlineExceeded.Error())
	require.Equal(t, 3, failure.Hits(), "one did not wait for its turn")
}

func contentIsCut(t *testing.T) {
	c := ellipticstest.Start(t)
	writes := func(size string) int {
		d := open(t, c, map[string]any{"chunksize": size})
		before := c.Requests(0, wire.CmdWrite)
		require.NoError(t, d.PutContent(context.Background(), "/f", random(1, 2<<20)))
		return c.Requests(0, wire.CmdWrite) - before
	}
	require.GreaterOrEqual(t, writes("64KiB"), 32)
	require.Less(t, writes("1MiB"), 16)
}

func trashIsKept(t *testing.T) {
	c := ellipticstest.Start(t)
	n, _ := client(t, c, nil, nil)
	ctx := context.Background()
	start := time.Now() // the next hour may begin during the test
	emptied := func(grace string, after time.Duration) int {
		p, err := config.ParseParameters(map[string]any{"trashgrace": grace, "nodes": c.Remotes()})
		require.NoError(t, err)
		now := func() time.Time { return start.Add(after) }
		d, err := driver.New(ctx, n, driver.Parameters(p.Driver), driver.Options{Now: now})
		require.NoError(t, err)
		defer d.Close()
		chunks, err := d.EmptyTrash(ctx)
		require.NoError(t, err)
		return chunks
	}
	d := open(t, c, nil)
	require.NoError(t, d.PutContent(ctx, "/f", random(1, 200_000)))
	require.NoError(t, d.Delete(ctx, "/f"))
	require.Zero(t, emptied("1s", 0), "the hour is not over yet")
	require.Zero(t, emptied("5h", 5*time.Hour))
	require.Positive(t, emptied("3h", 5*time.Hour))
}

// clientLog returns the log of a client that has one reachable and one unreachable node, and sends
// one request that succeeds and one that fails.
func clientLog(t *testing.T, c *ellipticstest.Cluster, key string, level any) string {
	file := filepath.Join(t.TempDir(), "client.log")
	p, err := config.ParseParameters(map[string]any{"nodes": c.Remote(0) + " " + freePort(t), "logfile": file, key: level})
	require.NoError(t, err)
	cfg, err := p.ClientConfig(nil)
	require.NoError(t, err)
	client, err := elliptics.New(cfg)
	require.NoError(t, err)
	require.NoError(t, client.Settle(t.Context()))
	s := client.NewSession(1)
	_, err = s.WriteData(t.Context(), s.Key("key"), []byte("value"))
	require.NoError(t, err)
	_, err = s.WithGroups(2).Read(t.Context(), s.Key("key"), 0, 0)
	require.ErrorIs(t, err, elliptics.ErrNoRoute)
	require.NoError(t, client.Close())
	return filetest.Read(t, file)
}

// freePort returns a local address on which no node listens.
func freePort(t *testing.T) string { return porttest.Address(t) + ":2" }

// levelsFilter checks that each log level adds one kind of message.
func levelsFilter(t *testing.T, key string) {
	messages := []string{
		`level=WARN msg="cannot reach an elliptics node`,
		`level=INFO msg="connected to an elliptics node"`,
		`level=NOTICE msg="elliptics request failed" op=read`,
		`level=DEBUG msg="elliptics request" op=write`,
	}
	c := ellipticstest.Start(t)
	for number, name := range []string{"data", "error", "info", "notice", "debug"} {
		for _, level := range []any{number, name} {
			log := clientLog(t, c, key, level)
			for i, message := range messages {
				require.Equal(t, i < number, strings.Contains(log, message), "level %v, message %s, log:\n%s", level, message, log)
			}
		}
	}
}

func logGoesToItsFile(t *testing.T) {
	_, err := factory.Create(context.Background(), driver.Name, map[string]any{"nodes": "a:1:2", "logfile": t.TempDir() + "/no/such/dir/log"})
	require.ErrorContains(t, err, "storage.elliptics.logfile: ")
	p, err := config.ParseParameters(map[string]any{"nodes": "a:1:2"})
	require.NoError(t, err)

	p.LogFile = filepath.Join(t.TempDir(), "log")
	cfg, err := p.ClientConfig(nil)
	require.NoError(t, err)
	cfg.Logger.Warn("one")
	cfg.Logger.Info("too quiet for a log without a level")
	require.NoError(t, os.Rename(p.LogFile, p.LogFile+".1")) // simulate log rotation
	cfg.Logger.Warn("two")
	for file, want := range map[string]string{p.LogFile + ".1": "msg=one\n", p.LogFile: "msg=two\n"} {
		b, err := os.ReadFile(file)
		require.NoError(t, err)
		require.Contains(t, string(b), want)
		require.Equal(t, 1, bytes.Count(b, []byte("\n")))
	}

	// Both names select stderr. Without a name, the client writes to the log of the process.
	for _, name := range []string{"/dev/stderr", "dev/stderr"} {
		old := os.Stderr
		r, w, err := os.Pipe()
		require.NoError(t, err)
		os.Stderr = w
		p.LogFile = name
		cfg, err := p.ClientConfig(nil)
		os.Stderr = old
		require.NoError(t, err)
		cfg.Logger.Warn("here")
		require.NoError(t, w.Close())
		b, err := io.ReadAll(r)
		require.NoError(t, err)
		require.Contains(t, string(b), "here")
	}
	p.LogFile = ""
	cfg, err = p.ClientConfig(nil)
	require.NoError(t, err)
	require.Nil(t, cfg.Logger)
}

// recorded is a connection that records the sent data.
type recorded struct {
	net.Conn
	mu   *sync.Mutex
	sent *bytes.Buffer
}

func (r recorded) Write(b []byte) (int, error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.sent.Write(b)
	return r.Conn.Write(b)
}

// noChecksum checks the node flag no_csum. With the flag, all reads and writes have NOCSUM. Without
// the flag, only appends and partial reads of a chunk have NOCSUM.
func noChecksum(t *testing.T) {
	for _, flags := range []string{"", "no_csum"} {
		c := ellipticstest.Start(t)
		var mu sync.Mutex
		var sent bytes.Buffer
		n, p := client(t, c, map[string]any{"nodeflags": flags, "netthreadnum": 1}, func(cfg *elliptics.Config) {
			cfg.Dial = func(ctx context.Context, network, address string) (net.Conn, error) {
				conn, err := new(net.Dialer).DialContext(ctx, network, address)
				return recorded{conn, &mu, &sent}, err
			}
		})
		d, err := driver.New(context.Background(), n, driver.Parameters(p.Driver), driver.Options{})
		require.NoError(t, err)
		put(t, d, "/f")
		require.NoError(t, d.PutContent(context.Background(), "/large", random(1, 200_000)))
		require.Len(t, get(t, d, "/large"), 200_000)
		require.NoError(t, d.Close())
		mu.Lock()
		defer mu.Unlock()
		seen := make(map[wire.Command]int)
		for b := sent.Bytes(); len(b) > 0; {
			var h wire.Header
			require.NoError(t, h.Decode(b))
			var attr wire.IOAttr
			if h.Command == wire.CmdRead || h.Command == wire.CmdWrite {
				require.NoError(t, attr.Decode(b[wire.HeaderSize:]))
				seen[h.Command]++
				part := h.Command == wire.CmdRead && attr.Size > 1 && attr.Size < 1<<20 // records and journals are read in larger parts
				require.Equal(t, flags != "" || part || attr.Flags&wire.IOAppend != 0, attr.Flags&wire.IONoChecksum != 0, "%v with %v", h.Command, attr.Flags)
			}
			b = b[wire.HeaderSize+int(h.Size):]
		}
		require.Positive(t, seen[wire.CmdRead])
		require.Positive(t, seen[wire.CmdWrite])
	}
}

func noRouteList(t *testing.T) {
	c := ellipticstest.Start(t, 1, 2)
	d := open(t, c, map[string]any{"nodeflags": "no_route_list", "nodes": c.Remote(0), "checktimeout": "5ms"})
	open(t, c, map[string]any{"nodes": c.Remote(1), "groups": 2, "checktimeout": "5ms"})
	require.Eventually(t, func() bool { return c.Requests(1, wire.CmdRouteList) > 5 }, 20*time.Second, time.Millisecond)
	put(t, d, "/f")
	require.Zero(t, c.Requests(0, wire.CmdRouteList))
}

// shares reads files of one chunk 60 times in total, and returns how many chunk requests each of
// two groups received. The second group is slow. It runs in virtual time, because a stall on a busy
// machine would make a group look slow, and the driver would then avoid that group.
func shares(t *testing.T, flags string, files int) (fast, slow int) {
	const reads = 60
	synctest.Test(t, func(t *testing.T) {
		var fastReads, slowReads atomic.Int32
		nodes := map[string]*node.Node{
			"127.0.0.1:1": delayingNode(t, 1, 0, &fastReads),
			"127.0.0.1:2": delayingNode(t, 2, 3*time.Millisecond, &slowReads),
		}
		client, err := elliptics.New(elliptics.Config{
			Remotes: []string{"127.0.0.1:1:2", "127.0.0.1:2:2"}, KnownOnly: true,
			Dial: func(ctx context.Context, network, address string) (net.Conn, error) {
				return nodes[address].Dial(ctx, network, nodes[address].Addr().String())
			},
		})
		require.NoError(t, err)
		defer client.Close()
		synctest.Wait()
		p, err := config.ParseParameters(map[string]any{"nodes": "unused:1:2", "nodeflags": flags, "groups": "1 2"})
		require.NoError(t, err)
		d, err := driver.New(t.Context(), client, driver.Parameters(p.Driver), driver.Options{})
		require.NoError(t, err)
		defer d.Close()
		for i := range files {
			require.NoError(t, d.PutContent(t.Context(), fmt.Sprint("/", i), random(1, 70_000)))
		}
		time.Sleep(time.Second) // Let the driver's background reads finish.

		// Each read also gets the file's record from both groups, which does not count.
		fastReads.Store(-reads)
		slowReads.Store(-reads)
		for i := range reads {
			require.Len(t, get(t, d, fmt.Sprint("/", i%files)), 70_000)
		}
		fast, slow = int(fastReads.Load()), int(slowReads.Load())
	})
	require.GreaterOrEqual(t, fast+slow, reads)
	return fast, slow
}

// delayingNode returns a node without a listener, which counts and delays its reads.
func delayingNode(t *testing.T, group uint32, delay time.Duration, reads *atomic.Int32) *node.Node {
	n, err := node.Open(node.Config{
		Backends: []node.Backend{{Group: group, Dir: t.TempDir()}}, Sync: node.SyncNone, MinFree: 1,
		Intercept: func(h wire.Header) node.Fault {
			if h.Command != wire.CmdRead {
				return node.Fault{}
			}
			reads.Add(1)
			return node.Fault{Delay: delay}
		},
	})
	require.NoError(t, err)
	t.Cleanup(func() { require.NoError(t, n.Close()) })
	return n
}

func randomizeStates(t *testing.T) {
	fast, slow := shares(t, "randomize_states", 1)
	require.Greater(t, fast, 10)
	require.Greater(t, slow, 10)
	// Without the flag, the content's random ID selects one group for all reads of a chunk.
	fast, slow = shares(t, "", 1)
	require.Zero(t, min(fast, slow), "%d requests to the fast group, %d to the slow one", fast, slow)
}

// mixStates reads many files, because the default order would spread those over both groups.
func mixStates(t *testing.T) {
	fast, slow := shares(t, "mix_states", 20)
	require.Greater(t, fast, 2*slow)
}
