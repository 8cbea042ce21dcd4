//go:build e2e

package e2e

import (
	"os"
	"path/filepath"
	"regexp"
	"sync/atomic"
	"testing"

	"github.com/stretchr/testify/require"
)

func TestBucketOutlivesDisk(t *testing.T) {
	t.Parallel()
	forEachS3Server(t, func(t *testing.T, s *s3Server) {
		w := newTestbed(t, "elliptics-registry", 0)
		m := &machine{name: "server", listen: "127.0.0.1:" + freePort(t), data: filepath.Join(t.TempDir(), "data")}
		m.args = []string{"serve", "--listen", m.listen, "--bucket", bucketURL, "--config", writeConfig(t, "embedded: "+m.data)}
		w.registries[0], w.env = m, s.env(s.writer)
		w.start(m)
		checkRecovery(t, s, w, m)
	})
}

func TestBucketOutlivesClusterDisks(t *testing.T) {
	t.Parallel()
	s := startGarage(t) // TestBucketOutlivesDisk covers both kinds of server.
	w := newFormed(t, "elliptics-registry", 0)
	w.env = s.env(s.writer)
	for _, m := range w.registries {
		m.with("--bucket", bucketURL)
	}
	w.start(w.registries[:]...)
	w.awaitComplete()
	checkRecovery(t, s, w, w.registries[:]...)
}

var (
	uploadPart     = regexp.MustCompile(`^PUT /\S+\?partNumber=`)
	completeUpload = regexp.MustCompile(`^POST /\S+\?uploadId=`)
)

// checkRecovery cuts off the bucket and kills each machine while clients push. After a sync, it
// destroys every disk. The restored registry must serve all images acknowledged before the sync.
func checkRecovery(t *testing.T, s *s3Server, w *testbed, machines ...*machine) {
	var addresses []string
	for _, m := range machines {
		addresses = append(addresses, m.listen)
	}
	signed, large := newTaggedImage("shop/app", "1.0", 1000), newTaggedImage("shop/app", "large", multipartSize)
	require.NoError(t, signed.push(addresses[0]))
	verify := signWithCosign(t, addresses[0], signed)
	load := startPushLoad(t, addresses...)
	load.awaitPushes()

	// The outage begins just before the last request of the multipart upload.
	var parts atomic.Int64
	var interrupted atomic.Bool
	s.link.tap.Store(new(func(request []byte) {
		if uploadPart.Match(request) {
			parts.Add(1)
		} else if completeUpload.Match(request) && !interrupted.Swap(true) {
			s.link.set(linkState{cut: true})
		}
	}))
	require.NoError(t, large.push(addresses[0]))
	out, status := w.tool(0, "bucket", "sync")
	require.NotZero(t, status, out)
	require.Contains(t, out, "cannot reach http://"+s.link.addr)
	load.awaitPushes()
	requireImages(t, machines[0].process, large)

	for _, m := range machines {
		w.kill(0, m)
		load.awaitPushes()
	}
	s.link.set(linkState{})
	acknowledged := append(load.acknowledged(), signed, large)
	out, status = w.tool(len(machines)-1, "bucket", "sync")
	require.Zero(t, status, out)
	for _, m := range machines {
		m.kill()
	}
	load.stop()
	require.EqualValues(t, 3, parts.Load(), "the next process resumes the multipart upload")
	for _, m := range machines {
		require.NoError(t, os.RemoveAll(m.data))
	}

	data := filepath.Join(t.TempDir(), "data")
	out, err := command(t, w.env, "elliptics-registry", "restore", bucketURL, "--data", data, "--claim")
	t.Logf("%d images were acknowledged before the sync\n%s", len(acknowledged), out)
	// The status is 1 if a later snapshot names images whose upload the kill has interrupted.
	require.Contains(t, []int{0, 1}, exitStatus(err), "%v", err)
	restored := startWith(t, w.env, registryLine, "serve", "--data", data, "--bucket", bucketURL, "--listen", "127.0.0.1:0")
	requireImages(t, restored, acknowledged...)
	require.NoError(t, verify(restored.addr, signed))
	require.Error(t, verify(restored.addr, large), "it is not signed")

	// The restored registry continues the backup.
	require.NoError(t, newTaggedImage("shop/app", "2.0", 1000).push(restored.addr))
	require.Contains(t, must(t, w.env, "elliptics-registry", "bucket", "sync", "--data", data), "in sync")
}
