package containerd

import (
	"encoding/pem"
	"fmt"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/distribution/reference"
	"github.com/stretchr/testify/require"
)

func TestHostsDirs(t *testing.T) {
	t.Parallel()
	for _, test := range []struct{ name, dump, dirs, problem string }{
		{
			name: "containerd 1.6, as installed",
			dump: "version = 2\n[plugins]\n  [plugins.\"io.containerd.grpc.v1.cri\"]\n    [plugins.\"io.containerd.grpc.v1.cri\".registry]\n      config_path = \"\"\n",
			problem: `containerd reads no hosts.toml: set config_path = "/etc/containerd/certs.d" in the section ` +
				`[plugins."io.containerd.grpc.v1.cri".registry] of its config.toml, and restart it`,
		}, {
			name: "containerd 1.6 with two directories",
			dump: "[plugins.\"io.containerd.grpc.v1.cri\".registry]\nconfig_path = \"/a:/b\"\n",
			dirs: "/a /b",
		}, {
			name:    "containerd 2.2, as installed",
			dump:    "version = 3\n[plugins.'io.containerd.cri.v1.images']\nuse_local_image_pull = false\n[plugins.'io.containerd.cri.v1.images'.registry]\nconfig_path = '/etc/containerd/certs.d:/etc/docker/certs.d'\n",
			problem: `containerd takes the list "/etc/containerd/certs.d:/etc/docker/certs.d" for one directory`,
		}, {
			name: "containerd 2.2 that pulls by itself",
			dump: "[plugins.'io.containerd.cri.v1.images']\nuse_local_image_pull = true\n[plugins.'io.containerd.cri.v1.images'.registry]\nconfig_path = '/a:/b'\n",
			dirs: "/a /b",
		}, {
			name:    "containerd 2 without the plugin for Kubernetes",
			dump:    "version = 3\n",
			problem: "containerd reads no hosts.toml",
		}, {
			name:    "another program",
			dump:    "<html>",
			problem: "containerd config dump: toml: ",
		},
	} {
		t.Run(test.name, func(t *testing.T) {
			t.Parallel()
			dirs, err := hostsDirs([]byte(test.dump))
			if test.problem != "" {
				require.ErrorContains(t, err, test.problem)
				return
			}
			require.NoError(t, err)
			require.Equal(t, test.dirs, strings.Join(dirs, " "))
		})
	}
}

// The mirror has docker.io/library/app:1, after a login also docker.io/team/app:1, and
// nothing of other registries.
func startMirror(t *testing.T) (server *httptest.Server, certificate string) {
	server = httptest.NewTLSServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		switch {
		case r.URL.Query().Get("ns") != "docker.io":
			w.WriteHeader(http.StatusNotFound)
		case r.Method == http.MethodHead && r.URL.Path == "/v2/library/app/manifests/1" && strings.Contains(r.Header.Get("Accept"), "image.index"):
		case r.URL.Path == "/v2/team/app/manifests/1" && r.Header.Get("Authorization") != "Basic token":
			w.Header().Set("WWW-Authenticate", `Basic realm="mirror"`)
			w.WriteHeader(http.StatusUnauthorized)
		case r.URL.Path != "/v2/team/app/manifests/1":
			w.WriteHeader(http.StatusNotFound)
		}
	}))
	t.Cleanup(server.Close)
	certificate = filepath.Join(t.TempDir(), "ca.crt")
	require.NoError(t, os.WriteFile(certificate, pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: server.Certificate().Raw}), 0o600))
	return server, certificate
}

func TestFindImage(t *testing.T) {
	t.Parallel()
	server, certificate := startMirror(t)
	trusted := fmt.Sprintf("[host.%q]\ncapabilities = [\"pull\", \"resolve\"]\nca = %q\n", server.URL, certificate)
	for _, test := range []struct {
		name  string
		dir   string // of hosts.toml
		hosts string
		image string // default: docker.io/library/app:1
		want  string // answers of the mirrors, or an error; "" if the last has the image
	}{
		{name: "for all registries", dir: "_default", hosts: trusted},
		{name: "for one registry", dir: "docker.io", hosts: trusted},
		{name: "second mirror", dir: "_default", hosts: "[host.\"http://127.0.0.1:1\"]\n" + trusted, want: "cannot be asked: dial tcp 127.0.0.1:1"},
		{name: "with a login", dir: "_default", hosts: trusted + fmt.Sprintf("[host.%q.header]\nAuthorization = \"Basic token\"\n", server.URL), image: "docker.io/team/app:1"},
		{name: "without a login", dir: "_default", hosts: trusted, image: "docker.io/team/app:1", want: "refuses to serve it without a login"},
		{name: "directory of another name", dir: "hub.docker.com", hosts: trusted, want: "has no mirror of docker.io: write "},
		{name: "private certificate", dir: "_default", hosts: strings.Split(trusted, "ca =")[0], want: "has a certificate that is not trusted: name that of its authority as ca"},
		{name: "missing certificate", dir: "_default", hosts: trusted[:len(trusted)-2] + "-old\"\n", want: "no such file"},
		{name: "without TLS", dir: "_default", hosts: strings.Replace(trusted, "https:", "http:", 1), want: "answers with status 400"},
		{name: "without resolve", dir: "_default", hosts: strings.Replace(trusted, `, "resolve"`, "", 1), want: `is not asked for tags: add "resolve" to its capabilities`},
		{name: "registry that is not mirrored", dir: "_default", hosts: trusted, image: "ghcr.io/team/app:1", want: "does not have it: see whether it mirrors ghcr.io"},
		{name: "not TOML", dir: "_default", hosts: "server: https://example.com", want: "containerd ignores "},
		{name: "no mirror", dir: "_default", hosts: `server = "https://registry-1.docker.io"`, want: "names no mirror"},
		{name: "empty directory", dir: "docker.io", want: "containerd finds no mirror of docker.io in "},
	} {
		t.Run(test.name, func(t *testing.T) {
			t.Parallel()
			root := t.TempDir()
			file := filepath.Join(root, test.dir, "hosts.toml")
			require.NoError(t, os.Mkdir(filepath.Dir(file), 0o700))
			if test.hosts != "" {
				require.NoError(t, os.WriteFile(file, []byte(test.hosts), 0o600))
			}
			if test.image == "" {
				test.image = "app:1"
			}
			image, err := reference.ParseDockerRef(test.image)
			require.NoError(t, err)
			read, asked, err := FindImage(t.Context(), []string{root}, image)
			var said strings.Builder
			if err != nil {
				said.WriteString(err.Error())
			} else {
				require.Equal(t, file, read)
			}
			for _, a := range asked {
				if a.Err != nil {
					said.WriteString(a.Err.Error())
				}
			}
			if test.want == "" {
				require.Empty(t, said.String())
				require.Equal(t, []Asked{{Mirror: server.URL}}, asked)
				return
			}
			require.Contains(t, said.String(), test.want)
		})
	}
}

// containerd prefers the directory of a registry with a port, in both spellings.
func TestHostsFile(t *testing.T) {
	t.Parallel()
	root := t.TempDir()
	for _, dir := range []string{"_default", "registry.example.com:5000", "registry.example.com_5000_"} {
		file := filepath.Join(root, dir, "hosts.toml")
		require.NoError(t, os.Mkdir(filepath.Dir(file), 0o700))
		require.NoError(t, os.WriteFile(file, nil, 0o600))
		found, err := hostsFile([]string{filepath.Join(root, "missing"), root}, "registry.example.com:5000")
		require.NoError(t, err)
		require.Equal(t, file, found)
	}
}
