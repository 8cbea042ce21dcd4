//go:build e2e

package e2e

import (
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/testing/filetest"
)

// containersStore returns the arguments that give podman and buildah an isolated image store.
func containersStore(t *testing.T) []string {
	t.Helper()
	dir := t.TempDir()
	return []string{"--root", filepath.Join(dir, "root"), "--runroot", filepath.Join(dir, "run"), "--storage-driver", "vfs"}
}

func TestPodman(t *testing.T) {
	t.Parallel()
	p := serve(t, "--data", t.TempDir())
	store := containersStore(t)
	podman := func(args ...string) string { return must(t, nil, "podman", append(store, args...)...) }
	image := p.addr + "/podman/hello:1"
	podman("import", "--change", `CMD ["/hello"]`, helloRoot(t, 10<<20), image)
	id := podman("image", "inspect", "--format", "{{.Id}}", image)
	podman("push", "--tls-verify=false", image)
	podman("push", "--tls-verify=false", "--format", "v2s2", "--compression-format", "zstd", image, p.addr+"/podman/hello:zstd")
	podman("rmi", image)
	podman("pull", "--tls-verify=false", image)
	require.Equal(t, id, podman("image", "inspect", "--format", "{{.Id}}", image))
	require.Contains(t, podman("search", "--tls-verify=false", "--list-tags", p.addr+"/podman/hello"), "zstd")

	// Push a manifest list of the existing image.
	podman("manifest", "create", "all", "containers-storage:"+image)
	podman("manifest", "push", "--all", "--tls-verify=false", "all", "docker://"+p.addr+"/podman/all:1")
	podman("rmi", image)
	podman("pull", "--tls-verify=false", p.addr+"/podman/all:1")
	require.Equal(t, id, podman("image", "inspect", "--format", "{{.Id}}", p.addr+"/podman/all:1"))
}

func TestBuildah(t *testing.T) {
	t.Parallel()
	p := serve(t, "--data", t.TempDir())
	store, other := containersStore(t), containersStore(t)
	dir := t.TempDir()
	require.NoError(t, os.WriteFile(filepath.Join(dir, "hello"), helloProgram(t), 0o755))
	require.NoError(t, os.WriteFile(filepath.Join(dir, "Containerfile"), []byte("FROM scratch\nCOPY hello /hello\nCMD [\"/hello\"]\n"), 0o644))
	image := p.addr + "/buildah/hello:1"
	must(t, nil, "buildah", append(store, "build", "--isolation", "chroot", "-t", image, dir)...)
	must(t, nil, "buildah", append(store, "push", "--tls-verify=false", image)...)

	// Build on the image with an empty store, like another machine.
	require.NoError(t, os.WriteFile(filepath.Join(dir, "Containerfile"), []byte("FROM "+image+"\nLABEL built=again\n"), 0o644))
	must(t, nil, "buildah", append(other, "build", "--isolation", "chroot", "--tls-verify=false", "-t", p.addr+"/buildah/again:1", dir)...)
	must(t, nil, "buildah", append(other, "push", "--tls-verify=false", p.addr+"/buildah/again:1")...)
	must(t, nil, "buildah", append(store, "pull", "--tls-verify=false", p.addr+"/buildah/again:1")...)
	require.Contains(t, must(t, nil, "buildah", append(store, "inspect", "--type", "image", p.addr+"/buildah/again:1")...), `"built": "again"`)
}

// startContainerd runs containerd with only the plugins for pulls and pushes, and returns the
// leading arguments for ctr.
func startContainerd(t *testing.T) []string {
	t.Helper()
	dir := t.TempDir()
	in := func(name string) string { return filepath.Join(dir, name) }
	filetest.Write(t, in("config.toml"), "version = 2\ndisabled_plugins = [\"io.containerd.grpc.v1.cri\"]\n")
	log, err := os.Create(in("log"))
	require.NoError(t, err)
	defer log.Close()
	cmd := exec.Command(program(t, "containerd"), "--config", in("config.toml"), "--root", in("root"), "--state", in("state"), "--address", in("sock"))
	cmd.Stdout, cmd.Stderr = log, log
	require.NoError(t, cmd.Start())
	ended := make(chan struct{})
	go func() {
		_ = cmd.Wait()
		close(ended)
	}()
	t.Cleanup(func() {
		_ = cmd.Process.Signal(syscall.SIGTERM)
		select {
		case <-ended:
		case <-time.After(startTimeout):
			_ = cmd.Process.Kill()
			<-ended
		}
	})
	ctr := []string{"--address", in("sock")}
	for end := time.Now().Add(startTimeout); ; time.Sleep(100 * time.Millisecond) {
		if _, err := command(t, nil, "ctr", append(ctr, "version")...); err == nil {
			return ctr
		}
		if time.Now().After(end) {
			b, _ := os.ReadFile(in("log"))
			t.Fatalf("containerd does not run here:\n%s", tail(string(b), 4000))
		}
	}
}

func TestContainerd(t *testing.T) {
	t.Parallel()
	p := serve(t, "--data", t.TempDir())
	address := startContainerd(t)
	ctr := func(args ...string) string { return must(t, nil, "ctr", append(address, args...)...) }
	image, name := imageTar(t), p.addr+"/ctr/image:1"
	must(t, nil, "crane", "push", image, p.addr+"/ctr/source:1")
	ctr("images", "pull", "--plain-http", "--snapshotter", "native", p.addr+"/ctr/source:1")
	ctr("images", "tag", p.addr+"/ctr/source:1", name)
	ctr("images", "push", "--plain-http", name)
	require.Equal(t, must(t, nil, "crane", "digest", p.addr+"/ctr/source:1"), must(t, nil, "crane", "digest", name))

	// Pull all platforms of an index into an empty store.
	must(t, nil, "crane", "index", "append", "-m", name, "-t", p.addr+"/ctr/index:1")
	ctr("images", "rm", "--sync", name, p.addr+"/ctr/source:1")
	ctr("images", "pull", "--plain-http", "--all-platforms", "--snapshotter", "native", p.addr+"/ctr/index:1")
	has := ctr("content", "ls", "-q")
	manifest := must(t, nil, "crane", "manifest", name)
	for _, digest := range regexp.MustCompile(`sha256:[0-9a-f]{64}`).FindAllString(manifest, -1) {
		require.Contains(t, has, digest)
	}
	require.Contains(t, has, must(t, nil, "crane", "digest", p.addr+"/ctr/index:1"))
}

// containerd accepts the configuration from docs/recipes/container-runtimes.md, without which
// containerd would ignore certs.d.
func TestContainerdConfigPath(t *testing.T) {
	_, after, ok := strings.Cut(filetest.Read(t, "../docs/recipes/container-runtimes.md"), "```toml\nversion = 2\n")
	require.True(t, ok)
	section, _, _ := strings.Cut(after, "```")
	file := filetest.Temp(t, "config.toml", "version = 2\n"+section)
	require.Regexp(t, `config_path = ["']/etc/containerd/certs\.d["']`, must(t, nil, "containerd", "--config", file, "config", "dump"))

	filetest.Write(t, file, "version = 2\n")
	_, err := command(t, nil, "elliptics-registry", "mirror", "check", "--containerd-config", file, "docker.io/library/app:1")
	require.ErrorContains(t, err, "containerd reads no hosts.toml")
}
