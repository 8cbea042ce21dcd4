package main

import (
	"bufio"
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/elliptics/ellipticstest"
	"github.com/elliptics-registry/elliptics-registry/elliptics/wire"
	"github.com/elliptics-registry/elliptics-registry/internal/cli"
	"github.com/elliptics-registry/elliptics-registry/internal/cli/clitest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/filetest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/longtest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/porttest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/registrytest"
)

// With --remember, registries and nodes do not mistake the mount point of an unmounted disk for a
// new data directory.
func TestUnmountedDisk(t *testing.T) {
	longtest.Skip(t)
	t.Parallel()
	for _, words := range [][]string{{"serve", "--listen", "0"}, {"node"}} {
		t.Run(words[0], func(t *testing.T) {
			dir := t.TempDir()
			data, disk, file := filepath.Join(dir, "data"), filepath.Join(dir, "disk"), filepath.Join(dir, "known")
			args := slices.Concat(words, []string{"--data", data, "--remember", file})
			starts := func() {
				t.Helper()
				p := clitest.StartProgram(t, nil, args...)
				p.NextLine("")
				p.Stop()
			}
			refused := func() {
				t.Helper()
				r := clitest.RunProgram(t, nil, args...).Expect(t, cli.StatusProblems)
				require.Contains(t, r.ErrOut, data+" held a store before, but is now empty: mount its disk or restore it; for a new, empty store, or to recover from a bucket, remove "+file)
			}
			starts()
			starts()
			require.NoError(t, os.Rename(data, disk))
			refused()
			require.NoDirExists(t, data)
			require.NoError(t, os.Mkdir(data, 0o700))
			refused()
			require.NoError(t, os.Remove(data))
			require.NoError(t, os.Rename(disk, data)) // simulate mounting the disk
			starts()

			require.NoError(t, os.RemoveAll(data))
			refused()
			require.NoError(t, os.Remove(file))
			starts()

			args = slices.Concat(words, []string{"--data", disk, "--remember", file}) // a mistyped path
			require.Contains(t, clitest.RunProgram(t, nil, args...).Expect(t, cli.StatusProblems).ErrOut, "last used "+data+":")
			require.NoDirExists(t, disk)
			require.NoError(t, os.Rename(data, disk))
			starts()
		})
	}
}

func TestRegistryWithLoginsRemembersItsStoreByDefault(t *testing.T) {
	longtest.Skip(t)
	t.Parallel()
	data, home := filepath.Join(t.TempDir(), "data"), t.TempDir()
	users := filetest.Temp(t, "htpasswd", clitest.UsersWith(t, clitest.WorldPassword, "anna"))
	args := []string{"serve", "--listen", "0", "--config", clitest.ConfigOf(t, data, "auth: {htpasswd: {realm: r, path: "+users+"}}")}
	env := []string{"HOME=" + home}
	starts := func() {
		p := clitest.StartProgram(t, env, args...)
		p.NextLine("push to")
		p.Stop()
	}
	starts()
	starts()
	require.NoError(t, os.RemoveAll(data))
	r := clitest.RunProgram(t, env, args...).Expect(t, cli.StatusProblems)
	require.NoDirExists(t, data)
	_, marker, _ := strings.Cut(r.Message(t), "remove ")
	require.Equal(t, filepath.Join(home, ".local", "state", "elliptics-registry"), filepath.Dir(marker))
	require.NoError(t, os.Remove(marker))
	starts()
}

func TestMistypedPathAfterAMoveIsRefused(t *testing.T) {
	longtest.Skip(t)
	t.Parallel()
	dir := t.TempDir()
	old, moved, mistyped := filepath.Join(dir, "data"), filepath.Join(dir, "larger"), filepath.Join(dir, "lager")
	users := filetest.Temp(t, "htpasswd", clitest.UsersWith(t, clitest.WorldPassword, "anna"))
	file := clitest.ConfigOf(t, old, "auth: {htpasswd: {realm: r, path: "+users+"}}")
	text := filetest.Read(t, file)
	env, args := []string{"HOME=" + t.TempDir()}, []string{"serve", "--listen", "0", "--config", file}
	use := func(data string) { filetest.Write(t, file, strings.Replace(text, old, data, 1)) }
	starts := func(data string) {
		use(data)
		p := clitest.StartProgram(t, env, args...)
		p.NextLine("push to")
		p.Stop()
	}
	refused := func(previous string) (marker string) {
		use(mistyped)
		message := clitest.RunProgram(t, env, args...).Expect(t, cli.StatusProblems).Message(t)
		require.Contains(t, message, "last used "+previous+":")
		require.NoDirExists(t, mistyped)
		_, marker, _ = strings.Cut(message, "remove ")
		return marker
	}
	starts(old)
	require.NoError(t, os.Rename(old, moved))
	refused(old)
	starts(moved)
	require.NoError(t, os.Remove(refused(moved)))
	starts(mistyped)
}

