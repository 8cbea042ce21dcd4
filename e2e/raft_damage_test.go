//go:build e2e

package e2e

import (
	"bytes"
	"io"
	"os"
	"path/filepath"
	"syscall"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
)

// flip finds the given data in a machine's segment files, and changes one byte in the middle of
// that data.
func (m *machine) flip(t *testing.T, data []byte) {
	t.Helper()
	files, err := filepath.Glob(filepath.Join(m.data, "*", "*.seg"))
	require.NoError(t, err)
	needle, found := data[len(data)/2:][:64], 0
	for _, file := range files {
		b, err := os.ReadFile(file)
		require.NoError(t, err)
		f, err := os.OpenFile(file, os.O_WRONLY, 0)
		require.NoError(t, err)
		for at := bytes.Index(b, needle); at >= 0; at = bytes.Index(b, needle) {
			b[at]++
			_, err = f.WriteAt(b[at:at+1], int64(at))
			require.NoError(t, err)
			found++
		}
		require.NoError(t, f.Close())
	}
	require.Positive(t, found, m.name)
}

// Both pulls and the "scrub" command repair a machine's data from another machine, as long as one
// of the three copies is intact.
func TestDamageOnMachines(t *testing.T) {
	t.Parallel()
	w := startFormed(t, "elliptics-registry", 1)
	one, two, three := w.registries[0], w.registries[1], w.registries[2]
	for i, size := range []int64{20_000, 3 << 20} { // inline in a record, and in a chunk
		data, err := io.ReadAll(content(byte(i+1), size))
		require.NoError(t, err)
		digest := mustPushBlob(t, one.process, "app", content(byte(i+1), size))
		w.requireEverywhere(digest, size)

		one.flip(t, data)
		two.flip(t, data)
		requireBlob(t, one.process, "app", digest, size)
		w.mustToolOn(1, "scrub")
		one.flip(t, data) // now only the copies that scrub repaired are intact
		three.flip(t, data)
		w.requireEverywhere(digest, size)
	}
}

// A machine that cannot tell which record it has lost refuses to start, because clients and garbage
// collection would see a different state on this machine than on the other machines.
func TestUnknownLossOnAMachine(t *testing.T) {
	t.Parallel()
	w := startFormed(t, "elliptics-registry", 1)
	m := w.registries[0]
	digest := mustPushBlob(t, m.process, "app", content(1, 1000))
	m.kill()
	files, err := filepath.Glob(filepath.Join(m.data, "*", "*.seg"))
	require.NoError(t, err)
	b, err := os.ReadFile(files[0])
	require.NoError(t, err)
	b[20]++ // in the key of the first frame
	require.NoError(t, os.WriteFile(files[0], b, 0o600))
	require.NoError(t, os.RemoveAll(filepath.Join(filepath.Dir(files[0]), "index")))
	w.begin(m)
	err = m.await()
	require.ErrorContains(t, err, "run cluster rejoin --export DIRECTORY here")
	require.NotContains(t, err.Error(), "--accept-loss")
	must(t, nil, w.program, "cluster", "rejoin", "--export", filepath.Join(t.TempDir(), "rescued"), "--data", m.data)
	w.start(m)
	requireBlob(t, m.process, "app", digest, 1000)
}

// startOnFaultyDisk starts a cluster whose first machine has a disk that can fail.
func startOnFaultyDisk(t *testing.T) (*testbed, *machine, *faultyDisk) {
	w := newFormed(t, "elliptics-registry", 1)
	m := w.registries[0]
	disk := mountFaulty(t, t.TempDir())
	require.NoError(t, os.Mkdir(filepath.Join(disk.mount, "data"), 0o700))
	require.NoError(t, os.RemoveAll(m.data))
	require.NoError(t, os.Symlink(filepath.Join(disk.mount, "data"), m.data))
	w.start(w.registries[:]...)
	w.awaitComplete()
	return w, m, disk
}

// dropCache makes a machine read its segments from the faulty disk again. FUSE drops the cached
// pages of a file whenever the file is opened.
func (m *machine) dropCache(t *testing.T) {
	files, err := filepath.Glob(filepath.Join(m.data, "*", "*.seg"))
	assert.NoError(t, err)
	for _, file := range files {
		f, err := os.Open(file)
		if assert.NoError(t, err) {
			assert.NoError(t, f.Close())
		}
	}
}

