//go:build e2e

package e2e

import (
	"encoding/json"
	"errors"
	"fmt"
	"math/rand/v2"
	"net"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/testing/filetest"
)

// formedDeck lists the faults that apply only to a Raft cluster.
var formedDeck = []string{
	"the leader is killed", "the leader is killed", "the leader is frozen", "a machine is cut off", "a clock is wrong",
	"a machine leaves and returns", "all but one machine leave and return",
}

// startFormed starts a Raft cluster by running the same command on three machines.
func startFormed(t *testing.T, name string, seed uint64) *testbed {
	t.Helper()
	w := newFormed(t, name, seed)
	w.start(w.registries[:]...)
	w.awaitComplete()
	return w
}

// newFormed is like startFormed, but does not start the machines.
func newFormed(t *testing.T, name string, seed uint64) *testbed {
	t.Helper()
	requireSocketLookup(t)
	w := newTestbed(t, name, seed)
	// Limit each clock's offset, so that any two clocks differ by less than the minute that a
	// cluster allows.
	w.deck, w.skew = slices.Concat(deck, formedDeck), 25*time.Second
	secret := filetest.Temp(t, "secret", must(t, nil, name, "cluster", "secret"))
	listen := make([]string, len(w.registries))
	for i := range w.registries {
		listen[i] = "127.0.0.1:" + freePort(t)
		for from := range w.links {
			w.links[from][i] = newLink(t, listen[i])
		}
		w.names = append(w.names, accept(t, func(c net.Conn) *link {
			if from := w.caller(c); from >= 0 {
				return w.links[from][i]
			}
			return nil
		}))
	}
	for i := range w.registries {
		m := &machine{name: fmt.Sprintf("machine %d", i+1), listen: "127.0.0.1:" + freePort(t), data: filepath.Join(t.TempDir(), "data")}
		m.args = []string{"serve", "--listen", m.listen, "--config", withReleases(t, writeConfig(t, fmt.Sprintf(
			"embedded: %s, cluster: [%s], secret: %s, clusterlisten: %q", m.data, strings.Join(w.names, " "), secret, listen[i])))}
		w.registries[i], w.nodes[i] = m, m
	}
	return w
}

// caller returns the machine that opened a connection, or -1 if that machine has exited. All
// machines share one IP address, so the method asks the kernel which process owns the other end.
func (w *testbed) caller(c net.Conn) int {
	inode, err := remoteInode(c)
	if err != nil {
		if !errors.Is(err, syscall.ENOENT) {
			w.t.Errorf("looking up the socket at %s: %v", c.RemoteAddr(), err)
		}
		return -1
	}
	return slices.IndexFunc(w.registries[:], func(m *machine) bool { return hasSocket(m.pid.Load(), inode) })
}

// member is a machine's entry in the output of "cluster status".
type member struct {
	Name                   string
	Leads, Votes, Complete bool
	Leaving                bool
	Error                  string
}

// members returns the cluster's members as seen by one machine, or nil if that machine cannot
// report them.
func (w *testbed) members(of int) []member {
	out, status := w.tool(of, "cluster", "status", "--json")
	var s struct {
		Formed   bool
		Machines []member
	}
	if status != 0 || json.Unmarshal([]byte(out), &s) != nil || !s.Formed {
		return nil
	}
	return s.Machines
}

// awaitComplete waits until every machine is a member and in sync.
func (w *testbed) awaitComplete() {
	w.t.Helper()
	var last string
	require.Eventually(w.t, func() bool {
		list := w.members(0)
		last = fmt.Sprint(list)
		return len(list) == len(w.registries) && !slices.ContainsFunc(list, func(m member) bool { return !m.Complete || m.Leaving || !m.Votes })
	}, 5*time.Minute, 100*time.Millisecond, "the machines do not become complete: %v", &last)
}

// leader returns the index of the leader.
func (w *testbed) leader() int {
	for range 100 {
		for i := range w.names {
			for _, m := range w.members(i) {
				if m.Leads {
					return slices.Index(w.names, m.Name)
				}
			}
		}
		time.Sleep(100 * time.Millisecond)
	}
	w.t.Error("no machine leads")
	return 0
}

// breakFormed is like breakSomething, for the faults in formedDeck.
func (w *testbed) breakFormed(kind string, plan *rand.Rand, pause time.Duration) {
	n := plan.IntN(len(w.names))
	switch kind {
	case "the leader is killed":
		n = w.leader()
		w.registries[n].kill()
		began := time.Now()
		require.Eventually(w.t, func() bool {
			_, err := pushBlob(w.registries[(n+1)%len(w.names)].process, "after/leader", content(1, 1000))
			return err == nil
		}, startTimeout, 20*time.Millisecond, "no pushes after the leader was killed")
		w.log("the leader was machine %d, and the next push was done after %v", n+1, time.Since(began))
		w.start(w.registries[n])
	case "the leader is frozen":
		w.freeze(pause, w.registries[w.leader()])
	case "a machine is cut off":
		w.disturb(pause, linkState{cut: true}, w.links[n][(n+1)%3], w.links[n][(n+2)%3], w.links[(n+1)%3][n], w.links[(n+2)%3][n])
	case "a clock is wrong": // the machine then refuses changes
		m := w.registries[n]
		before := m.skew
		m.skew = 10 * time.Minute
		w.kill(0, m)
		time.Sleep(pause)
		m.skew = before
		w.kill(0, m)
	case "a machine leaves and returns":
		w.leave(pause, n)
	case "all but one machine leave and return":
		w.leave(pause, n, (n+1)%3)
	default:
		panic(kind)
	}
}

// leave removes machines from the cluster. They later rejoin as new members with empty disks.
func (w *testbed) leave(pause time.Duration, machines ...int) {
	stays := slices.IndexFunc(w.names, func(name string) bool {
		return !slices.ContainsFunc(machines, func(i int) bool { return w.names[i] == name })
	})
	for _, i := range machines {
		out, status := "", -1
		require.Eventually(w.t, func() bool {
			out, status = w.tool(stays, "cluster", "remove", w.names[i])
			return status == 0
		}, startTimeout, 100*time.Millisecond, "%s cannot leave: %v", w.names[i], &out)
	}
	require.Eventually(w.t, func() bool { return len(w.members(stays)) == len(w.names)-len(machines) }, 5*time.Minute, 100*time.Millisecond, "machines do not leave")
	time.Sleep(pause)
	for _, i := range machines {
		w.registries[i].kill()
		require.NoError(w.t, os.RemoveAll(w.registries[i].data))
		w.begin(w.registries[i])
	}
	for _, i := range machines {
		w.await(w.registries[i])
	}
	w.awaitComplete()
}

// separate turns a stopped machine's data into a new single-member cluster.
func (w *testbed) separate(i int) {
	m := w.registries[i]
	out, status := w.tool(i, "cluster", "recover")
	require.Zero(w.t, status, out)
	m.with("--cluster", w.names[i])
	w.start(m)
}
