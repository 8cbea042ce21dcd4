package server_test

import (
	"bufio"
	"context"
	"fmt"
	"io"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/sirupsen/logrus"
	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/elliptics/ellipticstest"
	"github.com/elliptics-registry/elliptics-registry/elliptics/node"
	"github.com/elliptics-registry/elliptics-registry/internal/backend"
	"github.com/elliptics-registry/elliptics-registry/internal/config"
	"github.com/elliptics-registry/elliptics-registry/internal/distribution/driverfs"
	"github.com/elliptics-registry/elliptics-registry/internal/distribution/upgrade"
	"github.com/elliptics-registry/elliptics-registry/internal/server"
	"github.com/elliptics-registry/elliptics-registry/internal/server/servertest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/filetest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/logtest"
)

func TestShutdownDrainsRequests(t *testing.T) {
	t.Parallel()
	r := configFile{http: "draintimeout: 1m", elliptics: oneGroup(t)}.start(t)
	feed, response := startPatch(t, startUpload(t, r.url))
	_, err := feed.Write(make([]byte, 100_000))
	require.NoError(t, err)
	r.Interrupt()
	requireSoon(t, func() bool {
		c, err := net.Dial("tcp", r.Addr().String())
		if err == nil {
			c.Close()
		}
		return err != nil
	}, "new connections are still taken")
	_, err = feed.Write(make([]byte, 1000))
	require.NoError(t, err)
	require.NoError(t, feed.Close())
	resp := <-response
	require.NotNil(t, resp)
	require.Equal(t, http.StatusAccepted, resp.StatusCode)
	require.Equal(t, "0-100999", resp.Header.Get("Range"))
}

func TestShutdownTimesOut(t *testing.T) {
	t.Parallel()
	r := configFile{http: "draintimeout: 200ms", elliptics: oneGroup(t)}.start(t)
	feed, response := startPatch(t, startUpload(t, r.url))
	_, err := feed.Write(make([]byte, 1000))
	require.NoError(t, err)
	r.stop() // returns although the request never finishes
	require.NoError(t, feed.Close())
	require.Nil(t, <-response)
}

func TestAddressInUse(t *testing.T) {
	t.Parallel()
	l, err := net.Listen("tcp", "127.0.0.1:0")
	require.NoError(t, err)
	defer l.Close()
	data := t.TempDir()
	s := configFile{http: "addr: " + l.Addr().String(), elliptics: "embedded: " + data}.load(t)
	_, err = server.New(context.Background(), s, log)
	require.ErrorContains(t, err, "http.addr: cannot listen on "+l.Addr().String())
	require.ErrorContains(t, err, "--listen")
	// The failed start has released the data directory.
	configFile{elliptics: "embedded: " + data}.start(t)
}

func TestDataDirectoryInUse(t *testing.T) {
	t.Parallel()
	data := t.TempDir()
	first := configFile{elliptics: "embedded: " + data}.start(t)
	blob := pushBlob(t, first.url, []byte("hello"))
	_, err := server.New(context.Background(), configFile{elliptics: "embedded: " + data}.load(t), log)
	var inUse *node.InUseError
	require.ErrorAs(t, err, &inUse)
	require.Equal(t, os.Getpid(), inUse.PID)
	require.ErrorContains(t, err, data)
	require.ErrorContains(t, err, first.Storage().Node.Remote())
	b := anonymous(t).Do("GET", blob, nil).Text()
	require.Equal(t, "hello", b)
}

// A command connects to the node of a running registry. If none is running, it opens the directory
// itself.
func TestOpenStorageBeside(t *testing.T) {
	t.Parallel()
	data := t.TempDir()
	s := configFile{elliptics: "embedded: " + data}.load(t)
	content := []byte("hello")
	find := func(beside bool) {
		st, closeStorage := servertest.OpenStorage(t, s.Storage)
		defer closeStorage()
		require.Equal(t, beside, st.Node == nil)
		records := st.Store()
		rec, err := records.Read(t.Context(), "blob:"+digestOf(content))
		require.NoError(t, err)
		require.Equal(t, content, rec.Inline)
	}
	r := run(t, s)
	require.Equal(t, "unix:"+filepath.Join(data, "node.sock"), r.Storage().Node.Remote(), "nothing that other users of the machine could connect to")
	blob := pushBlob(t, r.url, content)
	find(true)
	b := anonymous(t).Do("GET", blob, nil).Text()
	require.Equal(t, "hello", b, "the registry keeps serving")
	r.stop()
	find(false)
}

