package main

import (
	"context"
	"io"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/elliptics"
	"github.com/elliptics-registry/elliptics-registry/internal/cli/clitest"
	"github.com/elliptics-registry/elliptics-registry/internal/cli/rootcmd"
	"github.com/elliptics-registry/elliptics-registry/internal/server/servertest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/longtest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/registrytest"
)

// If --listen has only a port, the registry listens on localhost.
func TestServeOnPort(t *testing.T) {
	t.Parallel()
	p := clitest.StartProgram(t, nil, "serve", "--listen", "0")
	require.Regexp(t, `push to    localhost:\d+,`, p.NextLine("push to"))
	p.Stop()
	require.DirExists(t, filepath.Join(p.Dir, "registry-data"))
}

// Traces can go to standard output instead of a collector.
func TestTracesOnConsole(t *testing.T) {
	t.Parallel()
	p := clitest.StartProgram(t, []string{"OTEL_TRACES_EXPORTER=console"}, "serve", "--listen", "0")
	address := regexp.MustCompile(`localhost:\d+`).FindString(p.NextLine("push to"))
	registrytest.New(t, "http://"+address).Do(http.MethodGet, "/v2/", nil)
	rest := p.Stop()
	require.Contains(t, rest, `"Name":"GET /v2/"`)
	require.Contains(t, rest, `"service.name":"elliptics-registry"`)
}

// When "serve" refuses to start, it prints the reason in one line and creates no files.
func TestRefusedStarts(t *testing.T) {
	busy, err := net.Listen("tcp", "127.0.0.1:0")
	require.NoError(t, err)
	defer busy.Close()
	taken := busy.Addr().String()
	for name, c := range map[string]struct {
		http   string // the http section of the configuration
		more   string // further configuration text
		listen string
		env    map[string]string
		want   string
	}{
		"port":       {listen: taken, want: "cannot listen on " + taken},
		"address":    {listen: "everywhere", want: `--listen: bad value "everywhere"`},
		"debug port": {http: "{addr: '127.0.0.1:0', debug: {addr: '" + taken + "'}}", want: "http.debug.addr: cannot listen on " + taken},
		"token": {http: "{addr: '127.0.0.1:0'}", more: "auth: {token: {realm: x, service: x, issuer: x, rootcertbundle: /dev/null}}",
			want: "auth.token.rootcertbundle: /dev/null holds no certificate"},
		"traces":      {listen: "127.0.0.1:0", env: map[string]string{"OTEL_TRACES_EXPORTER": "jaeger"}, want: `OTEL_TRACES_EXPORTER: invalid value "jaeger"; expected otlp, console, or none`},
		"protocol":    {listen: "127.0.0.1:0", env: map[string]string{"OTEL_TRACES_EXPORTER": "otlp", "OTEL_EXPORTER_OTLP_PROTOCOL": "http/json"}, want: `OTEL_EXPORTER_OTLP_PROTOCOL: bad value "http/json"; expected http/protobuf or grpc`},
		"certificate": {http: "{addr: '127.0.0.1:0', tls: {certificate: none.pem, key: none.pem}}", want: "none.pem: no such file"},
	} {
		t.Run(name, func(t *testing.T) {
			dir := t.TempDir()
			data := filepath.Join(dir, "data")
			args := []string{"serve", "--data", data, "--listen", c.listen}
			if c.http != "" {
				args = []string{"serve", "--config", clitest.ConfigOf(t, data, "http: "+c.http, c.more)}
			}
			for name, value := range c.env {
				t.Setenv(name, value)
			}
			r := clitest.Run(t, args...)
			require.NotZero(t, r.Status)
			require.Empty(t, r.Out)
			line := strings.Split(strings.TrimSpace(r.ErrOut), "\n")
			require.Contains(t, line[len(line)-1], c.want)
			require.Empty(t, clitest.ContentsOf(t, dir))
		})
	}
}

// The cluster flags are merged into the configuration.
func TestClusterFlags(t *testing.T) {
	t.Setenv("REGISTRY_STORAGE_ELLIPTICS_CLUSTERLISTEN", "127.0.0.1:0")
	r := clitest.Run(t, "serve", "--data", t.TempDir(), "--listen", "127.0.0.1:0", "--cluster", "one", "--secret", "none")
	require.Contains(t, r.Message(t), "the cluster secret file none does not exist")
}

// A signal during a slow startup causes a clean shutdown.
func TestStopWhileStarting(t *testing.T) {
	data := filepath.Join(t.TempDir(), "data")
	clitest.OnStore(t, data, func(ctx context.Context, s *elliptics.Session) {
		_, err := s.Write(ctx, s.Key("a record"), elliptics.Write{Data: [][]byte{[]byte("x")}})
		require.NoError(t, err)
	})
	for _, args := range [][]string{{"serve", "--listen", "0"}, {"node"}} {
		require.NoError(t, os.RemoveAll(filepath.Join(data, "group-1", "index"))) // force an index rebuild
		cmd := rootcmd.New()
		cmd.SetArgs(append(args, "--data", data))
		cmd.SetOut(io.Discard)
		stopped, stop := context.WithCancel(t.Context())
		stop()
		require.NoError(t, cmd.ExecuteContext(stopped), args)
	}
}

// A second registry on the same data directory reports that the first registry is running, rather
// than that the port is in use.
func TestServeTwice(t *testing.T) {
	data := t.TempDir()
	s := servertest.Default(t, data)
	r := clitest.Run(t, "serve", "--data", data, "--listen", servertest.Start(t, s).Addr().String())
	require.NotZero(t, r.Status)
	require.Contains(t, r.Message(t), "data directory "+data+" is in use")
}

// Other commands do not see the flag of a running cache, so their error says how to reach it.
func TestCommandsBesideServeMirror(t *testing.T) {
	longtest.Skip(t)
	t.Parallel()
	p := clitest.StartProgram(t, nil, "serve", "--mirror", "docker.io,ghcr.io", "--listen", "0", "--config", clitest.ConfigOf(t, "data"))
	defer p.Stop()
	url := "http://" + regexp.MustCompile(`localhost:\d+`).FindString(p.NextLine("pull from"))
	block := []string{"mirror", "block", "docker.io/library/app:1", "--data", filepath.Join(p.Dir, "data")}
	r := clitest.RunProgram(t, nil, block...)
	require.Equal(t, 2, r.Status)
	require.Contains(t, r.ErrOut, "REGISTRY_MIRROR_REGISTRIES")
	require.Contains(t, r.ErrOut, "http://localhost:5000")
	r = clitest.RunProgram(t, []string{"REGISTRY_MIRROR_REGISTRIES=docker.io,ghcr.io"}, block...)
	require.Zero(t, r.Status, r.ErrOut)
	require.Contains(t, clitest.MustRun(t, "mirror", "blocked", url).Out, "docker.io/library/app:1")
	clitest.MustRun(t, "mirror", "unblock", url, "docker.io/library/app:1")
}
