package clitest

import (
	"encoding/base64"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
	"golang.org/x/crypto/bcrypt"

	"github.com/elliptics-registry/elliptics-registry/elliptics/ellipticstest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/filetest"
)

// ConfigWith writes a configuration file, and returns its path. The keys of storage.elliptics are
// on line 2, and each section begins on a new line.
func ConfigWith(t *testing.T, elliptics string, sections ...string) string {
	return filetest.Temp(t, "config.yml", "version: 0.1\nstorage: {elliptics: {"+elliptics+"}}\n"+strings.Join(sections, "\n")+"\n")
}

// ConfigOf is like ConfigWith for a data directory.
func ConfigOf(t *testing.T, data string, sections ...string) string {
	return ConfigWith(t, "embedded: "+data, sections...)
}

// NodesOf returns the key of storage.elliptics that names the nodes of a test cluster.
func NodesOf(c *ellipticstest.Cluster) string {
	return "nodes: [" + strings.Join(c.Remotes(), ", ") + "]"
}

// DockerConfig returns what "docker login" stores for a host, or a URL without TLS, and for
// USER:PASSWORD.
func DockerConfig(registry, login string) string {
	return fmt.Sprintf(`{"auths": {%q: {"auth": %q}}}`, strings.TrimPrefix(registry, "http://"), base64.StdEncoding.EncodeToString([]byte(login)))
}

func WriteWithParents[T string | []byte](t *testing.T, file string, content T) {
	require.NoError(t, os.MkdirAll(filepath.Dir(file), 0o700))
	filetest.Write(t, file, content)
}

// FirstSegment returns the oldest data file of group 1 in a data directory.
func FirstSegment(t *testing.T, data string) string {
	segments, err := filepath.Glob(filepath.Join(data, "group-1", "*.seg"))
	require.NoError(t, err)
	require.NotEmpty(t, segments)
	return segments[0]
}

func CutLastByte(t *testing.T, file string) {
	info, err := os.Stat(file)
	require.NoError(t, err)
	require.NoError(t, os.Truncate(file, info.Size()-1))
}

// UsersWith returns the text of an htpasswd file in which all users have the same password.
func UsersWith(t *testing.T, password string, users ...string) (text string) {
	hash, err := bcrypt.GenerateFromPassword([]byte(password), bcrypt.MinCost)
	require.NoError(t, err)
	for _, user := range users {
		text += user + ":" + string(hash) + "\n"
	}
	return text
}

func ContentsOf(t *testing.T, dir string) map[string]string {
	entries, err := os.ReadDir(dir)
	require.NoError(t, err)
	contents := map[string]string{}
	for _, entry := range entries {
		contents[entry.Name()] = filetest.Read(t, filepath.Join(dir, entry.Name()))
	}
	return contents
}
