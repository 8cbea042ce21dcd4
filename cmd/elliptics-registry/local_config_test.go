package main

import (
	"net/http"
	"net/http/httptest"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/cli"
	"github.com/elliptics-registry/elliptics-registry/internal/cli/clitest"
	"github.com/elliptics-registry/elliptics-registry/internal/cli/local"
	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/images/db"
	"github.com/elliptics-registry/elliptics-registry/internal/server/servertest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/filetest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/longtest"
)

// inDirectoryOfInit runs a registry with the file of "init" and more of its policy, and changes to
// the file's directory.
func inDirectoryOfInit(t *testing.T, rules string) clitest.Live {
	settings, password := clitest.Initialize(t, "127.0.0.1:5443", "--tls", "self-signed", "--admin", "alice")
	t.Chdir(filepath.Dir(settings.File))
	clitest.SetForTest(t, &local.InstalledConfig, "missing.yml")
	servertest.Edit(t, local.ConfigFile, "  #retention:\n  #", "  retention:\n  ")
	servertest.Edit(t, local.ConfigFile, "untagged: 30d}\n", "untagged: 30d}\n"+rules)
	clitest.WithImageStore(t, settings.Storage.Embedded, time.Now, nil, func(store *images.Store) {
		for _, tag := range []string{"v1", "nightly-1", "nightly-2"} {
			(&clitest.Pusher{T: t, Store: store}).Image("app", tag, "alice", tag, nil)
		}
		// With the lease, the server would apply the retention rules a minute after its start.
		require.NoError(t, store.Records().Save(t.Context(), db.CollectorLeaseKey, []byte("another registry")))
	})
	return clitest.ServeInitialized(t, servertest.Load(t, settings.File), password)
}

func TestCommandsFindTheFileOfInit(t *testing.T) {
	longtest.Skip(t)
	const immutable = "  immutable: [{name: releases, repositories: [app], tags: ['v*']}]\n"
	inDirectoryOfInit(t, "    - {name: nightly, repositories: [app], tags: ['nightly-*'], newest: 1}\n"+immutable)
	run := func(status int, args string) clitest.Result {
		t.Helper()
		r := clitest.Run(t, strings.Fields(args)...)
		require.Equal(t, status, r.Status, "%s: %s", args, r.ErrOut)
		return r
	}
	require.Equal(t, "using ./config.yml\n", run(0, "ls").ErrOut)
	require.Empty(t, run(0, "ls --data registry-data").ErrOut)
	require.Regexp(t, `delete +no`, run(0, "check-access robot:ci app").Out)

	require.Contains(t, run(0, "garbage-collect --dry-run").Out, "would delete app:nightly-1")
	require.Contains(t, run(0, "garbage-collect --dry-run --config config.yml").Out, "would delete app:nightly-1")
	require.Contains(t, run(0, "garbage-collect --now").ErrOut, "only with --config")
	require.Zero(t, run(0, "rm app:nightly-1 --quiet"))
	require.Contains(t, filetest.Read(t, "audit.log"), `"tags":["nightly-1"]`)

	servertest.Edit(t, local.ConfigFile, immutable, "") // The registry still has the rule.
	require.Contains(t, run(cli.StatusProblems, "rm app:v1").ErrOut, "releases")
	servertest.Edit(t, local.ConfigFile, `audit.log"`, `missing/audit.log"`)
	require.Contains(t, run(0, "undelete app:nightly-1").ErrOut, "cannot write the audit log")

	for old, ignored := range map[string]string{"/registry-data": "/other-data", "version: 0.1": "version: ["} {
		servertest.Edit(t, local.ConfigFile, old, ignored)
		require.Equal(t, clitest.Result{Out: "REPOSITORY\napp\n"}, run(0, "ls"))
		servertest.Edit(t, local.ConfigFile, ignored, old)
	}
}

// Before its first start with logins, a store has no marker that could refuse an open registry.
func TestServeRefusesToForgetTheFileOfInit(t *testing.T) {
	settings, _ := clitest.Initialize(t, "127.0.0.1:5443", "--tls", "proxy")
	t.Chdir(filepath.Dir(settings.File))
	check := func(data string) error {
		flags := local.Flags{Data: data, Given: func(flag string) bool { return flag == "data" }}
		settings, err := flags.Load()
		require.NoError(t, err)
		return local.CheckForgottenConfig(settings)
	}
	require.Error(t, check("registry-data"))
	require.NoError(t, check("other"))
	clitest.Run(t, "serve", "--listen", "0").ExpectError(t, cli.StatusUsage, "add --config config.yml")
	require.NoDirExists(t, "registry-data")

	t.Setenv("REGISTRY_AUTH", "none")
	require.NoError(t, check("registry-data"))
}

// "serve --listen" ignores the file of init, and so has no TLS.
func TestHealthWithListenIgnoresTheFileOfInit(t *testing.T) {
	longtest.Skip(t)
	settings, _ := clitest.Initialize(t, "127.0.0.1:5443", "--tls", "self-signed", "--admin", "alice")
	t.Chdir(filepath.Dir(settings.File))
	server := httptest.NewServer(http.HandlerFunc(func(http.ResponseWriter, *http.Request) {}))
	defer server.Close()
	require.Zero(t, clitest.Run(t, "health", "--listen", server.Listener.Addr().String()))
}
