package main

import (
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/opencontainers/go-digest"
	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/cli/clitest"
	"github.com/elliptics-registry/elliptics-registry/internal/server/datadir"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/filetest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/longtest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/porttest"
)

// The file logins.json of an earlier version protects a store without the help of the file habits.
func TestMarkerFileOfEarlierVersion(t *testing.T) {
	longtest.Skip(t)
	t.Parallel()
	dir, _ := storeOf(t, "d54f2d3a")
	require.NoError(t, os.Remove(filepath.Join(dir, "data", "habits")))
	keepOnlyStorage(t, dir, "")
	awaitStartMessage(t, dir, "has had logins")
	keepOnlyStorage(t, dir, "auth: {htpasswd: {realm: fixture, path: users}}\n")
	awaitStartMessage(t, dir, "has had access rules")
}

// The checksums that an earlier version has written are accepted, and reveal a change.
func TestChecksumsOfEarlierVersion(t *testing.T) {
	t.Parallel()
	dir, _ := storeOf(t, "1764a646")
	for _, name := range []string{"logins.json", "protections.json"} {
		text := filetest.Read(t, filepath.Join(dir, "data", name))
		require.NoError(t, datadir.Decode([]byte(text), new(any)), name)
		changed := strings.Replace(text, "{", `{"added": true,`, 1)
		require.ErrorContains(t, datadir.Decode([]byte(changed), new(any)), "checksum", name)
	}
}

// The marker in the records of an earlier version's cluster protects it without either file.
func TestMarkerRecordOfEarlierVersion(t *testing.T) {
	longtest.Skip(t)
	t.Parallel()
	dir, _ := storeOf(t, "d54f2d3a-cluster")
	dir = filepath.Join(dir, "reg2")
	address := porttest.Address(t)
	moveMember(t, dir, address, []string{address})
	clitest.InStore(t, dir, "cluster", "recover")
	for _, name := range []string{"habits", "logins.json"} {
		require.NoError(t, os.Remove(filepath.Join(dir, "data", name)))
	}
	keepOnlyStorage(t, dir, "")
	awaitStartMessage(t, dir, "has had logins")
}

// The default marker of --remember that an earlier version has written refuses an emptied disk.
func TestRememberedDirectoryOfEarlierVersion(t *testing.T) {
	longtest.Skip(t)
	t.Parallel()
	dir, want := storeOf(t, "d54f2d3a-password")
	// The marker's name and content depend on the path of the data directory, which has changed.
	state, data := filepath.Join(dir, "state"), filepath.Join(dir, "data")
	markerOf := func(data string) string {
		return filepath.Join(state, "elliptics-registry", "data-"+digest.FromString(data).Encoded()[:16])
	}
	filetest.Write(t, markerOf(data), strings.Replace(filetest.Read(t, markerOf(want.Remembered)), want.Remembered, data, 1))
	require.NoError(t, os.RemoveAll(data))
	keepOnlyStorage(t, dir, "auth: {htpasswd: {realm: fixture, path: users}}\n")
	awaitStartMessage(t, dir, "held a store before", "XDG_STATE_HOME="+state)
}

// keepOnlyStorage replaces the configuration in dir with its storage and the given sections.
func keepOnlyStorage(t *testing.T, dir, sections string) {
	file := filepath.Join(dir, "registry.yml")
	storage := regexp.MustCompile(`(?m)^  elliptics: .*\n`).FindString(filetest.Read(t, file))
	require.NotEmpty(t, storage)
	filetest.Write(t, file, "version: 0.1\nhttp: {addr: \"127.0.0.1:0\"}\nstorage:\n"+storage+sections)
}

// awaitStartMessage runs "serve" in dir until it has printed a text, such as the reason of a
// refusal.
func awaitStartMessage(t *testing.T, dir, text string, env ...string) {
	t.Helper()
	output, err := os.Create(filepath.Join(t.TempDir(), "output"))
	require.NoError(t, err)
	defer output.Close()
	cmd := clitest.Program(t, env, "serve", "--config", "registry.yml")
	cmd.Dir = dir
	cmd.Stderr = output
	require.NoError(t, cmd.Start())
	clitest.Await(t, "the message "+text, func() bool { return strings.Contains(filetest.Read(t, output.Name()), text) })
	_ = cmd.Process.Kill() // It may have exited.
	_ = cmd.Wait()
}
