package main

import (
	"bytes"
	"context"
	"errors"
	"flag"
	"os"
	"os/exec"
	"runtime/debug"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/sirupsen/logrus"
	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/admin/htpasswd"
	"github.com/elliptics-registry/elliptics-registry/internal/base/envtest"
	"github.com/elliptics-registry/elliptics-registry/internal/base/fsync"
	"github.com/elliptics-registry/elliptics-registry/internal/base/memory"
	"github.com/elliptics-registry/elliptics-registry/internal/base/secrettest"
	"github.com/elliptics-registry/elliptics-registry/internal/engine"
	"github.com/elliptics-registry/elliptics-registry/internal/server"
	"github.com/elliptics-registry/elliptics-registry/internal/store/kv/kvtest"
	"github.com/elliptics-registry/elliptics-registry/internal/store/timescale"
)

// asProgram is the environment variable that makes the test binary run main.
const asProgram = "ELLIPTICS_REGISTRY_TEST_AS_PROGRAM"

func TestMain(m *testing.M) {
	fsync.SkipInTests()
	engine.LimitReserveInTests()
	htpasswd.LowerCostInTests()
	// On a store that garbage collection has never visited, commands look up its work lists for
	// every hour since timescale.Epoch. Move the epoch forward to save time. This is safe, because
	// no store in these tests is older than the oldest archive in testdata/stores.
	timescale.Epoch = time.Date(2026, 12, 19, 0, 0, 0, 0, time.UTC)
	// "mirror block" waits several seconds for running registries to notice the block. No test
	// depends on that wait.
	awaitBlocks = func(context.Context) error { return nil }
	if os.Getenv(asProgram) != "" {
		memory.TuneCollector()
		os.Exit(run(os.Args[1:]))
	}
	// Run several tests in parallel, because they mostly wait for other processes. A -parallel flag
	// on the command line overrides this value.
	_ = flag.Set("test.parallel", "12")
	envtest.Clear()
	_ = os.Unsetenv("SSL_CERT_FILE") // Every new S3 client would parse this file again.
	debug.SetGCPercent(400)
	debug.SetMemoryLimit(512 << 20)
	kvtest.UseLargeStacks()
	os.Exit(m.Run())
}

// commandTimeout ends a command that hangs. With the race detector, "cluster recover" alone can
// take a minute.
const commandTimeout = 5 * time.Minute

// program returns a command that runs the program with args in an isolated environment. The process
// is killed at the end of the test.
func program(t *testing.T, env []string, args ...string) *exec.Cmd {
	t.Helper()
	exe, err := os.Executable()
	require.NoError(t, err)
	ctx, cancel := context.WithTimeout(t.Context(), commandTimeout)
	t.Cleanup(cancel)
	cmd := exec.CommandContext(ctx, exe, args...)
	cmd.Dir = t.TempDir()
	cmd.Env = append(environment(cmd.Dir), env...)
	return cmd
}

// environment returns the environment for a child process, including the test's clock setting (see
// tools/clock).
func environment(home string) []string {
	env := []string{asProgram + "=1", "HOME=" + home, "PATH=" + os.Getenv("PATH"), "TMPDIR=" + os.TempDir(), "TERM=xterm"}
	if offset, ok := os.LookupEnv("CLOCK_OFFSET"); ok {
		env = append(env, "CLOCK_OFFSET="+offset)
	}
	return env
}

// result holds the exit status and output of a run without a terminal.
type result struct {
	status      int
	out, errOut string
}

// runProgram runs the program without a terminal.
func runProgram(t *testing.T, env []string, args ...string) result {
	t.Helper()
	cmd := program(t, env, args...)
	var out, errOut bytes.Buffer
	cmd.Stdout, cmd.Stderr = &out, &errOut
	return result{status(t, cmd.Run()), out.String(), errOut.String()}.withoutSecrets(t)
}

// logging serializes commands that run in the test process, because they share the global logger.
var logging sync.Mutex

// runCommand runs a command in the test process, which is much faster than starting a child
// process.
func runCommand(t *testing.T, args ...string) result {
	t.Helper()
	var out, errOut bytes.Buffer
	root := command()
	root.SetOut(&out)
	root.SetErr(&errOut)
	logging.Lock()
	defer logging.Unlock()
	ctx, cancel := context.WithTimeout(t.Context(), commandTimeout)
	defer cancel()
	status := execute(ctx, root, args)
	logrus.SetOutput(os.Stderr)
	return result{status, out.String(), errOut.String()}.withoutSecrets(t)
}

// mustRun is like runCommand, and requires that the command succeeds.
func mustRun(t *testing.T, args ...string) result {
	t.Helper()
	r := runCommand(t, args...)
	require.Zero(t, r.status, "%s: %s%s", args, r.out, r.errOut)
	return r
}

// reloadServer reloads a server in the test process. That sets the level of the global logger,
// which would silence the warnings of another test's command.
func reloadServer(t *testing.T, s *server.Server) {
	t.Helper()
	logging.Lock()
	defer logging.Unlock()
	require.NoError(t, s.Reload())
}

// withoutSecrets fails the test if the command has printed a secret, and returns r.
func (r result) withoutSecrets(t *testing.T) result {
	t.Helper()
	secrettest.CheckOutput(t, "standard output", r.out)
	secrettest.CheckLog(t, "standard error", r.errOut)
	return r
}

func status(t *testing.T, err error) int {
	t.Helper()
	var exit *exec.ExitError
	if !errors.As(err, &exit) {
		require.NoError(t, err)
		return 0
	}
	return exit.ExitCode()
}

// message requires standard error to hold exactly one line, and returns it.
func (r result) message(t *testing.T) string {
	t.Helper()
	require.Equal(t, 1, strings.Count(r.errOut, "\n"), "one line: %s", r.errOut)
	line, ok := strings.CutPrefix(r.errOut, "elliptics-registry: ")
	require.True(t, ok, r.errOut)
	return strings.TrimSuffix(line, "\n")
}

// setForTest changes a global variable until the end of a test, which must not be parallel.
func setForTest(t *testing.T, variable *string, value string) {
	before := *variable
	t.Cleanup(func() { *variable = before })
	*variable = value
}
