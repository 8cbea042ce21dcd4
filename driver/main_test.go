package driver_test

import (
	"context"
	"flag"
	"fmt"
	"io"
	"maps"
	"math/rand/v2"
	"net/http"
	"slices"
	"sync/atomic"
	"testing"
	"time"

	storagedriver "github.com/distribution/distribution/v3/registry/storage/driver"
	"github.com/distribution/distribution/v3/registry/storage/driver/factory"
	"github.com/stretchr/testify/require"
	"go.uber.org/goleak"

	"github.com/elliptics-registry/elliptics-registry/driver"
	"github.com/elliptics-registry/elliptics-registry/elliptics/ellipticstest"
	"github.com/elliptics-registry/elliptics-registry/elliptics/node"
	"github.com/elliptics-registry/elliptics-registry/elliptics/wire"
	"github.com/elliptics-registry/elliptics-registry/internal/base/fsync"
	"github.com/elliptics-registry/elliptics-registry/internal/engine"
	"github.com/elliptics-registry/elliptics-registry/internal/images/imagestest"
	"github.com/elliptics-registry/elliptics-registry/internal/store/kv/kvtest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/envtest"
)

// TestMain leaves the garbage collector at its default setting. Distribution's suite keeps a buffer
// of 128 MiB, which already makes collections rare, and a larger heap would only cause page faults.
func TestMain(m *testing.M) {
	envtest.Clear()
	imagestest.StartEpochNow()
	fsync.SkipInTests()
	engine.LimitReserveInTests()
	// Most tests spend most of their time waiting, so run several in parallel. A -parallel flag on
	// the command line overrides this.
	_ = flag.Set("test.parallel", "8")
	kvtest.UseLargeStacks()
	goleak.VerifyTestMain(m, goleak.IgnoreCurrent(), goleak.IgnoreTopFunction("github.com/docker/go-events.(*Broadcaster).run")) // leaked by Distribution's app
}

// waitTimeout is long because the machine may be busy. No test waits for it, since stopped nodes
// refuse connections immediately.
const waitTimeout = "30s"

// registryContext makes the factory select mode Serve, as Distribution's application does.
type registryContext struct {
	context.Context
	http.Handler
}

// open creates a driver on a test cluster from configuration parameters.
func open(t testing.TB, c *ellipticstest.Cluster, parameters map[string]any) *driver.Driver {
	t.Helper()
	return openNodes(t, c.Remotes(), parameters)
}

func openNodes(t testing.TB, remotes []string, parameters map[string]any) *driver.Driver {
	t.Helper()
	m := map[string]any{"nodes": remotes, "waittimeout": waitTimeout, "checktimeout": "1s"}
	maps.Copy(m, parameters)
	made, err := factory.Create(registryContext{Context: context.Background()}, driver.Name, m)
	require.NoError(t, err)
	d := made.(*driver.Driver)
	t.Cleanup(func() { require.NoError(t, d.Close()) })
	return d
}

// countRequests returns a counter of the requests that node 0 receives from now on with one of the
// given commands. It omits requests for the topology logs and the disk markers, which the driver
// rereads periodically.
func countRequests(c *ellipticstest.Cluster, commands ...wire.Command) *atomic.Int64 {
	logs := []wire.ID{wire.HashID("DOCKER", "routes:"), wire.HashID("DOCKER", "disk:"), wire.HashID("", "elliptics-registry:departures")}
	n := new(atomic.Int64)
	c.FailIf(0, -1, node.Fault{}, func(h wire.Header) bool {
		if slices.Contains(commands, h.Command) && !slices.Contains(logs, h.ID) {
			n.Add(1)
		}
		return false
	})
	return n
}

// put writes small files whose content is their path.
func put(t testing.TB, d storagedriver.StorageDriver, paths ...string) {
	t.Helper()
	for _, p := range paths {
		require.NoError(t, d.PutContent(context.Background(), p, []byte(p)))
	}
}

// get returns the content of a file.
func get(t testing.TB, d storagedriver.StorageDriver, path string) []byte {
	t.Helper()
	b, err := d.GetContent(context.Background(), path)
	require.NoError(t, err)
	return b
}

func listOf(t testing.TB, d storagedriver.StorageDriver, dir string) []string {
	t.Helper()
	paths, err := d.List(t.Context(), dir)
	require.NoError(t, err)
	return paths
}

// random returns n bytes that depend only on the seed.
func random(seed uint64, n int) []byte {
	b := make([]byte, n)
	_, _ = rand.NewChaCha8([32]byte{byte(seed), byte(seed >> 8)}).Read(b)
	return b
}

// missing returns the error for a path that does not exist. Distribution checks the type of the
// error, so the error must not be wrapped.
func missing(path string) error {
	return storagedriver.PathNotFoundError{Path: path, DriverName: driver.Name}
}

// writer opens a writer.
func writer(t testing.TB, d storagedriver.StorageDriver, path string, appending bool) storagedriver.FileWriter {
	t.Helper()
	w, err := d.Writer(context.Background(), path, appending)
	require.NoError(t, err)
	return w
}

// write writes all of b.
func write(t testing.TB, w io.Writer, b []byte) {
	t.Helper()
	n, err := w.Write(b)
	require.NoError(t, err)
	require.Equal(t, len(b), n)
}

// upload returns the path of a file of an upload.
func upload(n int, file string) string {
	const uploads = "/docker/registry/v2/repositories/hello/_uploads/"
	path := uploads + fmt.Sprintf("01890a5d-ac96-774b-bcce-b302099a8%03d", n)
	if file == "" {
		return path
	}
	return path + "/" + file
}

// begin starts an upload as the registry does for a POST.
func begin(t testing.TB, d storagedriver.StorageDriver, n int) {
	t.Helper()
	ctx := context.Background()
	require.NoError(t, d.PutContent(ctx, upload(n, "startedat"), []byte(time.Now().Format(time.RFC3339))))
	w := writer(t, d, upload(n, "data"), false)
	require.NoError(t, d.PutContent(ctx, upload(n, "hashstates/sha256/0"), []byte("state of nothing")))
	require.NoError(t, w.Close())
}