// markerIn returns the file whose removal a refusal advises.
func markerIn(t *testing.T, refusal clitest.Result) string {
	_, marker, found := strings.Cut(refusal.Expect(t, cli.StatusProblems).ErrOut, "remove ")
	require.True(t, found, refusal.ErrOut)
	return strings.TrimSpace(marker)
}

func TestEmptiedCacheThatHadBlocksIsRefused(t *testing.T) {
	longtest.Skip(t)
	t.Parallel()
	data := filepath.Join(t.TempDir(), "data")
	file := clitest.ConfigOf(t, data, "mirror: {only: true, registries: [{name: example.com, url: 'http://127.0.0.1:1'}]}")
	env, args := []string{"HOME=" + t.TempDir()}, []string{"serve", "--listen", "0", "--config", file}
	serveAndEmpty := func(meanwhile func()) {
		p := clitest.StartProgram(t, env, args...)
		p.NextLine("stop with")
		meanwhile()
		p.Stop()
		require.NoError(t, os.RemoveAll(data))
	}
	serveAndEmpty(func() {})
	serveAndEmpty(func() { clitest.MustRun(t, "mirror", "block", "example.com/app:bad", "--config", file) })
	require.NoError(t, os.Remove(markerIn(t, clitest.RunProgram(t, env, args...))))
	serveAndEmpty(func() {})
}

func TestCacheOnGroupsWithOnlyABlockStartsAgain(t *testing.T) {
	longtest.Skip(t)
	t.Parallel()
	file := clitest.ConfigWith(t, clitest.NodesOf(ellipticstest.Start(t, 1)), "mirror: {only: true, registries: [{name: example.com, url: 'http://127.0.0.1:1'}]}")
	clitest.MustRun(t, "mirror", "block", "example.com/app:bad", "--config", file)
	home := t.TempDir()
	for range 2 {
		serveUntilMarked(t, home, file)
	}
}

// serveUntilMarked runs a registry until it has remembered its store below home.
func serveUntilMarked(t *testing.T, home, file string) {
	p := clitest.StartProgram(t, []string{"HOME=" + home}, "serve", "--listen", "0", "--config", file)
	p.NextLine("stop with")
	clitest.Await(t, "the marker file", func() bool {
		markers, err := filepath.Glob(filepath.Join(home, ".local", "state", "elliptics-registry", "config-*"))
		return err == nil && len(markers) > 0
	})
	p.Stop()
}

func TestEmptiedGroupsAreRefused(t *testing.T) {
	longtest.Skip(t)
	t.Parallel()
	used, empty := ellipticstest.Start(t, 1, 2, 3), ellipticstest.Start(t, 1, 2, 3)
	users := filetest.Temp(t, "htpasswd", clitest.UsersWith(t, clitest.WorldPassword, "anna"))
	file, home := filepath.Join(t.TempDir(), "config.yml"), t.TempDir()
	env, args := []string{"HOME=" + home}, []string{"serve", "--listen", "0", "--config", file}
	use := func(nodes ...string) {
		const text = "version: 0.1\nstorage: {elliptics: {nodes: %q, groups: [1, 2, 3], nodeflags: [no_route_list]}}\nauth: {htpasswd: {realm: r, path: %s}}\n"
		filetest.Write(t, file, fmt.Sprintf(text, strings.Join(nodes, " "), users))
	}
	starts := func() { serveUntilMarked(t, home, file) }
	use(used.Remotes()...)
	starts()

	use(empty.Remotes()...)
	marker := markerIn(t, clitest.RunProgram(t, env, args...))
	use(empty.Remote(0), empty.Remote(1), "127.0.0.1:1:2")
	require.Equal(t, marker, markerIn(t, clitest.RunProgram(t, env, args...)), "a majority is enough")
	for i := range empty.Len() {
		require.Zero(t, empty.Requests(i, wire.CmdWrite), "a refused start writes nothing")
	}

	use(empty.Remotes()...)
	clitest.Run(t, "ls", "--config", file)
	require.Equal(t, marker, markerIn(t, clitest.RunProgram(t, env, args...)), "a command that only reads leaves no store")

	use(used.Remote(0), used.Remote(1), empty.Remote(2))
	starts()

	use(ellipticstest.Start(t, 1, 2, 3).Remotes()...)
	require.NoError(t, os.Remove(marker))
	starts()
}

