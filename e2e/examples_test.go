//go:build e2e

package e2e

import (
	"bytes"
	"crypto/tls"
	"crypto/x509"
	"crypto/x509/pkix"
	"fmt"
	"net"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/testing/certtest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/filetest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/registrytest"
)

// example is a directory under examples/, with its paths and ports replaced by those of the test.
type example struct {
	dir     string
	replace *strings.Replacer
	pool    *x509.CertPool
}

func exampleCertificate(t *testing.T, expiry time.Time) *certtest.Pair {
	return certtest.Issue(t, nil, x509.Certificate{
		Subject: pkix.Name{CommonName: "registry.example.com"}, IsCA: true,
		DNSNames: []string{"registry.example.com"}, IPAddresses: []net.IP{net.IPv4(127, 0, 0, 1)},
		NotBefore: time.Now().Add(-time.Hour), NotAfter: expiry,
	})
}

// newExample creates what the examples refer to: a certificate for registry.example.com and
// 127.0.0.1, and the user alice.
func newExample(t *testing.T, replace ...string) *example {
	dir := t.TempDir()
	pair := exampleCertificate(t, time.Now().Add(time.Hour))
	pair.Write(t, dir)
	filetest.Write(t, filepath.Join(dir, "htpasswd"), passwordLine(t, "alice", "s3cr3t"))
	require.NoError(t, os.WriteFile(filepath.Join(dir, "auth.pem"), pair.CertPEM, 0o600))
	pool := x509.NewCertPool()
	pool.AddCert(pair.Cert)
	replace = append(replace, "/etc/elliptics-registry/", dir+"/", "/var/lib/elliptics", filepath.Join(dir, "data"), "./registry-data", filepath.Join(dir, "data"))
	return &example{dir: dir, replace: strings.NewReplacer(replace...), pool: pool}
}

// file copies a file of the example.
func (e *example) file(t *testing.T, path string) string {
	text := filetest.Read(t, filepath.Join("..", "examples", path))
	return filetest.Write(t, filepath.Join(e.dir, filepath.Base(path)), e.replace.Replace(text))
}

// serve checks the configuration, and starts a registry with it.
func (e *example) serve(t *testing.T, path string) *process {
	config := e.file(t, path)
	must(t, nil, "elliptics-registry", "check-config", config)
	return start(t, registryLine, "serve", "--config", config)
}

// api returns a client that trusts the example's certificate.
func (e *example) api(t *testing.T, address string) registrytest.Client {
	client := &http.Client{Transport: &http.Transport{TLSClientConfig: &tls.Config{RootCAs: e.pool}}, Timeout: startTimeout}
	t.Cleanup(client.CloseIdleConnections)
	return registrytest.New(t, "https://"+address).Via(client)
}

// pushAndPull pushes and pulls an image through the registry at address, trusting the example's
// certificate.
func (e *example) pushAndPull(t *testing.T, address, credentials string, flags ...string) {
	dir := filepath.Join(e.dir, "certs")
	require.NoError(t, os.MkdirAll(dir, 0o700))
	filetest.Write(t, filepath.Join(dir, "ca.crt"), filetest.Read(t, filepath.Join(e.dir, "cert.pem")))
	image := imageTar(t)
	push, pull := []string{"copy", "--dest-cert-dir", dir}, []string{"copy", "--src-cert-dir", dir}
	if credentials != "" {
		push, pull = append(push, "--dest-creds", credentials), append(pull, "--src-creds", credentials)
	}
	for _, f := range flags {
		push, pull = append(push, "--dest-"+f), append(pull, "--src-"+f)
	}
	reference := "docker://" + address + "/team/image:1"
	must(t, nil, "skopeo", append(push, "docker-archive:"+image, reference)...)
	out := filepath.Join(e.dir, "out")
	must(t, nil, "skopeo", append(pull, reference, "dir:"+out)...)
	files, err := os.ReadDir(out)
	require.NoError(t, err)
	require.Greater(t, len(files), 3)
}

func TestExampleLaptop(t *testing.T) {
	t.Parallel()
	e := newExample(t, "127.0.0.1:5000", "127.0.0.1:0")
	p := e.serve(t, "laptop/config.yml")
	e.pushAndPull(t, p.addr, "", "tls-verify=false")
}

func TestExampleComplete(t *testing.T) {
	t.Parallel()
	e := newExample(t, "127.0.0.1:5000", "127.0.0.1:0")
	p := e.serve(t, "complete/config.yml")
	e.pushAndPull(t, p.addr, "", "tls-verify=false")
}

