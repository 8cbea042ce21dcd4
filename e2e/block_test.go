//go:build e2e

package e2e

import (
	"runtime"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/testing/registrytest"
)

// Real runtimes are refused a blocked image and its recompressed copy. containerd, whose pusher
// BuildKit shares, then replaces the image under the same tag.
func TestBlockWithRealClients(t *testing.T) {
	t.Parallel()
	p := serve(t, "--data", t.TempDir())
	containerd, store, docker := startContainerd(t), containersStore(t), startDocker(t)
	for _, name := range []string{"bad", "fix"} {
		image := registrytest.ImageFor(runtime.GOARCH, registrytest.Layer(registrytest.Tar("name", name)))
		p.api(t).Push("app", registrytest.Index(image), name)
	}
	bad, fix, promoted := p.addr+"/app:bad", p.addr+"/app:fix", p.addr+"/prod/app:1"
	ctr := func(args ...string) (string, error) {
		return command(t, nil, "ctr", append(append([]string{}, containerd...), args...)...)
	}
	podman := func(args ...string) (string, error) {
		return command(t, nil, "podman", append(append([]string{}, store...), args...)...)
	}
	succeeds := func(_ string, err error) { require.NoError(t, err) }
	clients := map[string]func(image string) (string, error){
		"containerd": func(image string) (string, error) {
			return ctr("images", "pull", "--plain-http", "--snapshotter", "native", image)
		},
		"podman": func(image string) (string, error) { return podman("pull", "--tls-verify=false", image) },
		"docker": func(image string) (string, error) { return command(t, docker, "docker", "pull", image) },
	}
	succeeds(clients["podman"](bad))
	succeeds(podman("push", "--tls-verify=false", "--compression-format", "zstd", bad, promoted))

	require.Contains(t, must(t, nil, "elliptics-registry", "block", "add", p.url(""), "app:bad", "--reason", "a worm"), "prod/app@")
	for name, pull := range clients {
		for _, image := range []string{bad, promoted} {
			_, err := pull(image)
			if name == "containerd" { // Without logins, it may push, so its HEAD of a tag gets 404.
				assert.ErrorContains(t, err, "not found")
			} else {
				assert.ErrorContains(t, err, "is blocked in this registry: a worm", name)
			}
		}
	}

	succeeds(clients["containerd"](fix))
	succeeds(ctr("images", "push", "--plain-http", bad, fix))
	for _, pull := range clients {
		succeeds(pull(bad))
	}
}
