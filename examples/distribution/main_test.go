//go:build full

package main

import (
	"bytes"
	"io"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/distribution/distribution/v3/registry/auth"
	"github.com/opencontainers/go-digest"
	"github.com/stretchr/testify/require"
	"golang.org/x/crypto/bcrypt"

	"github.com/elliptics-registry/elliptics-registry/elliptics/ellipticstest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/envtest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/porttest"
)

// asProgram makes the test binary run main, which saves linking a second program.
const asProgram = "DISTRIBUTION_TEST_AS_PROGRAM"

func TestMain(m *testing.M) {
	if os.Getenv(asProgram) != "" {
		main()
		return
	}
	envtest.Clear()
	os.Exit(m.Run())
}

// start runs the program with a configuration, and returns the address that replaces port 5000.
func start(t *testing.T, text string) (address string) {
	program, err := os.Executable()
	require.NoError(t, err)
	address = porttest.Address(t)
	config := filepath.Join(t.TempDir(), "config.yml")
	require.NoError(t, os.WriteFile(config, []byte(strings.ReplaceAll(text, "127.0.0.1:5000", address)), 0o600))
	var log bytes.Buffer
	cmd := exec.Command(program, "serve", config)
	cmd.Env = append(os.Environ(), asProgram+"=1", "OTEL_TRACES_EXPORTER=none") // the default is a collector on localhost
	cmd.Stderr = &log
	require.NoError(t, cmd.Start())
	t.Cleanup(func() {
		require.NoError(t, cmd.Process.Kill())
		_ = cmd.Wait() // returns an error, because the process was killed
		if t.Failed() {
			t.Log(log.String())
		}
	})
	require.Eventually(t, func() bool { return status(t, "http://"+address+"/") != 0 }, 30*time.Second, 20*time.Millisecond)
	return address
}

// status returns the HTTP status of a GET, or 0 without a response.
func status(t *testing.T, url string) int {
	resp, err := http.Get(url)
	if err != nil {
		return 0
	}
	require.NoError(t, resp.Body.Close())
	return resp.StatusCode
}

// The program runs with its configuration and logins, and stores pushed data in Elliptics, where a
// second instance can read it.
func TestServesFromElliptics(t *testing.T) {
	c := ellipticstest.Start(t, 1)
	text, err := os.ReadFile("config.yml")
	require.NoError(t, err)
	hash, err := bcrypt.GenerateFromPassword([]byte("password"), bcrypt.MinCost)
	require.NoError(t, err)
	users := filepath.Join(t.TempDir(), "users")
	require.NoError(t, os.WriteFile(users, append([]byte("alice:"), hash...), 0o600))
	text = append(text, "auth: {htpasswd: {realm: test, path: '"+users+"'}}\n"...)

	serve := func() string {
		address := start(t, strings.ReplaceAll(string(text), "127.0.0.1:1025:2", c.Remote(0)))
		require.Equal(t, http.StatusUnauthorized, status(t, "http://"+address+"/v2/_catalog"))
		return "http://alice:password@" + address
	}

	content := []byte("a layer")
	dgst := digest.FromBytes(content).String()
	first := serve()
	resp, err := http.Post(first+"/v2/hello/blobs/uploads/", "", nil)
	require.NoError(t, err)
	resp.Body.Close()
	require.Equal(t, http.StatusAccepted, resp.StatusCode)
	put, err := http.NewRequest(http.MethodPut, resp.Header.Get("Location")+"&digest="+dgst, bytes.NewReader(content))
	require.NoError(t, err)
	put.SetBasicAuth("alice", "password")
	resp, err = http.DefaultClient.Do(put)
	require.NoError(t, err)
	resp.Body.Close()
	require.Equal(t, http.StatusCreated, resp.StatusCode)

	resp, err = http.Get(serve() + "/v2/hello/blobs/" + dgst)
	require.NoError(t, err)
	defer resp.Body.Close()
	b, err := io.ReadAll(resp.Body)
	require.NoError(t, err)
	require.Equal(t, content, b)
}

func TestTokenLoginsAreLinked(t *testing.T) {
	_, err := auth.GetAccessController("token", nil)
	require.ErrorContains(t, err, "realm")
}

func TestManualShowsThisProgram(t *testing.T) {
	source, err := os.ReadFile("main.go")
	require.NoError(t, err)
	manual, err := os.ReadFile("../../docs/elliptics/distribution.md")
	require.NoError(t, err)
	_, program, _ := strings.Cut(string(source), "\npackage main\n")
	require.Contains(t, string(manual), "```go\npackage main\n"+program+"```")
}
