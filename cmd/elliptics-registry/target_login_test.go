package main

import (
	"fmt"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"runtime"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/cli/clitest"
	"github.com/elliptics-registry/elliptics-registry/internal/cli/target"
)

func TestPrecedenceOfStoredLogins(t *testing.T) {
	registry := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if user, _, _ := r.BasicAuth(); user == "" || user == "outdated" {
			w.WriteHeader(http.StatusUnauthorized)
		}
	}))
	defer registry.Close()
	host := strings.TrimPrefix(registry.URL, "http://")
	dir := t.TempDir()
	for _, name := range []string{"HOME", "DOCKER_CONFIG", "XDG_RUNTIME_DIR", "PATH"} {
		t.Setenv(name, dir)
	}
	t.Setenv("XDG_CONFIG_HOME", filepath.Join(dir, "persistent"))
	t.Setenv("REGISTRY_AUTH_FILE", "")
	podmanFile := filepath.Join(dir, "containers/auth.json")
	if runtime.GOOS != "linux" {
		podmanFile = filepath.Join(dir, ".config/containers/auth.json")
	}
	helper := "#!/bin/sh\necho '{\"Username\": \"helped\", \"Secret\": \"s3cr3t\"}'\n"
	require.NoError(t, os.WriteFile(filepath.Join(dir, "docker-credential-test"), []byte(helper), 0o700))
	store := func(file, user string) {
		text := clitest.DockerConfig(host, user+":s3cr3t")
		switch user {
		case "":
			text = "{}"
		case "helped":
			text = fmt.Sprintf(`{"credHelpers": {%q: "test"}}`, host)
		}
		clitest.WriteWithParents(t, file, text)
	}
	for _, c := range []struct {
		docker, podman, persistent, want string
		podmanIsOptional                 bool
	}{
		{docker: "ann", podman: "bob", want: "ann"},
		{docker: "outdated", podman: "bob", persistent: "eve", want: "bob"},
		{docker: "outdated", podmanIsOptional: true, want: "outdated"},
		{podman: "outdated", persistent: "eve", want: "eve"},
		{podman: "outdated", want: "outdated"},
		{podman: "outdated", podmanIsOptional: true, want: ""},
		{podman: "bob", podmanIsOptional: true, want: "bob"},
		{podman: "helped", want: "helped"},
		{persistent: "outdated", want: ""},
	} {
		store(filepath.Join(dir, "config.json"), c.docker)
		store(podmanFile, c.podman)
		store(filepath.Join(dir, "persistent/containers/auth.json"), c.persistent)
		connection, err := (&target.APIFlags{PodmanIsOptional: c.podmanIsOptional}).Connect(t.Context(), registry.URL)
		require.NoError(t, err)
		user, _, err := connection.Login(t.Context(), false)
		require.NoError(t, err)
		require.Equal(t, c.want, user, "%+v", c)
	}
}