func TestToolWithoutStorage(t *testing.T) {
	t.Parallel()
	c := ellipticstest.Start(t)
	remote := c.Remote(0)
	c.Stop(0)
	st, err := backend.OpenForTool(t.Context(), configFile{elliptics: onCluster(c)}.load(t).Storage, log)
	require.NoError(t, err)
	defer func() { require.NoError(t, st.Close()) }()
	// Until the first attempt to connect has failed, the cause is "no answer yet".
	requireSoon(t, func() bool { return st.Client.Remotes()[0].Err != nil }, "the client does not try to connect")
	ctx, cancel := context.WithTimeout(context.Background(), 100*time.Millisecond)
	defer cancel()
	err = st.WaitForTool(ctx)
	require.ErrorContains(t, err, "no connection to "+remote+" (connection refused); start")
}

// If Elliptics servers store images in Distribution's layout, the registry refuses to serve them
// and leaves them unchanged. It serves them after the command that the error names has converted
// them.
func TestStorageOfDistributionOnCluster(t *testing.T) {
	t.Parallel()
	s := configFile{elliptics: oneGroup(t)}.load(t)
	st, closeStorage := servertest.OpenStorage(t, s.Storage)
	defer closeStorage()
	files := driverfs.New(st.Store())
	const tag, image = "/docker/registry/v2/repositories/app/_manifests/tags/v1/current/link", "sha256:12"
	require.NoError(t, files.Put(t.Context(), tag, []byte(image)))

	_, err := server.New(t.Context(), s, log)
	require.ErrorIs(t, err, upgrade.ErrNeeded)
	require.ErrorContains(t, err, "elliptics-registry import")
	b, err := files.Get(t.Context(), tag)
	require.NoError(t, err)
	require.Equal(t, image, string(b))

	c, err := upgrade.New(st.Store(), upgrade.Options{})
	require.NoError(t, err)
	r, err := c.Run(t.Context())
	require.NoError(t, err)
	require.Len(t, r.Problems, 1, "the tag points to nothing")
	run(t, s)
}

func TestUnknownKeysAreRefused(t *testing.T) {
	file := configFile{elliptics: "embedded: x\nchunksise: 1MiB", more: "helth: {}"}.write(t)
	_, err := config.Load(file)
	require.ErrorContains(t, err, file+":11: helth: unknown key; did you mean health?")
	require.NotContains(t, err.Error(), "of-the-test", "a secret of the file")
	file = configFile{elliptics: "embedded: x\nchunksise: 1MiB"}.write(t)
	_, err = config.Load(file)
	require.ErrorContains(t, err, file+":10: storage.elliptics.chunksise: unknown key; did you mean chunksize?")
}

// An upload started on one registry can be continued on another.
func TestUploadOnSeveralRegistries(t *testing.T) {
	t.Parallel()
	c := ellipticstest.Start(t, 1, 2, 3)
	one := configFile{elliptics: onCluster(c, 1, 2, 3)}.start(t)
	two := configFile{elliptics: onCluster(c, 1, 2, 3)}.start(t)
	content := random(300_000)
	location := startUpload(t, one.url)
	for i, r := range []*running{two, one, two} {
		location = strings.Replace(location, one.url, r.url, 1)
		resp := anonymous(t).Expect(http.StatusAccepted, "PATCH", location, content[i*100_000:(i+1)*100_000])
		location = strings.Replace(resp.Header.Get("Location"), r.url, one.url, 1)
	}
	dgst := digestOf(content)
	anonymous(t).Expect(http.StatusCreated, "PUT", location+"&digest="+dgst, nil)
	requireBlob(t, two.url+"/v2/hello/blobs/"+dgst, content)
}

// Files named in the configuration are checked before the storage is opened.
func TestFilesComeFirst(t *testing.T) {
	data := filepath.Join(t.TempDir(), "data")
	s := configFile{elliptics: "embedded: " + data}.load(t)
	s.Config.HTTP.TLS.Certificate, s.Config.HTTP.TLS.Key = "/no/such.pem", "/no/such.key" // as if deleted after the configuration was checked
	_, err := server.New(t.Context(), s, log)
	require.ErrorContains(t, err, "http.tls.certificate, http.tls.key: open /no/such.pem")
	_, err = os.Stat(data)
	require.ErrorIs(t, err, os.ErrNotExist)
}

