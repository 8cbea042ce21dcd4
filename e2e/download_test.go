//go:build e2e

package e2e

import (
	"path/filepath"
	"testing"

	"github.com/stretchr/testify/require"
)

// Docker and Podman load and run the download of an image in either format, under its name.
func TestDownloadsLoad(t *testing.T) {
	t.Parallel()
	p := serve(t, "--data", t.TempDir())
	env := startDocker(t)
	source := containersStore(t)
	must(t, nil, "podman", append(source, "import", "--change", `CMD ["/hello"]`, helloRoot(t, 1<<20), "hello")...)
	for _, format := range []string{"oci", "v2s2"} {
		image, file := p.addr+"/shop/hello:"+format, filepath.Join(t.TempDir(), "hello.tar")
		must(t, nil, "podman", append(source, "push", "--tls-verify=false", "--format", format, "hello", image)...)
		must(t, nil, "curl", "--fail", "--silent", "--show-error", "--output", file, "http://"+p.addr+"/ui/download/shop/hello:"+format)

		require.Contains(t, must(t, env, "docker", "load", "--input", file), "Loaded image: "+image)
		require.Contains(t, must(t, env, "docker", "run", "--rm", "--pull=never", "--network=none", image), helloText)
		must(t, env, "docker", "rmi", image)
		require.Contains(t, must(t, nil, "podman", append(containersStore(t), "load", "--input", file)...), image)
	}
}
