//go:build e2e

package e2e

import (
	"os/exec"
	"path/filepath"
	"syscall"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

// The README's first command, exactly as written, serves a registry that is ready for the README's
// "docker push". The test has no network, so the command cannot rely on a published module.
func TestFirstCommandOfREADME(t *testing.T) {
	if !isolated(t) {
		return
	}
	checkout, err := filepath.Abs("..")
	require.NoError(t, err)
	// An overlay protects the checkout, and keeps the path on which Go's build cache depends.
	scratch := t.TempDir()
	must(t, nil, "sh", "-ec", `
mount -t tmpfs tmpfs "$1"
mkdir "$1/upper" "$1/work"
mount -t overlay -o lowerdir="$0",upperdir="$1/upper",workdir="$1/work" overlay "$0"
rm -rf "$0/registry-data" "$0/elliptics-registry"`, checkout, scratch)
	t.Cleanup(func() { require.NoError(t, syscall.Unmount(scratch, syscall.MNT_DETACH)) })

	readme := readManualPage(t, "README.md")
	first, _ := splitTranscript(readme.next("console"))
	cmd := exec.Command("bash", "-c", first) // Bash replaces itself with the last command.
	cmd.Dir = checkout
	registry := begin(t, registryLine, cmd)
	select {
	case <-registry.ready:
	case <-time.After(2 * time.Minute): // This includes the build.
		t.Fatalf("the registry did not start:\n%s", registry.output())
	}

	docker := startDocker(t)
	helloImage(t, docker, "my-image", 1)
	push, _ := splitTranscript(readme.next("console"))
	must(t, docker, "sh", "-ec", push)
	must(t, docker, "docker", "rmi", "my-image", "localhost:5000/my-image")
	must(t, docker, "docker", "pull", "localhost:5000/my-image")

	readme.skipTo("console")
	require.Contains(t, readme.next("console"), "go test ./...", "the tests follow the push")
	require.Contains(t, readme.next("console"), "docker compose up") // TestCompose runs it.
	require.Contains(t, readme.next("console"), "serve --mirror")    // TestServeMirror runs it.
}
