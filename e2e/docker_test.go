//go:build e2e

package e2e

import (
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/testing/filetest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/registrytest"
)

// startDocker runs an isolated Docker engine, and returns the environment for its client.
func startDocker(t *testing.T, more ...string) []string {
	t.Helper()
	return startDockerWith(t, append(more, "--iptables=false", "--ip6tables=false", "--bridge=none", "--storage-driver=vfs")...)
}

// startDockerWith is like startDocker, but the engine may change the firewall and the interfaces
// unless the flags forbid it.
func startDockerWith(t *testing.T, flags ...string) []string {
	t.Helper()
	dir := t.TempDir()
	in := func(name string) string { return filepath.Join(dir, name) }
	log, err := os.Create(in("log"))
	require.NoError(t, err)
	defer log.Close()
	cmd := exec.Command(program(t, "dockerd"), append(flags,
		"--data-root", in("data"), "--exec-root", in("exec"), "--pidfile", in("pid"), "-H", "unix://"+in("sock"))...)
	cmd.Stdout, cmd.Stderr = log, log
	require.NoError(t, cmd.Start())
	ended := make(chan error, 1)
	go func() { ended <- cmd.Wait() }()
	t.Cleanup(func() {
		// Containers on the host's network leave a mount behind.
		defer func() { _ = syscall.Unmount(in("exec/netns/default"), syscall.MNT_DETACH) }()
		_ = cmd.Process.Signal(syscall.SIGTERM)
		select {
		case <-ended:
		case <-time.After(30 * time.Second):
			_ = cmd.Process.Kill()
			<-ended
			// The engine may have exited without stopping its containerd.
			if b, err := os.ReadFile(in("exec/containerd/containerd.pid")); err == nil {
				if pid, err := strconv.Atoi(strings.TrimSpace(string(b))); err == nil {
					_ = syscall.Kill(pid, syscall.SIGKILL)
				}
			}
		}
	})
	env := []string{"DOCKER_HOST=unix://" + in("sock"), "DOCKER_CONFIG=" + in("client")}
	for end := time.Now().Add(time.Minute); ; time.Sleep(200 * time.Millisecond) {
		if _, err := command(t, env, "docker", "version"); err == nil {
			return env
		}
		select {
		case err := <-ended:
			ended <- err
		default:
			if time.Now().Before(end) {
				continue
			}
		}
		b, _ := os.ReadFile(in("log"))
		t.Fatalf("dockerd does not run here:\n%s", tail(string(b), 4000))
	}
}

// helloText is what the test image prints.
const helloText = "hello from elliptics-registry"

// helloProgram builds a static program that prints helloText.
func helloProgram(t *testing.T) []byte {
	t.Helper()
	dir := t.TempDir()
	source, program := filepath.Join(dir, "main.go"), filepath.Join(dir, "hello")
	require.NoError(t, os.WriteFile(source, []byte("package main\n\nfunc main() { println(\""+helloText+"\") }\n"), 0o644))
	must(t, []string{"CGO_ENABLED=0"}, "go", "build", "-o", program, source)
	b, err := os.ReadFile(program)
	require.NoError(t, err)
	return b
}

// helloRoot creates a tar archive of a root file system that contains helloProgram and the given
// number of bytes of data. There is no base image, because the tests run offline.
func helloRoot(t *testing.T, size int64) string {
	t.Helper()
	data, err := io.ReadAll(content(7, size))
	require.NoError(t, err)
	archive := registrytest.Tar("hello", string(helloProgram(t)), "data", string(data))
	return filetest.Temp(t, "root.tar", string(archive))
}

// helloImage imports the root file system from helloRoot into the engine as an image.
func helloImage(t *testing.T, env []string, name string, size int64) {
	t.Helper()
	must(t, env, "docker", "import", "-c", `CMD ["/hello"]`, helloRoot(t, size), name)
}

// TestDocker follows a new user's first steps: "serve" without any configuration, "docker push",
// "docker pull", and "docker run".
func TestDocker(t *testing.T) {
	t.Parallel()
	env := startDocker(t)
	data := filepath.Join(t.TempDir(), "registry-data")
	p := serve(t, "--data", data)
	image := p.addr + "/hello:1"
	helloImage(t, env, image, 40<<20)

	id := must(t, env, "docker", "image", "inspect", "-f", "{{.Id}}", image)
	must(t, env, "docker", "push", image)
	must(t, env, "docker", "rmi", image)
	must(t, env, "docker", "pull", image)
	require.Equal(t, id, must(t, env, "docker", "image", "inspect", "-f", "{{.Id}}", image))
	require.Contains(t, must(t, env, "docker", "run", "--rm", "--network=none", image), helloText)

	// The images survive a restart.
	p.stop()
	must(t, env, "docker", "rmi", image)
	serve(t, "--data", data, "--listen", strings.Replace(p.addr, "localhost", "127.0.0.1", 1))
	must(t, env, "docker", "pull", image)
	require.Equal(t, id, must(t, env, "docker", "image", "inspect", "-f", "{{.Id}}", image))
}
