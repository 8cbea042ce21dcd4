package main

import (
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/cli"
	"github.com/elliptics-registry/elliptics-registry/internal/cli/clitest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/filetest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/longtest"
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

			args = slices.Concat(words, []string{"--data", disk, "--remember", file}) // the store is now at a different path
			starts()
		})
	}
}

// A copy that lies one level too deep leaves the new data directory without a store.
func TestEmptyStartAtANewPathIsReported(t *testing.T) {
	longtest.Skip(t)
	t.Parallel()
	dir := t.TempDir()
	old, larger := filepath.Join(dir, "data"), filepath.Join(dir, "larger")
	statusAt := func(data string) string {
		p := clitest.StartProgram(t, nil, "serve", "--listen", "0", "--data", data, "--remember", filepath.Join(dir, "known"))
		defer p.Stop()
		address := regexp.MustCompile(`localhost:\d+`).FindString(p.NextLine("push to"))
		return clitest.Run(t, "status", "http://"+address).Out
	}
	require.NotContains(t, statusAt(old), "started empty")
	require.NoError(t, os.Mkdir(larger, 0o700))
	require.NoError(t, os.Rename(old, filepath.Join(larger, "data")))
	require.Contains(t, statusAt(larger), old)
	require.NotContains(t, statusAt(filepath.Join(larger, "data")), "started empty")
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
