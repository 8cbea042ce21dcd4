//go:build e2e

package e2e

import (
	"crypto/tls"
	"io"
	"log"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/opencontainers/go-digest"
	v1 "github.com/opencontainers/image-spec/specs-go/v1"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/testing/filetest"
)

// For a given hosts.toml, "mirror check" must succeed if and only if containerd, with that file,
// gets the image from a mirror. The image's own registry and all mirrors are on loopback.
func TestMirrorCheckAgreesWithContainerd(t *testing.T) {
	if !strings.Contains(must(t, nil, "containerd", "--version"), " 1.6.") {
		t.Skip("some of the files work only with later versions of containerd")
	}
	staysHere(t)
	manifest := `{"schemaVersion":2,"layers":[],"config":{"mediaType":"` + v1.MediaTypeImageConfig + `","size":2,"digest":"` + digest.FromString("{}").String() + `"}}`
	byDigest := "@" + digest.FromString(manifest).String()
	mirror := http.NewServeMux()
	mirror.HandleFunc("/v2/app/blobs/", func(w http.ResponseWriter, _ *http.Request) { _, _ = io.WriteString(w, "{}") })
	mirror.HandleFunc("/v2/app/manifests/", func(w http.ResponseWriter, _ *http.Request) {
		w.Header().Set("Content-Type", v1.MediaTypeImageManifest)
		w.Header().Set("Docker-Content-Digest", byDigest[1:])
		_, _ = io.WriteString(w, manifest)
	})
	certs := newExample(t).dir
	pair, err := tls.LoadX509KeyPair(filepath.Join(certs, "cert.pem"), filepath.Join(certs, "key.pem"))
	require.NoError(t, err)
	listen := func(handler http.Handler, config *tls.Config) string {
		s := httptest.NewUnstartedServer(handler)
		s.Config.ErrorLog = log.New(io.Discard, "", 0)
		if s.TLS = config; config != nil {
			s.StartTLS()
		} else {
			s.Start()
		}
		t.Cleanup(s.Close)
		return s.Listener.Addr().String()
	}
	var upstreamRequests atomic.Int64
	upstream := listen(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		upstreamRequests.Add(1)
		http.NotFound(w, r)
	}), nil)
	replacer := strings.NewReplacer(
		"UPSTREAM", upstream, "CERTS", certs,
		"PLAIN", listen(mirror, nil),
		"SECURE", listen(mirror, &tls.Config{Certificates: []tls.Certificate{pair}}),
		"MUTUAL", listen(mirror, &tls.Config{Certificates: []tls.Certificate{pair}, ClientAuth: tls.RequireAnyClientCert}),
		"EMPTY", listen(http.NotFoundHandler(), nil),
		"WEBSITE", listen(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) { _, _ = io.WriteString(w, "<html></html>") }), nil),
	)
	containerd := startContainerd(t)

	const plain, secure, mutual = "[host.\"http://PLAIN\"]\n", "[host.\"https://SECURE\"]\n", "[host.\"https://MUTUAL\"]\nca = 'CERTS/cert.pem'\n"
	worked := 0
	files := []string{
		"", plain, "\ufeff" + plain, strings.ReplaceAll(plain+"capabilities = ['pull', 'resolve']\n", "\n", "\r\n"),
		`[host."http://PLAIN/"]`, `[host."http://PLAIN/v2/"]`, `[host."http://PLAIN/other"]`, `[host."PLAIN"]`,
		`[Host."http://PLAIN"]`, `[hosts."http://PLAIN"]`, plain + plain,
		plain + "override_path = true", "[host.\"http://PLAIN/v2\"]\noverride_path = true",
		plain + "capabilities = []", plain + "capabilities = ['Pull', 'RESOLVE']", plain + "capabilities = ['pull']", plain + "capabilities = ['resolve']",
		plain + "capabilities = ['pul', 'resolve']", plain + "capabilities = ['pull', 'resolve', 'referrers']", plain + "capabilities = 'pull'",
		plain + "capabilities = ['pull, resolve']", "capabilities = ['pul']\n" + plain, plain + "unknown = 1",
		plain + "ca = 'missing.pem'", "ca = 'missing.pem'\n" + plain, plain + "client = 'missing.pem'", plain + secure + "ca = 'missing.pem'", plain + "ca = 1",
		plain + "[host.\"http://PLAIN\".header]\nX-Node = ['a', 'b']", plain + "[host.\"http://PLAIN\".header]\nX-Node = 1",
		"[host.\"http://EMPTY\"]\n" + plain, `[host."http://EMPTY"]`, `[host."http://WEBSITE"]`, `[host."http://SECURE"]`,
		secure, secure + "ca = 'CERTS/cert.pem'", secure + "CA = ['CERTS/cert.pem']", secure + "Ca = 'CERTS/cert.pem'", secure + "ca = 'CERTS/key.pem'", "ca = 'CERTS/cert.pem'\n" + secure,
		secure + "skip_verify = true", secure + "skip_verify = 'true'", secure + "skip-verify = true",
		mutual, mutual + "client = [['CERTS/cert.pem', 'CERTS/key.pem']]", mutual + "client = ['CERTS/cert.pem', 'CERTS/key.pem']", mutual + "client = [['CERTS/cert.pem']]",
		"server = 'http://PLAIN'", "server = 'http://PLAIN'\n[host]", "server = 'https://SECURE'\nca = 'CERTS/cert.pem'\n[host]",
		"server = 'http://PLAIN'\n[host.\"http://EMPTY\"]", "server = 'http://UPSTREAM'\n[host]", "server = 'http://UPSTREAM'\n" + plain,
	}
	for _, text := range files {
		dir := t.TempDir()
		require.NoError(t, os.Mkdir(filepath.Join(dir, "_default"), 0o700))
		filetest.Write(t, filepath.Join(dir, "_default", "hosts.toml"), replacer.Replace(text))
		versions := []string{":1"}
		if strings.Contains(text, "capabilities") {
			versions = append(versions, byDigest)
		}
		for _, version := range versions {
			image := upstream + "/app" + version
			before := upstreamRequests.Load()
			progress, pulled := command(t, nil, "ctr", append(containerd, "content", "fetch", "--hosts-dir", dir, image)...)
			works := pulled == nil && strings.Contains(progress, digest.FromString("{}").String()) && upstreamRequests.Load() == before
			out, checked := command(t, nil, "elliptics-registry", "mirror", "check", "--hosts-dir", dir, image)
			assert.Equal(t, works, checked == nil, "%s\nimage: %s\nctr: %v\nmirror check: %s%v", text, image, pulled, out, checked)
			if works {
				worked++
			}
		}
	}
	require.Greater(t, worked, len(files)/4, "containerd must be able to pull at all")
}
