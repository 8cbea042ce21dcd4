//go:build e2e

package e2e

import (
	"crypto/tls"
	"crypto/x509"
	"encoding/json"
	"net"
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"net/url"
	"os"
	"path/filepath"
	"regexp"
	"runtime"
	"strings"
	"syscall"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	"go.yaml.in/yaml/v3"

	"github.com/elliptics-registry/elliptics-registry/internal/testing/certtest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/filetest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/registrytest"
)

// serveAsPublicRegistries makes a registry of an isolated test answer as Docker Hub and as GHCR. It
// returns the file with their certificate.
func serveAsPublicRegistries(t *testing.T, upstream *process) (certificate string) {
	names := []string{"registry-1.docker.io", "ghcr.io"}
	for _, name := range names {
		addDNSRecord(t, name, "192.0.2.1")
	}
	pair := certtest.Issue(t, nil, x509.Certificate{DNSNames: names})
	listener, err := net.Listen("tcp", "192.0.2.1:443")
	require.NoError(t, err)
	proxy := httptest.NewUnstartedServer(&httputil.ReverseProxy{Rewrite: func(r *httputil.ProxyRequest) {
		r.SetURL(&url.URL{Scheme: "http", Host: upstream.addr})
	}})
	require.NoError(t, proxy.Listener.Close())
	proxy.Listener = listener
	proxy.TLS = &tls.Config{Certificates: []tls.Certificate{pair.TLS()}}
	proxy.StartTLS()
	t.Cleanup(proxy.Close)
	return publicFile(t, string(pair.CertPEM))
}

// Real clients pull through "serve --mirror" with the settings of the page Cache, over plain HTTP.
// Only the cache trusts the upstreams' certificate, so no client can bypass it.
func TestServeMirror(t *testing.T) {
	if !isolated(t) {
		return
	}
	upstream := serve(t, "--data", t.TempDir())
	for _, name := range []string{"library/app", "team/app"} {
		image := registrytest.ImageFor(runtime.GOARCH, registrytest.Layer(registrytest.Tar("name", name)))
		registrytest.New(t, "http://"+upstream.addr).Push(name, image, "1")
	}
	trust := []string{"SSL_CERT_FILE=" + serveAsPublicRegistries(t, upstream)}
	const address = "cache.example.org:5000"
	addDNSRecord(t, "cache.example.org", "192.0.2.2")
	data := t.TempDir()
	startWith(t, trust, registryLine, "serve", "--mirror", "docker.io,ghcr.io", "--listen", ":5000", "--data", data)

	var page struct {
		Clients []struct{ Name, File, Content string }
		Usage   struct{ Hits, Misses int }
	}
	readPage := func() {
		resp := registrytest.New(t, "http://192.0.2.2:5000").Expect(http.StatusOK, "GET", "/ui/cache", nil, "Accept", "application/json", "Host", address)
		require.NoError(t, json.Unmarshal(resp.Content, &page))
	}
	readPage()
	for _, dir := range []string{"/etc/docker", "/etc/containerd", "/etc/containers/registries.conf.d"} {
		require.NoError(t, syscall.Mount("tmpfs", dir, "tmpfs", 0, ""))
	}
	hasDockerMirror := dockerTakesPaths(t)
	for _, client := range page.Clients {
		if client.Name == "k3s" || client.Name == "BuildKit" {
			continue
		}
		if client.Name == "Docker" && !hasDockerMirror { // as the page advises
			client.Content = regexp.MustCompile(`.*"registry-mirrors".*\n`).ReplaceAllString(client.Content, "")
		}
		require.NoError(t, os.MkdirAll(filepath.Dir(client.File), 0o755))
		filetest.Write(t, client.File, client.Content)
	}

	containerd, store, docker := startContainerd(t), containersStore(t), startDocker(t)
	for _, name := range []string{"docker.io/library/app:1", "ghcr.io/team/app:1"} {
		must(t, nil, "ctr", append(containerd, "images", "pull", "--hosts-dir", "/etc/containerd/certs.d", "--snapshotter", "native", name)...)
		must(t, nil, "podman", append(store, "pull", name)...)
	}
	if hasDockerMirror {
		must(t, docker, "docker", "pull", "app:1")
	}
	must(t, docker, "docker", "pull", address+"/ghcr.io/team/app:1")

	must(t, docker, "docker", "tag", address+"/ghcr.io/team/app:1", address+"/own")
	out, err := command(t, docker, "docker", "push", address+"/own")
	require.Error(t, err)
	require.Regexp(t, "only a cache|405", out)
	out, err = command(t, nil, "podman", append(store, "pull", "--tls-verify=false", address+"/app:1")...)
	require.Error(t, err)
	require.Contains(t, out, "as in docker.io/app")
	out, err = command(t, nil, "elliptics-registry", "import", "http://"+upstream.addr, "team/app", "--data", data)
	require.Error(t, err)
	require.Contains(t, out, `would hide "team/app"`)

	readPage()
	require.Positive(t, page.Usage.Hits)
	require.Positive(t, page.Usage.Misses)
}

