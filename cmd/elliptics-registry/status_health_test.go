package main

import (
	"context"
	"net"
	"net/http"
	"net/http/httptest"
	"path/filepath"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/elliptics"
	"github.com/elliptics-registry/elliptics-registry/internal/cli"
	"github.com/elliptics-registry/elliptics-registry/internal/cli/clitest"
	"github.com/elliptics-registry/elliptics-registry/internal/server/ready"
	"github.com/elliptics-registry/elliptics-registry/internal/server/servertest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/filetest"
)

// The "health" command prints the reason given by /readyz.
func TestHealthReasons(t *testing.T) {
	body, status := "", http.StatusOK
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		w.WriteHeader(status)
		_, _ = w.Write([]byte(body))
	}))
	defer server.Close()
	_, port, err := net.SplitHostPort(strings.TrimPrefix(server.URL, "http://"))
	require.NoError(t, err)

	body = `{"status":"ok","groups_needed":1,"groups":[{"group":1,"state":"up"}]}`
	require.Equal(t, clitest.Result{}, clitest.Run(t, "health", "--listen", port))
	require.JSONEq(t, body, clitest.Run(t, "health", "--listen", port, "--json").Out)

	body = `{"status":"degraded","groups_needed":1,"groups":[{"group":1,"state":"full"}],"reasons":["group 1 has no space left","only pulls work"]}`
	require.Equal(t, clitest.Result{Out: "degraded: group 1 has no space left; only pulls work\n"}, clitest.Run(t, "health", "--listen", port))

	status = http.StatusServiceUnavailable
	r := clitest.Run(t, "health", "--listen", port)
	r.ExpectError(t, cli.StatusProblems, "responds with 503 Service Unavailable: group 1 has no space left; only pulls work")
	r = clitest.Run(t, "health", "--listen", port, "--json").Expect(t, cli.StatusProblems)
	require.JSONEq(t, body, r.Out)
}

// The "health" command accepts the same --listen flag as "serve".
func TestHealthWithListen(t *testing.T) {
	server := httptest.NewServer(http.HandlerFunc(func(http.ResponseWriter, *http.Request) {}))
	defer server.Close()
	_, port, err := net.SplitHostPort(strings.TrimPrefix(server.URL, "http://"))
	require.NoError(t, err)
	clitest.MustRun(t, "health", "--listen", port)
	clitest.Run(t, "health", "--listen", "here").ExpectError(t, cli.StatusUsage, `--listen: bad value "here"`)

	server.Close()
	const hint = "; if \"serve\" runs with --listen, pass the same --listen to this command"
	t.Setenv("REGISTRY_HTTP_ADDR", "127.0.0.1:"+port)
	r := clitest.Run(t, "health")
	require.Contains(t, r.Message(t), "connection refused"+hint)
	require.NotContains(t, clitest.Run(t, "health", "--listen", port).Message(t), hint)
}

// The "health" command finds a registry by its data directory, whatever address the registry
// listens on.
func TestHealthOfDirectory(t *testing.T) {
	dir := t.TempDir()
	other := httptest.NewServer(http.HandlerFunc(func(http.ResponseWriter, *http.Request) {}))
	defer other.Close()
	t.Setenv("REGISTRY_HTTP_ADDR", strings.TrimPrefix(other.URL, "http://"))
	r := clitest.Run(t, "health", "--data", filepath.Join(dir, "dta"))
	require.Equal(t, cli.StatusUsage, r.Status, "another registry is healthy")
	require.Contains(t, r.Message(t), "no registry data")

	stop := servertest.Start(t, servertest.Default(t, dir)).Stop
	clitest.MustRun(t, "health", "--data", dir)

	written := filetest.Read(t, filepath.Join(dir, "registry.json"))
	stop()
	require.NoFileExists(t, filepath.Join(dir, "registry.json"))

	requireStopped := func() {
		r := clitest.Run(t, "health", "--data", dir)
		require.Equal(t, cli.StatusProblems, r.Status, "another registry is healthy")
		require.Contains(t, r.Message(t), "no registry is running on "+dir)
	}
	requireStopped()
	// A killed registry leaves registry.json behind, and another registry may take its address.
	taken := `{"network": "tcp", "address": "` + other.Listener.Addr().String() + `"}`
	filetest.Write(t, filepath.Join(dir, "registry.json"), taken)
	requireStopped()

	// If the next registry on the directory cannot replace the file, the command uses the
	// configured address.
	filetest.Write(t, filepath.Join(dir, "registry.json"), written)
	clitest.OnStore(t, dir, func(context.Context, *elliptics.Session) {
		clitest.MustRun(t, "health", "--data", dir)
	})
}

// A cluster member without a quorum still serves pulls, so only --quorum fails.
func TestHealthWithQuorum(t *testing.T) {
	server := httptest.NewServer(ready.Handler(func(context.Context) ready.Condition {
		return ready.Condition{Status: ready.StatusDegraded, NoQuorum: true, Reasons: []string{"no quorum"}}
	}))
	defer server.Close()
	address := server.Listener.Addr().String()
	clitest.MustRun(t, "health", "--listen", address)
	clitest.Run(t, "health", "--listen", address, "--quorum").ExpectError(t, cli.StatusProblems, "503 Service Unavailable: no quorum")
}
