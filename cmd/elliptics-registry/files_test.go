package main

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
	"github.com/elliptics-registry/elliptics-registry/internal/base/filetest"
)

// configWith writes a configuration file, and returns its path. The keys of storage.elliptics are
// on line 2, and each section begins on a new line.
func configWith(t *testing.T, elliptics string, sections ...string) string {
	return filetest.Temp(t, "config.yml", "version: 0.1\nstorage: {elliptics: {"+elliptics+"}}\n"+strings.Join(sections, "\n")+"\n")
}

// configOf is like configWith for a data directory.
func configOf(t *testing.T, data string, sections ...string) string {
	return configWith(t, "embedded: "+data, sections...)
}

// nodesOf returns the key of storage.elliptics that names the nodes of a test cluster.
func nodesOf(c *ellipticstest.Cluster) string {
	return "nodes: [" + strings.Join(c.Remotes(), ", ") + "]"
}

// dockerConfig returns what "docker login" stores for a host, or a URL without TLS, and for
// USER:PASSWORD.
func dockerConfig(registry, login string) string {
	return fmt.Sprintf(`{"auths": {%q: {"auth": %q}}}`, strings.TrimPrefix(registry, "http://"), base64.StdEncoding.EncodeToString([]byte(login)))
}

func writeWithParents[T string | []byte](t *testing.T, file string, content T) {
	require.NoError(t, os.MkdirAll(filepath.Dir(file), 0o700))
	filetest.Write(t, file, content)
}

// firstSegment returns the oldest data file of group 1 in a data directory.
func firstSegment(t *testing.T, data string) string {
	segments, err := filepath.Glob(filepath.Join(data, "group-1", "*.seg"))
	require.NoError(t, err)
	require.NotEmpty(t, segments)
	return segments[0]
}

func cutLastByte(t *testing.T, file string) {
	info, err := os.Stat(file)
	require.NoError(t, err)
	require.NoError(t, os.Truncate(file, info.Size()-1))
}

// usersWith returns the text of an htpasswd file in which all users have the same password.
func usersWith(t *testing.T, password string, users ...string) (text string) {
	hash, err := bcrypt.GenerateFromPassword([]byte(password), bcrypt.MinCost)
	require.NoError(t, err)
	for _, user := range users {
		text += user + ":" + string(hash) + "\n"
	}
	return text
}
