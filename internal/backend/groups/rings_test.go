package groups_test

import (
	"crypto/sha512"
	"fmt"
	"math/rand/v2"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/store/format"
	"github.com/elliptics-registry/elliptics-registry/internal/store/kv"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/longtest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/seedtest"
)

// writes contains the versions that a read of a key may return: the last acknowledged version, and
// the versions of later writes that failed but may have been stored.
type writes struct {
	last  format.Timestamp // 0 if no write was acknowledged
	maybe map[format.Timestamp]bool
}

// churn is a test fixture in which the nodes of a group stop and start while two registries read
// and write.
type churn struct {
	*fixture // the registry that acts next
	other    fixture
	random   *rand.Rand
	now      format.Timestamp
	keys     map[string]*writes
	running  []bool
	joined   []bool
	steps    []string
}

func (c *churn) check(key string) {
	c.Helper()
	w := c.keys[key]
	text, err := c.read(key)
	if err != nil {
		require.False(c, kv.IsNotFound(err) && w.last > 0, "%s is lost, after %v", key, c.steps)
		return
	}
	r, err := format.DecodeRecord("", []byte(text))
	require.NoError(c, err)
	require.True(c, r.Timestamp == w.last || w.maybe[r.Timestamp], "%s has version %d, not %d, after %v", key, r.Timestamp, w.last, c.steps)
}

// swap writes a key as a registry does, with compare-and-swap on the version that it has read.
func (c *churn) swap(key string) {
	w := c.keys[key]
	c.now++
	next := record(key, "text", c.now)
	next.IfSum = new([64]byte)
	text, err := c.read(key)
	switch {
	case err == nil:
		sum := sha512.Sum512([]byte(text))
		next.IfSum = &sum
	case !kv.IsNotFound(err):
		return
	}
	switch err := c.write(key, next); {
	case err == nil:
		w.last, w.maybe = c.now, make(map[format.Timestamp]bool)
	case !kv.IsConflict(err):
		w.maybe[c.now] = true
	}
}

// switchRegistry selects at random which registry acts next.
func (c *churn) switchRegistry() {
	if c.random.IntN(2) == 0 {
		*c.fixture, c.other = c.other, *c.fixture
	}
}

// await waits until both registries are connected with n nodes.
func (c *churn) await(n int) {
	c.Helper()
	c.fixture.await(n)
	c.other.T = c.T
	c.other.await(n)
}

func (c *churn) step() {
	i := c.random.IntN(len(c.running))
	up := 0
	for _, r := range c.running {
		if r {
			up++
		}
	}
	switch n := c.random.IntN(10); {
	case n < 4 && c.running[i] && up > 1:
		c.steps = append(c.steps, fmt.Sprint("stop ", i))
		c.cluster.Stop(i)
		c.running[i] = false
		c.await(up - 1)
	case n < 8 && !c.running[i]:
		c.steps = append(c.steps, fmt.Sprint("start ", i))
		c.cluster.Restart(i)
		c.running[i], c.joined[i] = true, true
		c.await(up + 1)
	case n == 8:
		c.steps = append(c.steps, "new registry")
		c.client, c.store = c.open()
		c.await(up)
	case n == 9 && c.allRunning():
		c.steps = append(c.steps, "merge")
		c.rebalance()
	}
}

// allRunning reports whether all nodes that have joined are running.
func (c *churn) allRunning() bool {
	for i, joined := range c.joined {
		if joined && !c.running[i] {
			return false
		}
	}
	return true
}

// Nodes stop and start at random, before and after the group is rebalanced. A read may fail, but it
// never reports an acknowledged key as missing or returns an older version.
func TestNodesComeAndGo(t *testing.T) {
	longtest.SkipConcurrent(t)
	seedtest.Run(t, "", 1, 4, func(t *testing.T, seed uint64) {
		t.Parallel()
		c := &churn{
			fixture: start(t, 3, 1), random: rand.New(rand.NewPCG(seed, 0)), now: 100, keys: make(map[string]*writes),
			running: []bool{true, false, false}, joined: []bool{true, false, false},
		}
		c.other = *c.fixture
		c.other.client, c.other.store = c.open()
		c.await(1)
		for i := range 12 {
			key := fmt.Sprint("tag:", i)
			c.keys[key] = &writes{maybe: make(map[format.Timestamp]bool)}
			if i%3 > 0 {
				c.swap(key)
			}
		}
		for range 40 {
			c.step()
			for key := range c.keys {
				c.switchRegistry()
				if c.random.IntN(4) == 0 {
					c.swap(key)
				}
				c.check(key)
			}
		}
		for i, joined := range c.joined {
			if joined && !c.running[i] {
				c.cluster.Restart(i)
			}
		}
		c.await(count(c.joined))
		c.rebalance()
		for key, w := range c.keys {
			c.check(key)
			_, err := c.read(key)
			require.True(t, err == nil || w.last == 0, "%s: %v", key, err)
		}
	})
}

func count(list []bool) (n int) {
	for _, b := range list {
		if b {
			n++
		}
	}
	return n
}

// A process that starts while an older node is down learns of that node from a newer node's log.
func TestStartWithoutTheOlderNode(t *testing.T) {
	t.Parallel()
	for name, merged := range map[string]bool{"before a merge": false, "after a merge": true} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			f := start(t, 2, 1)
			f.populate()
			f.join(1)
			f.add("users:1", "new", 200)
			if merged {
				f.rebalance()
			}
			f.cluster.Stop(0)
			f.client, f.store = f.open()
			f.await(1)
			require.True(t, f.hasMissingNode())
			require.ErrorContains(t, f.store.CheckBalanced(t.Context(), 1), f.cluster.Remote(0)+" is unreachable")
			gone, err := f.store.MarkLost(t.Context(), 1)
			require.NoError(t, err)
			require.Equal(t, []string{f.cluster.Remote(0)}, gone)
			f.rebalance()
			require.False(t, f.hasMissingNode())
		})
	}
}

// If a node stops and restarts without writes in between, the group is still balanced.
func TestRestartWithoutWritesStaysBalanced(t *testing.T) {
	t.Parallel()
	f := start(t, 2, 2)
	f.populate()
	f.cluster.Stop(1)
	f.await(1)
	_, _ = f.read("blob:1")
	f.join(1)
	require.Eventually(t, func() bool { return f.store.CheckBalanced(t.Context(), 1) == nil }, testTimeout, 10*time.Millisecond)
}
