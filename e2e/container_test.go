//go:build e2e

package e2e

import (
	"encoding/json"
	"os"
	"path/filepath"
	"runtime"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"go.yaml.in/yaml/v3"
)

// The registry's container image needs only a port and a volume. The container becomes healthy,
// serves a push and a pull, stops cleanly, and restarts on the same volume.
func TestContainerImage(t *testing.T) {
	t.Parallel()
	archive := distFile(t, "*_image_"+runtime.GOARCH+".tar")
	env := startDocker(t)
	loaded := must(t, env, "docker", "load", "-i", archive)
	_, image, ok := strings.Cut(strings.TrimSpace(loaded), "Loaded image: ")
	require.True(t, ok, loaded)
	t.Cleanup(func() { _, _ = command(t, env, "docker", "rm", "-f", "registry") })

	port := freePort(t)
	run := func(volume string, more ...string) {
		t.Helper()
		args := append([]string{"run", "-d", "--name", "registry", "--network=host", "--cap-drop=ALL", "--health-interval=2s",
			"-v", volume + ":/var/lib/elliptics-registry", "-e", "REGISTRY_HTTP_ADDR=127.0.0.1:" + port, "-e", "TZ=Asia/Tokyo"}, more...)
		must(t, env, "docker", append(args, image)...)
		end := time.Now().Add(2 * time.Minute)
		for ; time.Now().Before(end); time.Sleep(time.Second) {
			if must(t, env, "docker", "inspect", "-f", "{{.State.Health.Status}}", "registry") == "healthy\n" {
				return
			}
		}
		logs, _ := command(t, env, "docker", "logs", "registry")
		health, _ := command(t, env, "docker", "inspect", "-f", "{{json .State}}", "registry")
		t.Fatalf("not healthy:\n%s\n%s", health, logs)
	}
	stop := func() {
		t.Helper()
		must(t, env, "docker", "stop", "registry")
		require.Equal(t, "0\n", must(t, env, "docker", "inspect", "-f", "{{.State.ExitCode}}", "registry"))
		must(t, env, "docker", "rm", "registry")
	}

	run("images", "--read-only")
	require.Equal(t, "65532:65532\n", must(t, env, "docker", "inspect", "-f", "{{.Config.User}}", "registry"))
	require.Contains(t, must(t, env, "sh", "-c", "docker logs registry 2>&1"), "+09:00", "the time of Tokyo")
	name := "localhost:" + port + "/hello:1"
	helloImage(t, env, name, 1<<20)
	must(t, env, "docker", "push", name)
	must(t, env, "docker", "rmi", name)
	stop()
	run("images", "--read-only")
	must(t, env, "docker", "pull", name)
	require.Contains(t, must(t, env, "docker", "run", "--rm", "--network=none", name), helloText)
	stop()

	// Simulate a reboot after which the container's disk is not mounted.
	disk := filepath.Join(t.TempDir(), "disk")
	empty := func() {
		t.Helper()
		require.NoError(t, os.RemoveAll(disk))
		require.NoError(t, os.Mkdir(disk, 0o700))
		require.NoError(t, os.Chown(disk, 65532, 65532))
	}
	empty()
	run(disk)
	must(t, env, "docker", "stop", "registry")
	empty()
	must(t, env, "docker", "start", "registry")
	require.Equal(t, "1\n", must(t, env, "docker", "wait", "registry"))
	require.Contains(t, must(t, env, "sh", "-c", "docker logs registry 2>&1"), "held a store before, but is now empty")
}

// The steps of the CI example work with an engine that has the registry's container image.
func TestExampleCIJob(t *testing.T) {
	t.Parallel()
	text, err := os.ReadFile("../examples/ci-job/test.yml")
	require.NoError(t, err)
	var workflow struct {
		Jobs map[string]struct {
			Steps []struct{ Uses, Run string }
		}
	}
	require.NoError(t, yaml.Unmarshal(text, &workflow))

	env := startDocker(t)
	loaded := must(t, env, "docker", "load", "-i", distFile(t, "*_image_"+runtime.GOARCH+".tar"))
	_, image, ok := strings.Cut(strings.TrimSpace(loaded), "Loaded image: ")
	require.True(t, ok, loaded)
	t.Cleanup(func() { _, _ = command(t, env, "docker", "rm", "-f", "registry") })
	dir, port := t.TempDir(), freePort(t)
	require.NoError(t, os.WriteFile(filepath.Join(dir, "hello"), helloProgram(t), 0o755))
	require.NoError(t, os.WriteFile(filepath.Join(dir, "Dockerfile"), []byte("FROM scratch\nCOPY hello /hello\nCMD [\"/hello\"]\n"), 0o644))
	here := strings.NewReplacer("localhost:5000", "localhost:"+port, "--rm", "--rm --network none", "127.0.0.1:5000", "127.0.0.1:"+port)
	var out strings.Builder
	for _, step := range workflow.Jobs["image"].Steps {
		if step.Uses == "" {
			out.WriteString(must(t, append(env, "REGISTRY_IMAGE="+image), "sh", "-ec", "cd "+dir+"\n"+here.Replace(step.Run)))
		}
	}
	require.Contains(t, out.String(), helloText)
	require.Contains(t, out.String(), "path=/v2/app/manifests/test")
}

// skopeo can read the image archives in each of their formats.
func TestContainerImageForSkopeo(t *testing.T) {
	t.Parallel()
	archive := distFile(t, "*_image_"+runtime.GOARCH+".tar")
	for _, transport := range []string{"oci-archive:", "docker-archive:"} {
		var got struct{ Os, Architecture string }
		require.NoError(t, json.Unmarshal([]byte(must(t, nil, "skopeo", "inspect", transport+archive)), &got))
		require.Equal(t, "linux/"+runtime.GOARCH, got.Os+"/"+got.Architecture)
	}
	p := serve(t, "--data", t.TempDir())
	must(t, nil, "skopeo", "copy", "--all", "--dest-tls-verify=false", "oci-archive:"+distFile(t, "*_image.tar"), "docker://"+p.addr+"/elliptics-registry:1")
	built, err := filepath.Glob(filepath.Join(dist(t), "*_image_*.tar"))
	require.NoError(t, err)
	for _, file := range built {
		_, architecture, _ := strings.Cut(strings.TrimSuffix(filepath.Base(file), ".tar"), "_image_")
		platform := "linux/" + architecture
		must(t, nil, "crane", "validate", "--remote", p.addr+"/elliptics-registry:1", "--platform", platform)
	}
}
