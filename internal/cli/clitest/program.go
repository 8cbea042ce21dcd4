package clitest

import (
	"bytes"
	"context"
	"errors"
	"flag"
	"os"
	"os/exec"
	"path/filepath"
	"runtime/debug"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/sirupsen/logrus"
	"github.com/spf13/cobra"
	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/elliptics"
	"github.com/elliptics-registry/elliptics-registry/internal/admin/htpasswd"
	"github.com/elliptics-registry/elliptics-registry/internal/base/fsync"
	"github.com/elliptics-registry/elliptics-registry/internal/base/memory"
	"github.com/elliptics-registry/elliptics-registry/internal/cli/mirrorcmd"
	"github.com/elliptics-registry/elliptics-registry/internal/cli/rootcmd"
	"github.com/elliptics-registry/elliptics-registry/internal/engine"
	"github.com/elliptics-registry/elliptics-registry/internal/server"
	"github.com/elliptics-registry/elliptics-registry/internal/server/servertest"
	"github.com/elliptics-registry/elliptics-registry/internal/store/kv/kvtest"
	"github.com/elliptics-registry/elliptics-registry/internal/store/timescale"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/envtest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/secrettest"
)

// asProgram is the environment variable that makes the test binary run main.
const asProgram = "ELLIPTICS_REGISTRY_TEST_AS_PROGRAM"

// Main runs the tests of a package, or the program if Program has started the test binary.
func Main(m *testing.M) {
	fsync.SkipInTests()
	engine.LimitReserveInTests()
	htpasswd.LowerCostInTests()
	// On a store that garbage collection has never visited, commands look up its work lists for
	// every hour since timescale.Epoch. Move the epoch forward to save time. This is safe, because
	// no store in these tests is older than the oldest archive in testdata/stores.
	timescale.Epoch = time.Date(2026, 12, 19, 0, 0, 0, 0, time.UTC)
	// "mirror block" waits several seconds for running registries to notice the block. No test
	// depends on that wait.
	mirrorcmd.AwaitBlocks = func(context.Context) error { return nil }
	if os.Getenv(asProgram) != "" {
		memory.TuneCollector()
		os.Exit(rootcmd.Run(os.Args[1:]))
	}
	// Run several tests in parallel, because they mostly wait for other processes. A -parallel flag
	// on the command line overrides this value.
	_ = flag.Set("test.parallel", "12")
	envtest.Clear()
	_ = os.Unsetenv("SSL_CERT_FILE") // Every new S3 client would parse this file again.
	debug.SetGCPercent(400)
	debug.SetMemoryLimit(3 << 30) // The long tests keep up to 1.5 GB, and thrash near the limit.
	kvtest.UseLargeStacks()
	os.Exit(m.Run())
}

// commandTimeout ends a command that hangs. With the race detector, "cluster recover" alone can
// take a minute.
const commandTimeout = 5 * time.Minute

// Program returns a command that runs the program with args in an isolated environment. The process
// is killed at the end of the test.
func Program(t *testing.T, env []string, args ...string) *exec.Cmd {
	t.Helper()
	exe, err := os.Executable()
	require.NoError(t, err)
	ctx, cancel := context.WithTimeout(t.Context(), commandTimeout)
	t.Cleanup(cancel)
	cmd := exec.CommandContext(ctx, exe, args...)
	cmd.Dir = t.TempDir()
	cmd.Env = append(Environment(cmd.Dir), env...)
	return cmd
}

// Environment returns the environment for a child process, including the test's clock setting (see
// tools/clock) and its directory for coverage data.
func Environment(home string) []string {
	env := []string{asProgram + "=1", "HOME=" + home, "PATH=" + os.Getenv("PATH"), "TMPDIR=" + os.TempDir(), "TERM=xterm"}
	for _, name := range []string{"CLOCK_OFFSET", "GOCOVERDIR"} {
		if value, ok := os.LookupEnv(name); ok {
			env = append(env, name+"="+value)
		}
	}
	return env
}

// Result holds the exit status and output of a run without a terminal.
type Result struct {
	Status      int
	Out, ErrOut string
}

// RunProgram runs the program without a terminal.
func RunProgram(t *testing.T, env []string, args ...string) Result {
	t.Helper()
	cmd := Program(t, env, args...)
	var out, errOut bytes.Buffer
	cmd.Stdout, cmd.Stderr = &out, &errOut
	return Result{ExitStatus(t, cmd.Run()), out.String(), errOut.String()}.WithoutSecrets(t)
}