// The store has accepted pushes on loopback, and then becomes a cache that strangers can reach.
func TestPublicCacheShowsStrangersNoPushedImage(t *testing.T) {
	if !isolated(t) {
		return
	}
	upstream := serve(t, "--data", t.TempDir())
	public := upstream.api(t).Push("team/app", registrytest.Image("public"), "1")
	trust := []string{"SSL_CERT_FILE=" + serveAsPublicRegistries(t, upstream)}
	data := t.TempDir()
	local := serve(t, "--data", data)
	names := []string{"shop/local-name", "ghcr.io/team/local-name"}
	var private registrytest.Manifest
	for _, name := range names {
		private = local.api(t).Push(name, registrytest.Image("private"), "local-tag")
		local.api(t).Push(name, registrytest.Image("deleted"), "local-deleted")
		local.api(t).PostJSON(http.StatusOK, "/ui/commands/rm", `{"image": "`+name+`:local-deleted"}`)
	}
	local.stop()

	startWith(t, trust, registryLine, "serve", "--mirror", "ghcr.io", "--listen", ":5000", "--data", data)
	stranger, operator := registrytest.New(t, "http://192.0.2.2:5000"), registrytest.New(t, "http://127.0.0.1:5000")
	stranger.Pull("ghcr.io/team/app", "1", public)
	require.Contains(t, stranger.Expect(http.StatusOK, "GET", "/ui/", nil).Text(), "team/app")
	require.Contains(t, operator.Expect(http.StatusOK, "GET", "/ui/space", nil).Text(), "local-name")

	var api struct{ Paths map[string]any }
	require.NoError(t, yaml.Unmarshal(stranger.Expect(http.StatusOK, "GET", "/ui/openapi.yaml", nil).Content, &api))
	require.Greater(t, len(api.Paths), 60)
	for _, name := range names {
		image := name + ":local-tag"
		fill := strings.NewReplacer("{reference}", image, "{name}", name).Replace
		for _, accept := range []string{"application/json", "text/html"} {
			get := func(path string) string { return stranger.Do("GET", path, nil, "Accept", accept).Text() }
			require.NotContains(t, get("/v2/_catalog"), "local-")
			require.NotContains(t, get("/v2/"+name+"/tags/list"), "local-tag")
			require.Error(t, stranger.TryPull(name, "local-tag", private))
			for path := range api.Paths {
				for _, query := range []string{"image=" + image, "repository=" + name, "q=" + name, "from=" + image + "&to=" + image} {
					assert.NotContains(t, get(fill(path)+"?"+query), private.Digest.Encoded()[:12], path)
				}
				if !strings.Contains(path, "{") {
					assert.NotContains(t, get(path), "local-", path)
				}
			}
		}
	}
}
