package main

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/elliptics"
	"github.com/elliptics-registry/elliptics-registry/elliptics/ellipticstest"
	"github.com/elliptics-registry/elliptics-registry/elliptics/node"
	"github.com/elliptics-registry/elliptics-registry/internal/admin/fsck"
	"github.com/elliptics-registry/elliptics-registry/internal/cli"
	"github.com/elliptics-registry/elliptics-registry/internal/cli/clitest"
	"github.com/elliptics-registry/elliptics-registry/internal/store/timescale"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/filetest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/longtest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/registrytest"
)

// Maintenance commands report invalid arguments and create no files.
func TestToolsRefuseMistakes(t *testing.T) {
	dir := t.TempDir()
	for _, c := range []struct {
		args []string
		want string
	}{
		{[]string{"fsck", "--data", dir, "--rate", "fast"}, `--rate: bad value "fast"; expected bytes per second, such as 50MiB`},
		{[]string{"scrub", "--data", dir, "--parallel", "0"}, "--parallel: bad value 0; expected a number from 1 to 64"},
		{[]string{"fsck", "--data", dir, "--grace", "1h"}, "at least 1d is needed"},
	} {
		clitest.Run(t, c.args...).ExpectError(t, cli.StatusUsage, c.want)
	}
	require.Empty(t, clitest.ContentsOf(t, dir))
}

// A group's subdirectory is rejected as a data directory, because the subdirectory would look like
// an empty registry.
func TestFolderOfAGroup(t *testing.T) {
	dir := clitest.MakeStore(t)
	group := filepath.Join(dir, "group-1")
	refused := func() {
		for _, args := range [][]string{{"serve", "--listen", "0"}, {"node"}, {"du"}, {"elliptics", "routes"}} {
			r := clitest.Run(t, append(args, "--data", group)...)
			require.NotZero(t, r.Status, args)
			require.Contains(t, r.Message(t), group+" is the folder of a group; the data directory is "+dir, args)
		}
	}
	refused()
	n, err := node.OpenDir(dir, []uint32{1}, node.Config{})
	require.NoError(t, err)
	defer n.Close()
	refused()
}

// Maintenance commands fail on a directory without a store. Creating a store and reporting it as
// healthy would hide that the path is wrong.
func TestToolsNeedAStore(t *testing.T) {
	for _, tool := range []string{"fsck", "scrub", "garbage-collect", "import-v1"} {
		t.Run(tool, func(t *testing.T) {
			dir := t.TempDir()
			missing, empty, other := filepath.Join(dir, "missing"), filepath.Join(dir, "empty"), filepath.Join(dir, "other")
			require.NoError(t, os.Mkdir(empty, 0o700))
			require.NoError(t, os.MkdirAll(filepath.Join(other, "group-photos"), 0o700))
			for _, wrong := range []string{missing, empty, other} {
				r := clitest.Run(t, tool, "--data", wrong)
				r.ExpectError(t, cli.StatusUsage, "no registry data")
				require.Contains(t, r.ErrOut, wrong)
				require.Empty(t, r.Out)
			}
			require.NoDirExists(t, missing)
			require.Empty(t, clitest.ContentsOf(t, empty))

			store := clitest.MakeStore(t)
			t.Setenv("REGISTRY_STORAGE_ELLIPTICS_GROUPS", "1 2")
			clitest.Run(t, tool, "--data", store).ExpectError(t, cli.StatusUsage, "has groups [1], but not group 2")
			require.NoDirExists(t, filepath.Join(store, "group-2"))
		})
	}
}

func TestToolsOnAnEmptyRegistry(t *testing.T) {
	longtest.Skip(t)
	dir := filepath.Join(t.TempDir(), "data")
	// The store is new, so the commands need not look as far back as for the archived stores.
	defer func(epoch time.Time) { timescale.Epoch = epoch }(timescale.Epoch)
	timescale.Epoch = time.Now()
	// Create a store that lacks even the garbage collection cursors that clitest.MakeStore writes.
	clitest.OnStore(t, dir, func(context.Context, *elliptics.Session) {})
	report := filepath.Join(t.TempDir(), "report.json")
	for _, tool := range []string{"fsck", "scrub"} {
		require.Contains(t, clitest.MustRun(t, tool, "--data", dir, "--report", report).Out, "nothing found")
		r := registrytest.Decode[fsck.Report](t, filetest.Read(t, report))
		require.Equal(t, tool, r.Command)
		require.True(t, r.Complete)
	}
	require.Contains(t, clitest.MustRun(t, "garbage-collect", "--data", dir).Out, "removed 0 chunks")
}

