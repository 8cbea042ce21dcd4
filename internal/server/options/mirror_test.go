package options

import (
	"crypto/tls"
	"crypto/x509"
	"encoding/pem"
	"errors"
	"fmt"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/config"
	"github.com/elliptics-registry/elliptics-registry/internal/images/db"
	"github.com/elliptics-registry/elliptics-registry/internal/images/imagestest"
	"github.com/elliptics-registry/elliptics-registry/internal/replication/mirror"
	"github.com/elliptics-registry/elliptics-registry/internal/replication/remote"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/filetest"
)

// docker login saves the password for Docker Hub under the address of an older API.
func TestTheHelperKnowsDockerHub(t *testing.T) {
	for name, c := range map[string]struct{ script, url, want string }{
		"as docker login": {`case $h in https://index.docker.io/v1/) s=one;; esac`, "https://registry-1.docker.io", "one"},
		"by its host":     {`case $h in registry-1.docker.io) s=two;; *) s=other;; esac`, "https://docker.io", "two"},
		"another":         {`case $h in r.example.org:5000) s=three;; esac`, "https://r.example.org:5000/v2/", "three"},
		"not known":       {"", "https://docker.io", ""},
	} {
		t.Run(name, func(t *testing.T) {
			file := filetest.Script(t, "docker-credential-test", "read h; s=; "+c.script+"\n"+`[ "$s" ] || { echo "credentials not found in native keychain"; exit 1; }; printf '{"ServerURL":"%s","Username":"u","Secret":"%s"}' "$h" "$s"`)
			user, password, err := newCredentialHelper(file, remote.LoginNames(c.url), nil).get(t.Context(), false)
			if c.want == "" {
				require.ErrorContains(t, err, "proxy.exec.command")
				return
			}
			require.NoError(t, err)
			require.Equal(t, []string{"u", c.want}, []string{user, password})
		})
	}
}

// Only images that can be fetched again are evicted.
func TestMirrorSpaceAppliesOnlyToMirroredContent(t *testing.T) {
	c := &config.Config{}
	c.Mirror.Registries = []config.MirroredRegistry{{Name: "docker.io"}, {Name: "ghcr.io", Repositories: []string{"team/**"}}}
	for repository, want := range map[string]bool{
		"docker.io/library/app": true, "ghcr.io/team/app": true, "ghcr.io/other/app": false, "quay.io/team/app": false, "app": false,
	} {
		require.Equal(t, want, Cache(c).Has(repository), repository)
	}
}

func TestCacheTrustsConfiguredCA(t *testing.T) {
	upstream := httptest.NewUnstartedServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) { fmt.Fprint(w, `{"tags":["v1"]}`) }))
	upstream.Config.ErrorLog = slog.NewLogLogger(slog.DiscardHandler, slog.LevelError)
	upstream.StartTLS()
	t.Cleanup(upstream.Close)
	file := filetest.Temp(t, "ca.pem", pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: upstream.Certificate().Raw}))
	log := slog.New(slog.DiscardHandler)
	for _, ca := range []string{"", file} {
		c := &config.Config{Proxy: config.Proxy{RemoteURL: upstream.URL, CA: ca}}
		c.Mirror.Registries = []config.MirroredRegistry{{Name: "example.com", URL: upstream.URL, CA: ca}}
		require.NoError(t, CheckCAs(c))
		for _, opt := range []mirror.Options{Proxy(&config.Settings{Config: c}, log), MirroredRegistries(c, nil, log)[0].Options} {
			m, err := mirror.New(imagestest.NewStore(t, imagestest.NewMemStore(1), db.Options{}), opt)
			require.NoError(t, err)
			t.Cleanup(m.Close)
			_, _, err = m.Tags(t.Context(), "app", "", 10)
			require.Equal(t, ca == "", errors.As(err, new(*tls.CertificateVerificationError)), err)
			require.Equal(t, ca != "", err == nil, err)
		}
		c.Mirror.Registries[0].CA = file + ".missing"
		require.ErrorContains(t, CheckCAs(c), "mirror.registries[0].ca: ")
	}

	c := &config.Config{Proxy: config.Proxy{RemoteURL: upstream.URL, TLS: config.ProxyTLS{RootCAs: []string{file}}}}
	pool, err := Proxy(&config.Settings{Config: c}, log).RootCAs()
	require.NoError(t, err)
	only := x509.NewCertPool()
	only.AddCert(upstream.Certificate())
	require.True(t, only.Equal(pool), "proxy.tls.rootcas replaces the system's CAs")
}

func TestConnectionsReachEachUpstream(t *testing.T) {
	c := &config.Config{
		Proxy:  config.Proxy{Connections: 1},
		Mirror: config.Mirror{Registries: []config.MirroredRegistry{{Connections: 2}}},
		Follow: []config.FollowedRegistry{{Connections: 3}},
	}
	log := slog.New(slog.DiscardHandler)
	require.Equal(t, 1, Proxy(&config.Settings{Config: c}, log).Connections)
	require.Equal(t, 2, MirroredRegistries(c, nil, log)[0].Connections)
	followers, err := Follow(c, log)
	require.NoError(t, err)
	require.Equal(t, 3, followers[0].Client.Connections)
}

func TestListedImagesHaveTheirStoredNames(t *testing.T) {
	c := &config.Config{}
	c.Mirror.Registries = []config.MirroredRegistry{{Name: "docker.io"}, {Name: "ghcr.io"}}
	c.Mirror.Images = []string{"docker.io/alpine", "ghcr.io/app:1"}
	require.Equal(t, "[docker.io/library/alpine:latest ghcr.io/app:1]", fmt.Sprint(Cache(c).Listed))
}
