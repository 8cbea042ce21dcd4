//go:build e2e

package e2e

import (
	"fmt"
	"net/http"
	"net/http/httptest"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/testing/filetest"
)

// mirrorGuide is the text of docs/guide/07-cache.md, with its addresses replaced by those of the
// test.
type mirrorGuide struct {
	text    string
	replace *strings.Replacer
}

func readMirrorGuide(t *testing.T, replace ...string) *mirrorGuide {
	return &mirrorGuide{filetest.Read(t, "../docs/guide/07-cache.md"), strings.NewReplacer(replace...)}
}

// configuration returns a registry configuration with the given section from the guide.
func (g *mirrorGuide) configuration(t *testing.T, section string) string {
	_, text, _ := strings.Cut(g.text, "## More upstreams")
	_, text, ok := strings.Cut(text, "```yaml\n"+section+":\n")
	require.True(t, ok, section)
	text, _, _ = strings.Cut(text, "```")
	return g.replace.Replace(section + ":\n" + text)
}

var codeSpan = regexp.MustCompile("`([^`]+)`")

// client writes the guide's configuration file for a client into a new directory, and returns its
// path.
func (g *mirrorGuide) client(t *testing.T, name string) string {
	_, row, ok := strings.Cut(g.text, "\n| "+name)
	require.True(t, ok, name)
	row, _, _ = strings.Cut(row, "\n")
	var path, content string
	for _, span := range codeSpan.FindAllStringSubmatch(row, -1) {
		switch code := span[1]; {
		case strings.HasPrefix(code, "/etc/"):
			path = code
		case strings.ContainsAny(code, "[{="): // Other spans name keys or commands.
			content += code + "\n"
		}
	}
	require.NotEmpty(t, path, "the guide names no file for %s", name)
	file := filepath.Join(t.TempDir(), path)
	require.NoError(t, os.MkdirAll(filepath.Dir(file), 0o700))
	filetest.Write(t, file, g.replace.Replace(content))
	return file
}

// staysHere sends all requests that child processes make to other hosts to a local server, which
// fails the test.
func staysHere(t *testing.T) {
	s := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		t.Errorf("%s %s leaves this machine", r.Method, r.Host)
		w.WriteHeader(http.StatusBadGateway)
	}))
	t.Cleanup(s.Close)
	for _, name := range []string{"HTTP_PROXY", "HTTPS_PROXY", "http_proxy", "https_proxy"} {
		t.Setenv(name, s.URL)
	}
	t.Setenv("NO_PROXY", "")
	t.Setenv("no_proxy", "")
}

// dockerTakesPaths reports whether the Docker engine accepts a mirror URL that has a path.
func dockerTakesPaths(t *testing.T) bool {
	out := must(t, nil, "dockerd", "--version")
	var major, minor, patch int
	_, err := fmt.Sscanf(out, "Docker version %d.%d.%d", &major, &minor, &patch)
	require.NoError(t, err, out)
	return major > 24 || major == 24 && (minor > 0 || patch >= 8)
}