// A user other than the registry's owner is told which user can run the commands.
func TestToolsOfAnotherUser(t *testing.T) {
	if os.Geteuid() == 0 {
		t.Skip("root may read everything")
	}
	for name, locked := range map[string]func(dir string) string{
		"the parent directory": filepath.Dir,
		"the directory":        func(dir string) string { return dir },
		"its files":            func(dir string) string { return filepath.Join(dir, "LOCK") },
	} {
		t.Run(name, func(t *testing.T) {
			dir := clitest.MakeStore(t)
			path := locked(dir)
			require.NoError(t, os.Chmod(path, 0))
			defer func() { require.NoError(t, os.Chmod(path, 0o700)) }()
			for _, args := range [][]string{{"du"}, {"elliptics", "routes"}} {
				r := clitest.Run(t, append(args, "--data", dir)...)
				require.NotZero(t, r.Status)
				require.Regexp(t, ": permission denied; run this command as root or as the registry's user$", r.Message(t))
			}
		})
	}
}

// The address of a leaving node may omit the address family, as it may in the configuration.
func TestMergeLeave(t *testing.T) {
	c := ellipticstest.Start(t, 1, 1)
	file := clitest.ConfigWith(t, clitest.NodesOf(c)+", groups: [1]")
	for given, want := range map[string]string{
		"127.0.0.1:1":   "--leave 127.0.0.1:1:2: no group has a node with this address",
		"127.0.0.1:1:2": "--leave 127.0.0.1:1:2: no group has a node with this address",
		"[::1]:1":       "--leave ::1:1:10: no group has a node with this address",
		"db1":           `--leave: remote "db1": no port`,
		"":              "--leave: no node was given",
	} {
		got := clitest.Run(t, "merge", "--config", file, "--leave", given)
		require.Contains(t, got.ErrOut, want)
		require.Equal(t, 2, got.Status)
	}
}

// The exit status tells whether a node can be stopped safely. Stopping is not safe while the node
// holds data, even if that data belongs to other programs.
func TestMergeLeaveStatus(t *testing.T) {
	c := ellipticstest.Start(t, 1, 1)
	client, err := elliptics.New(elliptics.Config{Remotes: c.Remotes()})
	require.NoError(t, err)
	defer client.Close()
	require.NoError(t, client.Settle(t.Context()))
	s := client.NewSession(1).WithNamespace("another program")
	for i := range 32 {
		_, err := s.WriteData(t.Context(), s.Key(fmt.Sprint(i)), []byte("theirs"))
		require.NoError(t, err)
	}
	file := clitest.ConfigWith(t, clitest.NodesOf(c)+", groups: [1], checktimeout: 100ms")
	leave := []string{"merge", "--config", file, "--leave", c.Remote(1)}
	r := clitest.Run(t, leave...).Expect(t, cli.StatusProblems)
	require.Contains(t, r.ErrOut, c.Remote(1)+" cannot be stopped yet")
	require.Contains(t, r.Out, "merge --leave "+c.Remote(1)+" --all-namespaces")
	require.NotContains(t, r.Out, "may be stopped")
	r = clitest.MustRun(t, append(leave, "--all-namespaces")...)
	require.Contains(t, r.Out, "can be stopped and removed from the configuration: "+c.Remote(1))
}

// While nodes are down, every command fails quickly with one line that names the nodes and the
// remedy.
func TestToolsNameNodesThatAreDown(t *testing.T) {
	longtest.Skip(t)
	t.Parallel()
	c := ellipticstest.Start(t, 1, 2, 3)
	file := clitest.ConfigWith(t, clitest.NodesOf(c)+", groups: [1, 2, 3]")
	run := func(args ...string) clitest.Result { return clitest.Run(t, append(args, "--config", file)...) }
	require.Zero(t, run("ls").Status)
	const wayOut = "; start the nodes that are down and try again"
	c.Stop(2)
	r := run("ls")
	require.Zero(t, r.Status, "two of three groups are enough")
	require.Contains(t, r.ErrOut, "no connection to "+c.Remotes()[2]+" (connection refused)")
	require.Equal(t, 1, strings.Count(r.ErrOut, "\n"), r.ErrOut)
	for _, tool := range []string{"scrub", "fsck", "garbage-collect", "merge"} {
		r := run(tool, "--quiet")
		require.Equal(t, cli.StatusIncomplete, r.Status, tool)
		require.Equal(t, tool+": no connection to "+c.Remotes()[2]+" (connection refused)"+wayOut, r.Message(t))
		require.Equal(t, tool == "scrub" || tool == "fsck", strings.HasPrefix(r.Out, "unreachable group in group [3]"), r.Out)
	}
	c.Stop(1)
	require.Contains(t, run("ls").Message(t), "ls: no connection to "+c.Remotes()[1]+" (connection refused), "+c.Remotes()[2])
	c.Stop(0)
	require.Contains(t, clitest.RunProgram(t, nil, "ls", "--config", file).Message(t), wayOut) // a child process, so that other tests can run commands meanwhile
}
