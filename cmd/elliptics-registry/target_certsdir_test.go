package main

import (
	"fmt"
	"net/http"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/cli"
	"github.com/elliptics-registry/elliptics-registry/internal/cli/clitest"
	"github.com/elliptics-registry/elliptics-registry/internal/server"
	"github.com/elliptics-registry/elliptics-registry/internal/server/certs"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/filetest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/longtest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/porttest"
)

func TestStatusWithClientCertificates(t *testing.T) {
	longtest.Skip(t)
	t.Parallel()
	dir, address := t.TempDir(), porttest.Address(t)
	certPEM, keyPEM, err := certs.SelfSigned("127.0.0.1")
	require.NoError(t, err)
	certsDir, data := filepath.Join(dir, "certs.d", address), filepath.Join(dir, "data")
	cert, key := filepath.Join(certsDir, "client.cert"), filepath.Join(certsDir, "client.key")
	clitest.WriteWithParents(t, cert, certPEM)
	filetest.Write(t, key, keyPEM)
	m := &clitest.Member{T: t, Config: filepath.Join(dir, "config.yml")}
	const format = "version: 0.1\nhttp: {addr: %q, tls: {certificate: %q, key: %q, clientcas: [%[2]q], clientauth: require-any-client-cert}}\nstorage: {elliptics: {embedded: %[4]q}}\n"
	filetest.Write(t, m.Config, fmt.Sprintf(format, address, cert, key, data))
	m.Start()
	var at server.Listening
	require.Eventually(t, func() bool {
		at, err = server.ReadListening(data)
		return err == nil
	}, time.Minute, 10*time.Millisecond)
	m.Base = "http://" + at.Local
	m.Await("/readyz")

	clitest.RequireHealthy(t, "--config", m.Config)
	require.Zero(t, clitest.RunProgram(t, nil, "health", "--config", m.Config).Status)
	require.Equal(t, http.StatusNotFound, m.Get("/v2/", "").StatusCode, "the local port must serve no images")

	remote := []string{"status", "https://" + address, "--ca", cert}
	require.Equal(t, cli.StatusIncomplete, clitest.RunProgram(t, nil, remote...).Status)
	r := clitest.RunProgram(t, []string{"DOCKER_CONFIG=" + dir}, remote...)
	require.Contains(t, r.Out, "Version:", r.ErrOut)
}

func TestCommandsTrustTheCAInCertsDir(t *testing.T) {
	longtest.Skip(t)
	registry := clitest.GoLive(t)
	ca := filetest.Read(t, filepath.Join(filepath.Dir(registry.Config), "cert.pem"))
	host := strings.TrimPrefix(registry.URL, "https://")
	t.Setenv("DOCKER_CONFIG", "")
	for dir, want := range map[string]string{
		".docker/certs.d/" + host:            "Sign in",
		".config/containers/certs.d/" + host: "Sign in",
		".docker/certs.d/127.0.0.1":          "private CA",
	} {
		home := t.TempDir()
		t.Setenv("HOME", home)
		clitest.WriteWithParents(t, filepath.Join(home, dir, "ca.crt"), ca)
		require.Contains(t, clitest.Run(t, "token", "list", registry.URL).ErrOut, want, dir)
	}
}
