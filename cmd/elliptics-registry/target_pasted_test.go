package main

import (
	"encoding/pem"
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"net/url"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/cli/clitest"
	"github.com/elliptics-registry/elliptics-registry/internal/cli/local"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/filetest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/longtest"
)

func TestPastedNames(t *testing.T) {
	longtest.Skip(t)
	dir, address := clitest.ServingAt(t, func(p *clitest.Pusher) {
		for _, repository := range []string{"shop/app", "my.app", "127.0.0.1/cached"} {
			p.Image(repository, "1.0", "anna", "the app", nil)
		}
		p.Image("my.app", "2", "anna", "the app", nil)
	})
	registry, err := url.Parse(address)
	require.NoError(t, err)
	proxy := &httputil.ReverseProxy{Rewrite: func(r *httputil.ProxyRequest) { r.SetURL(registry) }}
	routes := http.NewServeMux()
	routes.Handle("/", proxy)
	routes.Handle("/prefix/", http.StripPrefix("/prefix", proxy))
	server := httptest.NewTLSServer(routes)
	defer server.Close()
	host := server.Listener.Addr().String()

	t.Chdir(t.TempDir())
	t.Setenv("DOCKER_CONFIG", ".")
	clitest.SetForTest(t, &local.InstalledConfig, "missing.yml")
	clitest.WriteWithParents(t, "certs.d/"+host+"/ca.crt", pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: server.Certificate().Raw}))
	fill := strings.NewReplacer("URL", server.URL, "HOST", host, "LOCAL", "--config "+filepath.Join(dir, "registry.yml")).Replace
	run := func(line string) clitest.Result { return clitest.Run(t, strings.Fields(fill(line))...) }

	for plain, spellings := range map[string][]string{
		"ls URL":                   {"ls HOST", "ls URL/ui/", "ls URL/prefix", "ls URL/prefix/ui/"},
		"ls URL shop/app":          {"ls HOST/shop/app", "ls docker://HOST/shop/app", "ls HOST shop/app", "ls URL/shop/app", "ls URL/prefix/shop/app", "ls URL/ui/repository/shop/app"},
		"history URL shop/app:1.0": {"history HOST/shop/app:1.0", "history URL/ui/image/shop/app:1.0"},
		"running list URL":         {"running list HOST", "running list URL/ui/"},
		"rm -d URL shop/app:1.0":   {"rm -d URL/shop/app:1.0", "rm -d URL/prefix shop/app:1.0"},
	} {
		want := run(plain).Expect(t, 0)
		for _, line := range spellings {
			assert.Equal(t, want, run(line), line)
		}
	}
	for line, ending := range map[string]string{
		"rm HOST/shop/app:1.0 -d":               "rm URL shop/app:1.0 --dry-run",
		"rm URL HOST/shop/app:1.0":              "rm URL shop/app:1.0",
		"rm URL/shop/app:1.0 URL/my.app:2":      "rm URL shop/app:1.0 my.app:2",
		"rm URL/shop/app --untagged":            "rm URL shop/app --untagged",
		"repository rm URL/shop/app":            "repository rm URL shop/app",
		"running rm HOST production":            "running rm URL production",
		"ls HOST/shop/app --token-file token":   "ls URL shop/app --token-file token",
		"ls HOST/shop/app LOCAL":                "ls URL shop/app",
		"rm HOST shop/app:1.0 LOCAL":            "rm URL shop/app:1.0",
		"rm nas:8443 shop/app:1.0 LOCAL":        "rm https://nas:8443 shop/app:1.0",
		"rm 127.0.0.1 my.app --untagged LOCAL":  "rm https://127.0.0.1 my.app --untagged",
		"rm 127.0.0.1/shop/app:1.0 LOCAL":       "rm https://127.0.0.1 shop/app:1.0",
		"rm URL/prefix/shop/app:1.0":            "unknown tag; to list deleted images: elliptics-registry ls --deleted URL",
		"rm URL/ui/ shop/app:1.0":               "must end before /ui/",
		"token revoke HOST s3cr3t":              "--help)",
		"rm https://a:s3cr3t@HOST/shop/app:1.0": "--help)",
	} {
		assert.Regexp(t, regexp.QuoteMeta(fill(ending))+"$", run(line).Message(t), line)
	}
	require.Equal(t, 3, run("ls URL/typo").Status)
	require.Equal(t, 1, run("ls URL typo").Status)
	filetest.Write(t, local.ConfigFile, "")
	require.Equal(t, run("ls URL shop/app"), paste(t, run("ls HOST/shop/app"), "ls"))
	require.Equal(t, run("ls URL shop/app"), paste(t, run("ls "+registry.Host+"/shop/app"), "ls"), "without TLS")
	require.Zero(t, run("rm my.app:2 shop/app:1.0 127.0.0.1/cached:1.0 LOCAL").Status, "no mistake has removed an image")
}
