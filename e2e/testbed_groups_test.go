//go:build e2e

package e2e

import (
	"bytes"
	"fmt"
	"math/rand/v2"
	"net/http"
	"path/filepath"
	"syscall"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

// groupsDeck lists the faults that apply only to three groups of one node each.
var groupsDeck = []string{"a node loses its records", "a node and a registry are killed", "a disk is full"}

// rebalanceDelay is how long after a ring change a registry may begin to rebalance: three times the
// testbed's checktimeout, and the five seconds between two attempts.
const rebalanceDelay = 8 * time.Second

// startWithExtraNode starts three groups, the first of which has two nodes.
func startWithExtraNode(t *testing.T, seed uint64) *testbed {
	t.Helper()
	w := newTestbed(t, clocked, seed)
	w.startNodes(1, 2, 3)
	w.extra = w.startNode("node 4", 1)
	w.extraLink = newLink(t, w.extra.listen).listen(t)
	w.restartEmpty(w.nodes[0], w.extra)
	w.startRegistries()
	w.mustTool("merge")
	return w
}

// startSingleGroup starts one group of three nodes, so that no other replica hides a misplaced
// record.
func startSingleGroup(t *testing.T, seed uint64) *testbed {
	t.Helper()
	w := newTestbed(t, clocked, seed)
	w.startNodes(1, 1, 1)
	w.restartEmpty(w.nodes[:]...)
	w.startRegistries()
	w.mustTool("merge")
	return w
}

// restartEmpty restarts nodes with empty disks and new ids.
func (w *testbed) restartEmpty(nodes ...*machine) {
	for _, node := range nodes {
		w.emptyDisk(node, w.newIDs())
	}
	w.start(nodes...)
}

// newIDs returns the ids of a new disk. There are 32, so that the disks own similar shares of the
// keys, and their key ranges interleave.
func (w *testbed) newIDs() []byte {
	w.disks++
	random := rand.New(rand.NewPCG(w.seed, w.disks))
	ids := make([]byte, 32*64)
	for i := range ids {
		ids[i] = byte(random.Uint32())
	}
	return ids
}

func (w *testbed) addressesOfGroup(group int) (addresses []string) {
	for _, m := range w.all() {
		if m.group == group {
			addresses = append(addresses, m.listen)
		}
	}
	return addresses
}

// breakGroups is like breakSomething, for faults that need separate nodes. r and n are the indexes
// of a registry and of a node.
func (w *testbed) breakGroups(kind string, r, n int, pause time.Duration) {
	switch kind {
	case "a node and a registry are killed":
		w.kill(pause, w.nodes[n], w.registries[r])
	case "a disk is full":
		w.fillDisk(pause, w.nodes[n])
	case "one link is cut":
		w.breakLink(pause, linkState{cut: true}, r, n)
	case "one link is silent":
		w.breakLink(pause, linkState{silent: true}, r, n)
	case "a node leaves and an empty one joins":
		w.mustTool("merge", "--parallel", "32", "--leave", w.extraLink.addr)
		w.restartEmpty(w.extra)
		time.Sleep(pause)
		w.mustTool("merge", "--parallel", "32")
	default:
		panic(kind)
	}
}

// breakLink keeps registry r from node n, while it takes uploads. Another registry restarts
// meanwhile, so that it reads the topology log at once, reaches every node, and tries to rebalance.
func (w *testbed) breakLink(pause time.Duration, state linkState, r, n int) {
	other := w.registries[(r+1)%len(w.registries)]
	w.links[r][n].set(state)
	w.uploadFor(pause, w.registries[r])
	w.kill(0, other)
	w.uploadFor(rebalanceDelay, w.registries[r])
	w.links[r][n].set(linkState{})
	w.log("%d uploads have been acknowledged despite a broken link", len(w.uploads))
	if err := w.findUploads(other); err != nil {
		w.t.Error(err)
	}
}

// uploadFor uploads blobs of one chunk, each to a new repository. Unlike a whole push, that needs
// so few records that it often succeeds while a node is missing.
func (w *testbed) uploadFor(duration time.Duration, registry *machine) {
	for end := time.Now().Add(duration); time.Now().Before(end); time.Sleep(50 * time.Millisecond) {
		name := fmt.Sprint("upload", time.Now().UnixNano())
		blob := bytes.Repeat([]byte(name), 70_000/len(name))
		path := "/v2/" + name + "/blobs/"
		resp, err := registry.api(nil).Try(http.MethodPost, path+"uploads/?digest="+digestOf(blob), bytes.NewReader(blob))
		if err == nil && resp.StatusCode == http.StatusCreated {
			w.uploads = append(w.uploads, path+digestOf(blob))
		}
	}
}

// findUploads returns an error unless a registry serves all blobs that breakLink has uploaded.
func (w *testbed) findUploads(registry *machine) error {
	client := registry.api(nil).Via(newPatientClient())
	for _, path := range w.uploads {
		if status := client.Status(http.MethodGet, path); status != http.StatusOK {
			return fmt.Errorf("%s: %s was acknowledged, but returns status %d", registry.name, path, status)
		}
	}
	return nil
}

// fillDisk shrinks the file system of a node to the size of its files for a while.
func (w *testbed) fillDisk(pause time.Duration, node *machine) {
	disk := filepath.Dir(node.data)
	resize := func(bytes uint64) error {
		return syscall.Mount("tmpfs", disk, "tmpfs", syscall.MS_REMOUNT, fmt.Sprint("size=", bytes))
	}
	// The kernel refuses the size if the files have grown in the meantime.
	require.Eventually(w.t, func() bool {
		var fs syscall.Statfs_t
		return syscall.Statfs(disk, &fs) == nil && resize((fs.Blocks-fs.Bfree)*uint64(fs.Bsize)) == nil
	}, startTimeout, time.Millisecond, "the disk cannot be shrunk")
	time.Sleep(pause)
	require.NoError(w.t, resize(diskSize))
}