// Logging serializes commands that run in the test process, because they share the global logger.
var Logging sync.Mutex

// Run runs a command in the test process, which is much faster than starting a child
// process.
func Run(t *testing.T, args ...string) Result {
	t.Helper()
	var out, errOut bytes.Buffer
	root := rootcmd.New()
	defer release(root)
	root.SetOut(&out)
	root.SetErr(&errOut)
	Logging.Lock()
	defer Logging.Unlock()
	ctx, cancel := context.WithTimeout(t.Context(), commandTimeout)
	defer cancel()
	status := rootcmd.Execute(ctx, root, args)
	logrus.SetOutput(os.Stderr)
	return Result{status, out.String(), errOut.String()}.WithoutSecrets(t)
}

// release lets the garbage collector free a tree of commands. Cobra keeps each flag's completion
// function in a global map, through which the whole tree would stay reachable.
func release(cmd *cobra.Command) {
	for _, sub := range cmd.Commands() {
		release(sub)
	}
	cmd.ResetCommands()
	cmd.ResetFlags()
}

// MustRun is like Run, and requires that the command succeeds.
func MustRun(t *testing.T, args ...string) Result {
	t.Helper()
	r := Run(t, args...)
	require.Zero(t, r.Status, "%s: %s%s", args, r.Out, r.ErrOut)
	return r
}

// ReloadServer reloads a server in the test process. That sets the level of the global logger,
// which would silence the warnings of another test's command.
func ReloadServer(t *testing.T, s *server.Server) {
	t.Helper()
	Logging.Lock()
	defer Logging.Unlock()
	require.NoError(t, s.Reload())
}

// WithoutSecrets fails the test if the command has printed a secret, and returns r.
func (r Result) WithoutSecrets(t *testing.T) Result {
	t.Helper()
	secrettest.CheckOutput(t, "standard output", r.Out)
	secrettest.CheckLog(t, "standard error", r.ErrOut)
	return r
}

func ExitStatus(t *testing.T, err error) int {
	t.Helper()
	exit, ok := errors.AsType[*exec.ExitError](err)
	if !ok {
		require.NoError(t, err)
		return 0
	}
	return exit.ExitCode()
}

// Message requires standard error to hold exactly one line, and returns it.
func (r Result) Message(t *testing.T) string {
	t.Helper()
	require.Equal(t, 1, strings.Count(r.ErrOut, "\n"), "one line: %s", r.ErrOut)
	line, ok := strings.CutPrefix(r.ErrOut, "elliptics-registry: ")
	require.True(t, ok, r.ErrOut)
	return strings.TrimSuffix(line, "\n")
}

// SetForTest changes a global variable until the end of a test, which must not be parallel.
func SetForTest(t *testing.T, variable *string, value string) {
	before := *variable
	t.Cleanup(func() { *variable = before })
	*variable = value
}

// OnStore calls the given function with a session on the store in a data directory.
func OnStore(t *testing.T, dir string, do func(ctx context.Context, s *elliptics.Session)) {
	t.Helper()
	settings := servertest.Default(t, dir)
	opened, closeStorage := servertest.OpenStorage(t, settings.Storage)
	defer closeStorage()
	ctx, cancel := context.WithTimeout(t.Context(), WaitTimeout)
	defer cancel()
	do(ctx, opened.Client.NewSession(settings.Storage.Groups...).WithNamespace(settings.Storage.Namespace))
}

// RunIn runs a command on the registry in a directory.
func RunIn(t *testing.T, dir string, args ...string) Result {
	t.Helper()
	return Run(t, append(args, "--config", filepath.Join(dir, "registry.yml"))...)
}

// EachCommand calls f with each command and its name, except for the root command.
func EachCommand(cmd *cobra.Command, f func(cmd *cobra.Command, name string)) {
	for _, sub := range cmd.Commands() {
		f(sub, strings.TrimPrefix(sub.CommandPath(), sub.Root().Name()+" "))
		EachCommand(sub, f)
	}
}

// StoreTimeout limits each wait for a registry on an unpacked store.
const StoreTimeout = 3 * time.Minute

// Await waits for a condition. Unlike require.Eventually, it lets the condition fail the test.
func Await(t *testing.T, what string, done func() bool) {
	t.Helper()
	for deadline := time.Now().Add(StoreTimeout); !done(); time.Sleep(10 * time.Millisecond) {
		require.True(t, time.Now().Before(deadline), "timeout while waiting for %s", what)
	}
}

// WaitTimeout limits each wait for the program. It is long because the machine may be busy.
const WaitTimeout = 30 * time.Second