// One registry holds its own images and mirrors three upstreams. Each client, configured as in the
// guide, can use this registry even while all upstreams are down.
func TestMirrorClients(t *testing.T) {
	port, single := freePort(t), freePort(t)
	address := "127.0.0.1:" + port
	image := imageTar(t)
	upstream := func(names ...string) *process {
		p := serve(t, "--data", t.TempDir())
		for _, name := range names {
			must(t, nil, "crane", "push", image, p.addr+"/"+name)
			must(t, nil, "crane", "mutate", "--label", "from="+p.addr, "--tag", p.addr+"/"+name, p.addr+"/"+name)
		}
		return p
	}
	hub, github, private, other := upstream("library/app:1"), upstream("fluxcd/app:1"), upstream("team/app:1"), upstream("other/app:1")

	staysHere(t)
	e := newExample(t)
	t.Setenv("SSL_CERT_FILE", filepath.Join(e.dir, "cert.pem"))
	guide := readMirrorGuide(t,
		"- name: docker.io", "- name: docker.io\n      url: http://"+hub.addr,
		"- name: ghcr.io", "- name: ghcr.io\n      url: http://"+github.addr,
		"https://upstream.example.org:5000", "http://"+private.addr,
		"https://registry-1.docker.io", "http://"+hub.addr,
		"registry.example.com", address)
	run := func(port, section string) *process {
		file := filetest.Temp(t, "config.yml", fmt.Sprintf("version: 0.1\nhttp: {addr: '127.0.0.1:%s', host: 'https://127.0.0.1:%[1]s', tls: {certificate: %s/cert.pem, key: %[2]s/key.pem}}\nstorage: {elliptics: {embedded: %s}}\n%s",
			port, e.dir, t.TempDir(), guide.configuration(t, section)))
		must(t, nil, "elliptics-registry", "check-config", file)
		return start(t, registryLine, "serve", "--config", file)
	}
	run(port, "mirror")
	must(t, nil, "crane", "push", image, address+"/own/app:1")

	hosts := filepath.Dir(filepath.Dir(guide.client(t, "containerd")))
	containerd, store := startContainerd(t), containersStore(t)
	registries := "--registries-conf=" + guide.client(t, "podman")
	daemon := guide.client(t, "Docker")
	if !dockerTakesPaths(t) {
		run(single, "proxy")
		filetest.Write(t, daemon, fmt.Sprintf(`{"registry-mirrors": ["https://127.0.0.1:%s"]}`, single))
	}
	docker := append(startDocker(t, "--config-file", daemon), "DOCKER_CONFIG="+dockerHubLogin(t))

	pull := func(t *testing.T) {
		for _, name := range []string{"docker.io/library/app:1", "ghcr.io/fluxcd/app:1", "upstream.example.org/team/app:1", address + "/own/app:1"} {
			must(t, nil, "ctr", append(containerd, "images", "pull", "--hosts-dir", hosts, "--snapshotter", "native", name)...)
			must(t, nil, "ctr", append(containerd, "images", "rm", "--sync", name)...)
		}
		must(t, docker, "docker", "pull", "app:1")
		must(t, docker, "docker", "rmi", "app:1")
		must(t, docker, "docker", "pull", address+"/ghcr.io/fluxcd/app:1")
		must(t, docker, "docker", "rmi", address+"/ghcr.io/fluxcd/app:1")
		must(t, nil, "podman", append(store, registries, "pull", "docker.io/library/app:1")...)
		must(t, nil, "podman", append(store, "rmi", "docker.io/library/app:1")...)
		must(t, nil, "skopeo", registries, "copy", "docker://docker.io/library/app:1", "dir:"+t.TempDir())
		// skopeo lists tags through a mirror only if the image name includes the mirror.
		must(t, nil, "skopeo", "inspect", "docker://"+address+"/docker.io/library/app:1")
	}
	t.Run("cold", pull)
	// For a registry that is not mirrored, containerd falls back to pulling from that registry
	// directly.
	must(t, nil, "ctr", append(containerd, "images", "pull", "--plain-http", "--hosts-dir", hosts, "--snapshotter", "native", other.addr+"/other/app:1")...)
	found := must(t, nil, "elliptics-registry", "mirror", "check", "--hosts-dir", hosts, "ghcr.io/fluxcd/app:1")
	require.Contains(t, found, "has ghcr.io/fluxcd/app:1")
	for name, problem := range map[string]string{
		"ghcr.io/other/app:1":       "does not have the image: check whether it mirrors ghcr.io",
		other.addr + "/other/app:1": "does not have the image: check whether it mirrors " + other.addr,
	} {
		out, err := command(t, nil, "elliptics-registry", "mirror", "check", "--hosts-dir", hosts, name)
		require.ErrorContains(t, err, "containerd pulls "+name)
		require.Contains(t, out, problem)
	}
	for _, p := range []*process{hub, github, private} {
		p.kill()
	}
	t.Run("all upstream registries are down", pull)
}

// BuildKit, configured as in the guide, builds on an image from the mirror, even while Docker Hub
// is down. BuildKit must be on the PATH, because compiling BuildKit takes longer than all tests
// together.
func TestMirrorBuildKit(t *testing.T) {
	for _, name := range []string{"buildkitd", "buildctl", "runc"} {
		if _, err := exec.LookPath(name); err != nil {
			t.Skipf("BuildKit was not tested, since %s is not on the PATH", name)
		}
	}
	hub := serve(t, "--data", t.TempDir())
	must(t, nil, "crane", "push", imageTar(t), hub.addr+"/library/app:1")
	staysHere(t)
	config := filetest.Temp(t, "config.yml", fmt.Sprintf("version: 0.1\nstorage: {elliptics: {embedded: %s}}\nmirror: {registries: [{name: docker.io, url: 'http://%s'}]}\n", t.TempDir(), hub.addr))
	cache := serve(t, "--config", config) // BuildKit uses plain HTTP for localhost

	dir := t.TempDir()
	filetest.Write(t, filepath.Join(dir, "Dockerfile"), "FROM app:1\nCOPY Dockerfile /\n")
	for _, state := range []string{"cold", "Docker Hub is down"} {
		t.Run(state, func(t *testing.T) {
			root := t.TempDir()
			address := "unix://" + filepath.Join(root, "sock")
			cmd := exec.Command("buildkitd", "--config", readMirrorGuide(t, "registry.example.com", cache.addr).client(t, "BuildKit"),
				"--root", root, "--addr", address, "--containerd-worker=false", "--oci-worker-snapshotter", "native")
			daemon, err := launch(t, regexp.MustCompile("running server on (.*)"), cmd)
			require.NoError(t, err)
			built := filepath.Join(t.TempDir(), "files.tar")
			must(t, nil, "buildctl", "--addr", address, "build", "--frontend", "dockerfile.v0", "--local", "context="+dir, "--local", "dockerfile="+dir,
				"--output", "type=tar,dest="+built)
			require.Regexp(t, `(?m)^data$`, must(t, nil, "tar", "-tf", built), "from the layer of the image")
			_ = daemon.end() // buildkitd exits with status 1 after any signal
		})
		hub.kill()
	}
}

// dockerHubLogin writes a client configuration with credentials for Docker Hub.
func dockerHubLogin(t *testing.T) string {
	return filepath.Dir(loginFile(t, "https://index.docker.io/v1/", "alice", "s3cr3t for Docker Hub"))
}