func TestExampleTLS(t *testing.T) {
	t.Parallel()
	port := freePort(t)
	e := newExample(t, "addr: :443", "addr: 127.0.0.1:"+port)
	e.serve(t, "tls/config.yml")
	e.pushAndPull(t, "127.0.0.1:"+port, "alice:s3cr3t")
	_, err := command(t, nil, "skopeo", "inspect", "--cert-dir", filepath.Join(e.dir, "certs"), "--creds", "alice:wrong", "docker://127.0.0.1:"+port+"/team/image:1")
	require.ErrorContains(t, err, "unauthorized")
}

// The registry directs clients to the token server.
func TestExampleToken(t *testing.T) {
	t.Parallel()
	port := freePort(t)
	e := newExample(t, "addr: :443", "addr: 127.0.0.1:"+port)
	e.serve(t, "token/config.yml")
	resp := e.api(t, "127.0.0.1:"+port).Expect(http.StatusUnauthorized, http.MethodGet, "/v2/team/image/manifests/1", nil)
	require.Equal(t, `Bearer realm="https://auth.example.com/token",service="registry.example.com",scope="repository:team/image:pull"`, resp.Header.Get("WWW-Authenticate"))
}

// background starts a long-running program, and waits until its port is open.
func background(t *testing.T, port, name string, args ...string) {
	cmd := exec.Command(program(t, name), args...)
	var out bytes.Buffer
	cmd.Stdout, cmd.Stderr = &out, &out
	cmd.Env = append(os.Environ(), "HOME="+t.TempDir(), "XDG_DATA_HOME="+t.TempDir())
	require.NoError(t, cmd.Start())
	t.Cleanup(func() {
		_ = cmd.Process.Kill()
		_ = cmd.Wait()
		if t.Failed() {
			t.Logf("%s:\n%s", name, tail(out.String(), 4000))
		}
	})
	require.Eventually(t, func() bool {
		conn, err := net.Dial("tcp", "127.0.0.1:"+port)
		if err == nil {
			conn.Close()
		}
		return err == nil
	}, startTimeout, 20*time.Millisecond, "%s listens", name)
}

// takesLongPasswords checks that a long OpenID Connect token passes the proxy and reaches the
// registry, which then rejects the token.
func (e *example) takesLongPasswords(t *testing.T, address string) {
	e.api(t, address).As("ci", strings.Repeat("a", 60<<10)).Expect(http.StatusUnauthorized, http.MethodGet, "/v2/", nil)
}

// nginx runs nginx with the example's files, and waits until it listens on port.
func (e *example) nginx(t *testing.T, port string, paths ...string) {
	var includes strings.Builder
	for _, path := range paths {
		fmt.Fprintf(&includes, "include %s; ", e.file(t, path))
	}
	whole := filepath.Join(e.dir, "whole.conf")
	filetest.Write(t, whole, fmt.Sprintf("daemon off; master_process off; pid %s/pid; error_log stderr; events {}\nhttp { access_log off; client_body_temp_path %[1]s; proxy_temp_path %[1]s; %s}\n", e.dir, &includes))
	must(t, nil, "nginx", "-t", "-c", whole)
	background(t, port, "nginx", "-c", whole)
}

func TestExampleNginx(t *testing.T) {
	t.Parallel()
	front, back := freePort(t), freePort(t)
	e := newExample(t, "127.0.0.1:5000", "127.0.0.1:"+back, "https://registry.example.com", "https://127.0.0.1:"+front, "listen 443", "listen 127.0.0.1:"+front)
	e.serve(t, "nginx/config.yml")
	e.nginx(t, front, "nginx/nginx.conf")
	e.pushAndPull(t, "127.0.0.1:"+front, "alice:s3cr3t")
	e.takesLongPasswords(t, "127.0.0.1:"+front)
}

