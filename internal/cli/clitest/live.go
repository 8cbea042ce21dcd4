package clitest

import (
	"crypto/tls"
	"crypto/x509"
	"net/http"
	"path/filepath"
	"regexp"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/config"
	"github.com/elliptics-registry/elliptics-registry/internal/formats/credentials"
	"github.com/elliptics-registry/elliptics-registry/internal/server/servertest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/registrytest"
)

var printedPassword = regexp.MustCompile(`(?m)^  password  (\S{26})$`)

// Initialize runs "init" in a new directory, and returns the settings and the printed password.
func Initialize(t *testing.T, args ...string) (*config.Settings, string) {
	t.Helper()
	file := filepath.Join(t.TempDir(), `it's "new": #1`, "config.yml")
	r := MustRun(t, append([]string{"init", "--config", file}, args...)...)
	settings := servertest.Load(t, file)
	require.Empty(t, settings.Warnings)
	require.Empty(t, settings.Tolerated)
	return settings, printedPassword.FindStringSubmatch(r.Out)[1]
}

// Live is a running registry with a configuration from "init".
type Live struct {
	Config, URL, Password string
	API                   registrytest.Client
}

// GoLive starts a registry whose administrator is alice.
func GoLive(t *testing.T) Live {
	settings, password := Initialize(t, "127.0.0.1:5443", "--tls", "self-signed", "--admin", "alice")
	return ServeInitialized(t, settings, password)
}

// ServeInitialized starts a registry with a self-signed certificate for 127.0.0.1.
func ServeInitialized(t *testing.T, settings *config.Settings, password string) Live {
	settings.Config.HTTP.Addr = "127.0.0.1:0"
	registry := servertest.Start(t, settings).Server
	roots := x509.NewCertPool()
	require.NoError(t, credentials.AddCertificates(roots, settings.Config.HTTP.TLS.Certificate))
	transport := &http.Transport{TLSClientConfig: &tls.Config{RootCAs: roots}, DisableKeepAlives: true}
	url := "https://" + registry.Addr().String()
	return Live{settings.File, url, password, registrytest.New(t, url).Via(&http.Client{Transport: transport})}
}