// A registry starts with an old configuration file, and logs the ignored settings once.
func TestServeWithAnOldFile(t *testing.T) {
	c := ellipticstest.Start(t)
	s := servertest.Load(t, filetest.Temp(t, "config.yml", "dev:\n  storage: elliptics\n  elliptics_nodes: "+strings.Join(c.Remotes(), " ")+
		"\n  loglevel: error\n  bugsnag: a-secret\n  cache: {host: redis}\n"))
	s.Config.HTTP.Addr = "127.0.0.1:0"
	s.Config.Log.Level = "warn"
	s.Config.Log.AccessLog.Disabled = true
	var log logtest.Buffer
	logrus.SetOutput(&log)
	defer logrus.SetOutput(os.Stderr)
	address := run(t, s).url
	anonymous(t).Expect(200, "GET", address+"/v2/_catalog", nil)
	require.Equal(t, 1, strings.Count(log.String(), "ignored="), log.String())
	require.Contains(t, log.String(), "bugsnag: watch the log instead; cache: no cache is needed")
	require.NotContains(t, log.String(), "a-secret")
}

// countedBody adds the number of bytes that are read from a request body to n.
type countedBody struct {
	io.ReadCloser
	n *atomic.Int64
}

func (b countedBody) Read(p []byte) (int, error) {
	n, err := b.ReadCloser.Read(p)
	b.n.Add(int64(n))
	return n, err
}

// An upload interrupted by a shutdown resumes after the restart, from the last byte received.
func TestShutdownStoresReceivedBytes(t *testing.T) {
	t.Parallel()
	settings := configFile{http: "draintimeout: 10ms", elliptics: "embedded: " + t.TempDir()}
	var received atomic.Int64
	r := settings.start(t, func(s *server.Server) {
		next := s.Handler()
		s.SetHandler(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			r.Body = countedBody{r.Body, &received}
			next.ServeHTTP(w, r)
		}))
	})
	content := random(9 << 20)
	location := startUpload(t, r.url)
	feed, answered := startPatch(t, location)
	_, err := feed.Write(content[:7<<20])
	require.NoError(t, err)
	requireSoon(t, func() bool { return received.Load() == 7<<20 }, "the registry does not read the body")
	r.stop()
	require.NoError(t, feed.Close())
	<-answered

	again := settings.start(t)
	path := strings.TrimPrefix(location, r.url)
	resp := anonymous(t).Expect(http.StatusNoContent, "GET", again.url+path, nil)
	var last int
	_, err = fmt.Sscanf(resp.Header.Get("Range"), "0-%d", &last)
	require.NoError(t, err)
	require.Greater(t, last, 6<<20, "the received part of the upload is lost")
	anonymous(t).Expect(http.StatusAccepted, "PATCH", again.url+path, content[last+1:], "Content-Range", fmt.Sprintf("%d-%d", last+1, len(content)-1))
	anonymous(t).Expect(http.StatusCreated, "PUT", again.url+path+"&digest="+digestOf(content), nil)
	requireBlob(t, again.url+"/v2/hello/blobs/"+digestOf(content), content)
}

// A stalled upload is aborted after the configured timeout, and can be resumed.
func TestStallTimeout(t *testing.T) {
	t.Parallel()
	r := configFile{elliptics: "embedded: " + t.TempDir() + "\nstalltimeout: 300ms"}.start(t)
	location := startUpload(t, r.url)
	client, err := net.Dial("tcp", r.Addr().String())
	require.NoError(t, err)
	defer client.Close()
	require.NoError(t, client.SetDeadline(time.Now().Add(time.Minute)))
	// Send the header and the data in a single write, so that the timeout cannot expire between
	// them.
	_, err = fmt.Fprintf(client, "PATCH %s HTTP/1.1\r\nHost: localhost\r\nContent-Length: 2000\r\n\r\n%s", strings.TrimPrefix(location, r.url), make([]byte, 1000))
	require.NoError(t, err)
	aborted, err := http.ReadResponse(bufio.NewReader(client), nil)
	require.NoError(t, err)
	aborted.Body.Close()
	require.Equal(t, http.StatusRequestTimeout, aborted.StatusCode)
	resp := anonymous(t).Do("GET", location, nil)
	require.Equal(t, "0-999", resp.Header.Get("Range"))
}
