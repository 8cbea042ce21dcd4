//go:build e2e

package e2e

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
)

// With the files from the manual, regsync copies everything from a running
// registry, and picks up new images on its next run.
func TestMoveFromRunningRegistry(t *testing.T) {
	t.Parallel()
	text, err := os.ReadFile("../docs/migration.md")
	require.NoError(t, err)
	_, config, ok := strings.Cut(string(text), "```yaml\nversion: 1\n")
	require.True(t, ok)
	config, _, _ = strings.Cut(config, "```")
	_, single, ok := strings.Cut(string(text), "  - {source: docker.io/team/app,")
	require.True(t, ok)
	single, _, _ = strings.Cut(single, "\n")

	old, other, p := serve(t, "--data", t.TempDir()), serve(t, "--data", t.TempDir()), serve(t, "--data", t.TempDir())
	image := imageTar(t)
	must(t, nil, "crane", "push", image, old.addr+"/shop/web:1")
	must(t, nil, "crane", "push", image, other.addr+"/team/app:1")
	note := filepath.Join(t.TempDir(), "note")
	require.NoError(t, os.WriteFile(note, []byte("reviewed"), 0o600))
	must(t, nil, "oras", "attach", "--plain-http", "--disable-path-validation", "--artifact-type", "example/review", old.addr+"/shop/web:1", note+":text/plain")

	file := filepath.Join(t.TempDir(), "move.yml")
	here := strings.NewReplacer("{registry: old.example.com}", "{registry: '"+old.addr+"', tls: disabled}\n  - {registry: '"+other.addr+"', tls: disabled}",
		"old.example.com", "'"+old.addr+"'", "docker.io/team", other.addr+"/team", "localhost:5000/", p.addr+"/", "localhost:5000", "'"+p.addr+"'")
	require.NoError(t, os.WriteFile(file, []byte(here.Replace("version: 1\n"+config+"  - {source: docker.io/team/app,"+single+"\n")), 0o600))
	move := func() { must(t, []string{"HOME=" + t.TempDir()}, "regsync", "-c", file, "once") }
	move()
	require.Contains(t, must(t, nil, "oras", "discover", "--plain-http", p.addr+"/shop/web:1"), "example/review")
	require.Equal(t, must(t, nil, "crane", "digest", other.addr+"/team/app:1"), must(t, nil, "crane", "digest", p.addr+"/team/app:1"))
	must(t, nil, "crane", "tag", old.addr+"/shop/web:1", "2")
	move()
	require.Equal(t, "1\n2\n", must(t, nil, "crane", "ls", p.addr+"/shop/web"))
}