func TestNewStoreOnSeveralGroupsNeedsTheKey(t *testing.T) {
	longtest.Skip(t)
	t.Parallel()
	groups := ellipticstest.Start(t, 1, 2, 3)
	nodes := clitest.NodesOf(groups)
	const advice = `"groups: [1, 2, 3]" for a copy in each`
	file := clitest.ConfigWith(t, nodes)
	require.Contains(t, clitest.RunProgram(t, nil, "serve", "--listen", "0", "--config", file).Expect(t, cli.StatusUsage).ErrOut, advice)
	require.Contains(t, clitest.MustFail(t, "check-config", "--connect", file), advice)
	require.Contains(t, clitest.MustFail(t, "garbage-collect", "--config", file), advice)

	ofPython := clitest.StartProgram(t, nil, "serve", "--listen", "0", "--config", clitest.ConfigWith(t, "elliptics_"+nodes))
	address := regexp.MustCompile(`localhost:\d+`).FindString(ofPython.NextLine("push to"))
	registrytest.New(t, "http://"+address).Push("app", registrytest.Image("content"), "1")
	ofPython.Stop()
	existing := clitest.StartProgram(t, nil, "serve", "--listen", "0", "--config", file)
	existing.NextLine("stop with")
	existing.Stop()
}

func TestNewStoreNeedsTheKeyIfItsNodeStartsLate(t *testing.T) {
	longtest.Skip(t)
	t.Parallel()
	node := ellipticstest.StartNodes(t, []uint32{1, 2, 3})
	node.Stop(0)
	serve := clitest.Program(t, nil, "serve", "--listen", "0", "--config", clitest.ConfigWith(t, clitest.NodesOf(node)))
	stderr, err := serve.StderrPipe()
	require.NoError(t, err)
	require.NoError(t, serve.Start())
	var lines []string
	for log := bufio.NewScanner(stderr); log.Scan(); {
		lines = append(lines, log.Text())
		require.NotContains(t, log.Text(), "the storage cannot be reached", "the registry has started without the check")
		if strings.Contains(log.Text(), "waits for its Elliptics groups") {
			node.Restart(0)
		}
	}
	require.Equal(t, cli.StatusUsage, clitest.ExitStatus(t, serve.Wait()), lines)
	require.Contains(t, strings.Join(lines, "\n"), `"groups: [1, 2, 3]" for a copy in each`)
}

func TestStartWithoutGroupsWaitsForItsNode(t *testing.T) {
	longtest.Skip(t)
	t.Parallel()
	node := ellipticstest.Start(t, 1)
	node.Stop(0)
	address := porttest.Address(t)
	p := clitest.StartProgram(t, nil, "serve", "--listen", address, "--config", clitest.ConfigWith(t, clitest.NodesOf(node)))
	api := registrytest.New(t, "http://"+address)
	clitest.Await(t, "the reason for the wait", func() bool {
		response, err := api.TryExpect(http.StatusServiceUnavailable, "GET", "/v2/app/tags/list", nil)
		return err == nil && strings.Contains(response.Text(), "waits for its Elliptics groups")
	})
	node.Restart(0)
	p.NextLine("stop with")
	clitest.Await(t, "readiness", func() bool { return api.Status("GET", "/readyz") == http.StatusOK })
	api.Push("app", registrytest.Image("content"), "1")
	p.Stop()
}