func TestExampleCaddy(t *testing.T) {
	t.Parallel()
	front, back := freePort(t), freePort(t)
	// Caddy cannot obtain a certificate in a test, so supply a certificate. HTTP/3 would need the
	// UDP port, which reserves the TCP port.
	e := newExample(t, "127.0.0.1:5000", "127.0.0.1:"+back, "registry.example.com {", "https://127.0.0.1:"+front+" {\n\ttls /etc/elliptics-registry/cert.pem /etc/elliptics-registry/key.pem",
		"# /etc/caddy/Caddyfile", "{\n\tadmin off\n\tauto_https disable_redirects\n\tdefault_bind 127.0.0.1\n\tservers {\n\t\tprotocols h1 h2\n\t}\n}")
	e.serve(t, "caddy/config.yml")
	file := e.file(t, "caddy/Caddyfile")
	filetest.Write(t, file, e.replace.Replace(filetest.Read(t, file))) // a second pass replaces the paths inside the replacements
	background(t, front, "caddy", "run", "--adapter", "caddyfile", "--config", file)
	e.pushAndPull(t, "127.0.0.1:"+front, "alice:s3cr3t")
	e.takesLongPasswords(t, "127.0.0.1:"+front)
}

func TestExampleThreeNodes(t *testing.T) {
	t.Parallel()
	replace := []string{"127.0.0.1:5000", "127.0.0.1:0"}
	var nodes []*process
	for g := 1; g <= 3; g++ {
		n := runNode(t, "--group", fmt.Sprint(g), "--data", t.TempDir(), "--listen", "127.0.0.1:0")
		nodes = append(nodes, n)
		replace = append(replace, fmt.Sprintf("db%d:1025", g), n.addr)
	}
	e := newExample(t, replace...)
	p := e.serve(t, "three-nodes/config.yml")
	nodes[1].kill()
	e.pushAndPull(t, p.addr, "", "tls-verify=false")
}

// A second registry stands in for Docker Hub as the upstream.
func TestExamplePullThrough(t *testing.T) {
	t.Parallel()
	hub := serve(t, "--data", t.TempDir())
	image := imageTar(t)
	must(t, nil, "skopeo", "copy", "--dest-tls-verify=false", "docker-archive:"+image, "docker://"+hub.addr+"/library/image:1")
	e := newExample(t, "addr: :5000", "addr: 127.0.0.1:0", "https://registry-1.docker.io", "http://"+hub.addr)
	p := e.serve(t, "pull-through/config.yml")
	pull := func(to string) {
		t.Helper()
		must(t, nil, "skopeo", "copy", "--src-tls-verify=false", "docker://"+p.addr+"/library/image:1", "dir:"+filepath.Join(e.dir, to))
	}
	pull("first")
	hub.kill()
	pull("while it is unreachable")
	p.kill()
	p = e.serve(t, "pull-through/config.yml")
	pull("started while it is unreachable")
}

// Kubernetes nodes pull through the cache with the configuration file from the guide, even while
// the upstream is down.
func TestExampleKubernetesCache(t *testing.T) {
	t.Parallel()
	const guide = "../examples/kubernetes-cache/"
	hub, port, dir := serve(t, "--data", t.TempDir()), freePort(t), t.TempDir()
	must(t, nil, "crane", "push", imageTar(t), hub.addr+"/library/app:1")
	address := "http://localhost:" + port
	unpackChart(t, renderChart(t, "url="+address, "--values", guide+"values.yaml"), dir, port)
	config := filepath.Join(dir, "config.yml")
	text, err := os.ReadFile(config)
	require.NoError(t, err)
	name := regexp.MustCompile(`(?m)^( *)- name: docker\.io$`)
	require.Regexp(t, name, string(text))
	text = name.ReplaceAll(text, []byte("$0\n$1  url: http://"+hub.addr))
	require.NoError(t, os.WriteFile(config, text, 0o600))
	start(t, registryLine, "serve", "--config", config)

	_, hosts, _ := strings.Cut(filetest.Read(t, guide+"README.md"), "hosts.toml <<END\n")
	hosts, _, ended := strings.Cut(hosts, "END\n")
	require.True(t, ended)
	require.NoError(t, os.Mkdir(filepath.Join(dir, "_default"), 0o700))
	hosts = strings.Replace(hosts, "https://mirror.example.com", address, 1)
	filetest.Write(t, filepath.Join(dir, "_default", "hosts.toml"), hosts)

	found := must(t, nil, "elliptics-registry", "mirror", "check", "--hosts-dir", dir, "docker.io/library/app:1")
	require.Contains(t, found, address+" has docker.io/library/app:1")
	pull := append(startContainerd(t), "images", "pull", "--hosts-dir", dir, "--snapshotter", "native", "docker.io/library/app:1")
	must(t, nil, "ctr", pull...)
	hub.kill()
	must(t, nil, "ctr", pull...)
}