// requireStatus calls the given function repeatedly, until the cluster status on the second machine
// contains all of the texts.
func (w *testbed) requireStatus(work func(), texts ...string) {
	w.t.Helper()
	require.EventuallyWithT(w.t, func(t *assert.CollectT) {
		work()
		out, _ := w.tool(1, "cluster", "status")
		for _, text := range texts {
			assert.Contains(t, out, text)
		}
	}, 2*time.Minute, 500*time.Millisecond)
}

// Reads of bad sectors fail with an error, rather than returning wrong bytes. The machine then
// fetches the affected data from its peers.
func TestBadSectorsOnAMachine(t *testing.T) {
	t.Parallel()
	w, m, disk := startOnFaultyDisk(t)
	sizes := map[string]int64{}
	for i, size := range []int64{20_000, 3 << 20} { // inline in a record, and in a chunk
		digest := mustPushBlob(t, m.process, "app", content(byte(i+1), size))
		w.requireEverywhere(digest, size)
		sizes[digest] = size
	}

	disk.fail(diskFault{Ops: "read", Match: segments, Below: 2 << 20, Errno: syscall.EIO})
	m.dropCache(t)
	for digest, size := range sizes {
		requireBlob(t, m.process, "app", digest, size)
	}
	requireLog(t, m.process, "replaced a damaged chunk")
	requireLog(t, m.process, "replaced a damaged record")
	w.mustToolOn(0, "scrub")
	w.mustToolOn(0, "fsck", "--digests")
	w.requireStatus(func() {}, "disk read errors: ", "Any one machine can fail")

	// When every read fails, the cluster status no longer counts the machine as working.
	disk.fail(diskFault{Ops: "read", Match: segments, Errno: syscall.EIO})
	w.requireStatus(func() {
		for range 20 {
			for digest := range sizes {
				m.dropCache(t)
				_, _, _ = pullBlob(m.process, "app", digest)
			}
		}
	}, `One more failure can stop the cluster. Repair the disk of "`+w.names[0])
	disk.heal()
	m.stop()
	disk.unmount()
}

// The cluster status names a machine whose disk hangs. The machine recovers when the disk does.
func TestHungDiskOnAMachine(t *testing.T) {
	t.Parallel()
	for _, op := range []string{"sync", "read"} {
		t.Run(op, func(t *testing.T) {
			t.Parallel()
			w, m, disk := startOnFaultyDisk(t)
			digest := mustPushBlob(t, m.process, "app", content(1, 100_000))
			work := func() { _, _ = pushBlob(w.registries[1].process, "app", content(2, 100_000)) }
			if op == "read" { // the hang must be detected without any write
				w.requireEverywhere(digest, 100_000)
				m.dropCache(t)
				work = func() { _, _, _ = pullBlob(m.process, "app", digest) }
			}
			disk.fail(diskFault{Ops: op, Match: segments, Delay: 5 * time.Minute})
			w.requireStatus(work, "storage failed: the disk does not answer", `One more failure can stop the cluster. Repair the disk of "`+w.names[0])
			requireLog(t, m.process, "the disk of a machine of the cluster is failing")
			disk.heal()
			w.awaitComplete()
			w.requireEverywhere(digest, 100_000)
			m.stop()
			disk.unmount()
		})
	}
}

// A pull gets a chunk from another machine if the local read hangs.
func TestHungSectorsOnAMachine(t *testing.T) {
	t.Parallel()
	const size = 400_000
	w, m, disk := startOnFaultyDisk(t)
	digest := mustPushBlob(t, m.process, "app", content(1, size))
	w.requireEverywhere(digest, size)
	m.dropCache(t)
	disk.fail(diskFault{Ops: "read", Match: segments, Below: size, Delay: 5 * time.Minute}) // the records come after the chunk, and stay readable
	requireBlob(t, m.process, "app", digest, size)
	disk.heal()
	m.stop()
	disk.unmount()
}
