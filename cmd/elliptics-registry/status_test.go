package main

import (
	"encoding/json"
	"fmt"
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"net/url"
	"os"
	"path/filepath"
	"runtime"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/opencontainers/go-digest"
	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/backend"
	"github.com/elliptics-registry/elliptics-registry/internal/base/problem"
	"github.com/elliptics-registry/elliptics-registry/internal/cli"
	"github.com/elliptics-registry/elliptics-registry/internal/cli/clitest"
	"github.com/elliptics-registry/elliptics-registry/internal/s3"
	"github.com/elliptics-registry/elliptics-registry/internal/s3/s3test"
	"github.com/elliptics-registry/elliptics-registry/internal/server/servertest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/filetest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/longtest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/problemtest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/registrytest"
)

func TestNewRegistriesAreHealthy(t *testing.T) {
	longtest.Skip(t)
	t.Parallel()
	source := clitest.StartSite(t, "embedded", "")[0]
	source.PushTag("v1", http.StatusCreated)
	for _, kind := range clitest.SiteBackends {
		t.Run(kind, func(t *testing.T) {
			t.Parallel()
			sections := fmt.Sprintf("follow: [{name: hq, url: %q}]\n", source.Base)
			if kind != "groups" {
				sections += servertest.BucketSection(s3test.NewServer(t).Options)
			}
			members := clitest.StartSite(t, kind, sections)
			clitest.RequireHealthy(t, members[0].Base)
			clitest.RequireHealthy(t, "--config", members[len(members)-1].Config)
		})
	}
}

func TestStatus(t *testing.T) {
	longtest.Skip(t)
	t.Parallel()
	m := clitest.StartSite(t, "embedded", "policy: {access: [{name: a, repositories: ['**'], push: ['robot:ci'], admin: ['robot:admin']}]}")[0]
	token := func(owner string) (file, secret string) {
		secret = m.Run(0, "token", "create", "--for", owner).Out
		return filetest.Temp(t, "token", secret), strings.TrimSpace(secret)
	}
	run := func(status int, args ...string) clitest.Result {
		t.Helper()
		r := clitest.RunProgram(t, nil, args...)
		require.Equal(t, status, r.Status, "%v: %s%s", args, r.Out, r.ErrOut)
		return r
	}
	admin, adminSecret := token("robot:admin")
	ci, leaked := token("robot:ci")
	clitest.RequireHealthy(t, m.Base, "--token-file", admin)
	clitest.RequireHealthy(t, "--config", m.Config)
	require.Contains(t, run(cli.StatusUsage, "status", m.Base).ErrOut, "permission admin")
	require.Contains(t, run(cli.StatusUsage, "status", m.Base, "--token-file", ci).ErrOut, "permission admin")
	run(cli.StatusUsage, "status", m.Base, "--config", m.Config)
	stripping := httptest.NewServer(&httputil.ReverseProxy{Rewrite: func(r *httputil.ProxyRequest) {
		r.SetURL(&url.URL{Scheme: "http", Host: strings.TrimPrefix(m.Base, "http://")})
		r.Out.Header.Del("Authorization")
	}})
	defer stripping.Close()
	require.Contains(t, run(cli.StatusUsage, "status", stripping.URL, "--token-file", admin).ErrOut, "forward the Authorization header")

	// Without a login of Docker, the command uses the login of Podman.
	home := t.TempDir()
	session := filepath.Join(home, ".config")
	clitest.WriteWithParents(t, filepath.Join(session, "containers", "auth.json"), clitest.DockerConfig(m.Base, "robot:"+adminSecret))
	location := "XDG_RUNTIME_DIR=" + session
	if runtime.GOOS != "linux" {
		location = "HOME=" + home
	}
	podman := clitest.RunProgram(t, []string{location, "REGISTRY_AUTH_FILE="}, "status", m.Base)
	require.Contains(t, podman.Out, "Version:", podman.ErrOut)

	// Only an administrator's token can revoke tokens.
	require.Contains(t, run(0, "token", "list", m.Base, "--token-file", admin).Out, "robot:ci")
	require.NotContains(t, run(0, "token", "list", m.Base, "--token-file", ci).Out, "robot:admin")
	require.Contains(t, run(cli.StatusUsage, "token", "revoke", m.Base, leaked, "--token-file", ci).ErrOut, "admin permission")
	require.Contains(t, run(0, "token", "revoke", m.Base, leaked, "--token-file", admin).Out, "of robot:ci")
	require.Contains(t, run(cli.StatusProblems, "token", "revoke", m.Base, leaked, "--token-file", admin).ErrOut, "already revoked")
	require.Contains(t, run(cli.StatusUsage, "token", "revoke", leaked).ErrOut, "give its URL")
	require.Contains(t, run(0, "token", "create", "--for", "robot:ci", "--actions", "pull", "--data", m.Data).ErrOut, "no --config was given")
	require.Contains(t, run(cli.StatusUsage, "status", m.Base, "--token-file", ci).ErrOut, "401")

	require.NoError(t, os.Rename(m.Config, m.Config+".moved"))
	require.NoError(t, m.Process.Process.Signal(syscall.SIGHUP))
	problemtest.Registry{URL: m.Base, User: "token", Password: adminSecret}.Await(t, "config-reload-failed")
	require.NoError(t, os.Rename(m.Config+".moved", m.Config))
	require.Regexp(t, `^1 problem\nwarning  config-reload-failed  The reload .*\n +Correct the error.*\n(notice .*\n .*\n)*Version: `, run(cli.StatusProblems, "status", "--config", m.Config).Out)
	status := registrytest.Decode[problem.Status](t, run(cli.StatusProblems, "status", m.Base, "--token-file", admin, "--json").Out)
	require.Equal(t, "warning", status.Verdict)

	m.Kill()
	run(cli.StatusIncomplete, "status", m.Base, "--token-file", admin)
	require.Contains(t, run(cli.StatusIncomplete, "status", "--config", m.Config).ErrOut, "no registry is running")
}

// A starting registry holds requests, and writes its key meanwhile.
func TestStatusDuringAStart(t *testing.T) {
	t.Parallel()
	m := clitest.StartSite(t, "embedded", "policy: {access: [{name: a, repositories: ['**'], push: ['robot:ci'], admin: ['robot:admin']}]}")[0]
	keyFile := filepath.Join(m.Data, "status.key")
	key, err := os.ReadFile(keyFile)
	require.NoError(t, err)
	starting := httptest.NewServer(&httputil.ReverseProxy{Rewrite: func(r *httputil.ProxyRequest) {
		_ = os.WriteFile(keyFile, key, 0o600) // Without the key, the command fails.
		r.SetURL(&url.URL{Scheme: "http", Host: strings.TrimPrefix(m.Base, "http://")})
	}})
	defer starting.Close()
	require.NoError(t, os.Remove(keyFile))
	require.Contains(t, clitest.RunProgram(t, nil, "status", "--config", m.Config).ErrOut, "status.key")

	address := fmt.Appendf(nil, `{"network": "tcp", "address": %q}`, starting.Listener.Addr())
	filetest.Write(t, filepath.Join(m.Data, "registry.json"), address)
	require.Contains(t, clitest.RunProgram(t, nil, "status", "--config", m.Config).Out, "Version: ")
	filetest.Write(t, keyFile, "the key of a killed process")
	require.NotContains(t, clitest.RunProgram(t, nil, "status", "--config", m.Config).Out, "has no status")
}

// "status" works through a proxy, and explains the responses of servers without a status.
func TestStatusOfOtherServers(t *testing.T) {
	t.Parallel()
	target, err := url.Parse(clitest.StartSite(t, "embedded", "")[0].Base)
	require.NoError(t, err)
	for want, handler := range map[string]http.HandlerFunc{
		`Version: \w`: func(w http.ResponseWriter, r *http.Request) {
			httputil.NewSingleHostReverseProxy(target).ServeHTTP(w, r)
		},
		"status-incomplete .* no status at this URL": func(w http.ResponseWriter, r *http.Request) {
			if r.URL.Path != "/readyz" {
				w.WriteHeader(http.StatusNotFound)
			}
			fmt.Fprint(w, `{"status": "ok"}`)
		},
		`critical +registry-unavailable .*is starting\\x1b`: func(w http.ResponseWriter, _ *http.Request) {
			http.Error(w, `{"status": "unavailable", "reasons": ["the registry is starting\u001b"]}`, http.StatusServiceUnavailable)
		},
		`is recovering from its bucket: reading the snapshot\.\s+Wait for the recovery`: func(w http.ResponseWriter, _ *http.Request) {
			http.Error(w, `{"status": "unavailable", "reasons": ["the registry is recovering from its bucket: reading the snapshot"]}`, http.StatusServiceUnavailable)
		},
		"not a status; check the URL": func(w http.ResponseWriter, _ *http.Request) { fmt.Fprint(w, "{}") },
	} {
		other := httptest.NewServer(handler)
		r := clitest.RunProgram(t, nil, "status", other.URL)
		other.Close()
		require.Regexp(t, want, r.Out+r.ErrOut)
	}
}

func TestProblemsOfAFollower(t *testing.T) {
	longtest.Skip(t)
	t.Parallel()
	source := clitest.StartSite(t, "embedded", "")[0]
	source.PushTag("v1", http.StatusCreated)
	m := clitest.StartSite(t, "embedded", fmt.Sprintf("follow: [{name: hq, url: %q, check: 100ms}]", source.Base))[0]
	m.AwaitFollowStatus("in sync")
	source.Kill()
	m.Status().Rehearse(t, "follow-behind", func(problem.Problem) { source.Start() })
	m.Run(0, "follow", "promote", "hq")
	m.Status().Rehearse(t, "follow-differs", func(p problem.Problem) {
		require.Contains(t, p.Remedy, "follow failback hq")
		m.Run(0, "follow", "failback", "hq")
	})
}

func TestProblemsOfTheBackup(t *testing.T) {
	longtest.Skip(t)
	t.Parallel()
	fake := s3test.NewServer(t)
	site := clitest.NewBucketSite(t, fake)
	p := site.Serve()
	status := problemtest.Registry{URL: site.Base}
	site.Run(0, "bucket sync")
	fake.Refuse(http.StatusForbidden, "AccessDenied")
	layer := strings.Repeat("layer", 50_000)
	p.Image("shop/app", "1.0", "anna", layer, nil)
	status.Rehearse(t, "backup-behind", func(problem.Problem) {
		clitest.DamageLayer(t, filepath.Join(site.Dir, "data"), layer)
		fake.Intercept(nil)
	})
	status.Rehearse(t, "backup-needs-attention", func(found problem.Problem) {
		require.Contains(t, found.Cause, "shop/app")
		p.Image("shop/app", "1.0", "anna", layer, nil)
		site.Run(0, "bucket sync")
	})
}

func TestClaimedBucketIsAProblem(t *testing.T) {
	t.Parallel()
	fake := s3test.NewServer(t)
	site := clitest.NewBucketSite(t, fake)
	p := site.Serve()
	p.Image("shop/app", "1.0", "anna", "the app", nil)
	site.Run(0, "bucket sync")
	clitest.NewBucketSite(t, fake).Run(0, "restore s3://images/production --claim")
	site.Run(cli.StatusIncomplete, "bucket sync")
	problemtest.Registry{URL: site.Base}.Rehearse(t, "backup-superseded", func(p problem.Problem) {
		require.Contains(t, p.Remedy, "bucket claim")
		site.Run(0, "bucket claim")
	})
}

func TestProblemsOfMaintenance(t *testing.T) {
	longtest.Skip(t)
	t.Parallel()
	members, _ := clitest.StartTestCluster(t, 1)
	m := members[0]
	status := m.Status()
	layer := strings.Repeat("layer", 50_000)
	clitest.DamageLayer(t, m.Data, layer)
	m.API().Status(http.MethodGet, "/v2/app/blobs/"+digest.FromString(layer).String()) // finds the damage
	status.Await(t, "storage-content-lost")
	m.Restart(func(config string) string { return config })
	m.Await("/readyz")
	m.Run(cli.StatusProblems, "fsck", "--repair")
	status.Rehearse(t, "storage-content-lost", func(p problem.Problem) {
		require.Contains(t, p.Cause, "app:")
		clitest.PushTestImage(t, members)
	})
	status.Rehearse(t, "maintenance-damage-left", func(problem.Problem) { m.Run(0, "repair", "--accept-loss") })
}

// A run that was interrupted has not checked everything, so it ends no problem of an earlier run.
func TestIncompleteScrubEndsNoProblem(t *testing.T) {
	t.Parallel()
	site := clitest.NewBucketSite(t, s3test.NewServer(t))
	site.Serve()
	require.NoError(t, site.Storage.SaveLastRun(t.Context(), backend.LastRun{Command: "scrub", Ended: time.Now().AddDate(0, -2, 0), Complete: true, Left: 1}))
	for range 2 {
		require.NoError(t, site.Storage.SaveLastRun(t.Context(), backend.LastRun{Command: "scrub", Ended: time.Now()}))
	}
	registry := problemtest.Registry{URL: site.Base}
	registry.Rehearse(t, "maintenance-damage-left", func(problem.Problem) {
		registry.Rehearse(t, "maintenance-overdue", func(problem.Problem) { site.Run(0, "scrub") })
	})
}

func TestOverdueScrubIsAProblem(t *testing.T) {
	t.Parallel()
	site := clitest.NewBucketSite(t, s3test.NewServer(t))
	site.Serve()
	require.NoError(t, site.Storage.SaveLastRun(t.Context(), backend.LastRun{Command: "scrub", Ended: time.Now().AddDate(0, -2, 0), Complete: true}))
	problemtest.Registry{URL: site.Base}.Rehearse(t, "maintenance-overdue", func(problem.Problem) { site.Run(0, "scrub") })
}

func TestVanishedObjectsAreAProblem(t *testing.T) {
	longtest.Skip(t)
	t.Parallel()
	fake := s3test.NewServer(t)
	site := clitest.NewBucketSite(t, fake)
	site.Serve().Image("shop/app", "1.0", "anna", "the app", nil)
	site.Run(0, "bucket sync")
	status := problemtest.Registry{URL: site.Base}
	status.RequireHealthy(t)

	client := fake.Client(t)
	for _, vanished := range []string{"blobs/sha256/" + digest.FromString("the app").Encoded(), "indexes/", "snapshots/"} {
		require.NoError(t, client.List(t.Context(), "", func(o s3.Object) error {
			if !strings.Contains(o.Key, vanished) {
				return nil
			}
			return client.Delete(t.Context(), o.Key)
		}))
		status.Rehearse(t, "backup-needs-attention", func(p problem.Problem) {
			require.Contains(t, p.Cause, "disappeared")
			site.Run(0, "bucket sync")
		})
		clitest.NewBucketSite(t, fake).Run(0, "restore s3://images/production --drill")
	}
}

func TestQuietStatusPrintsOnlyProblems(t *testing.T) {
	t.Parallel()
	list := []problem.Problem{{Code: "config-read-only", Severity: problem.Notice}, {Code: "storage-full", Severity: problem.Critical}}
	run := func(problems []problem.Problem, flags ...string) clitest.Result {
		registry := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
			w.Header().Set("Content-Type", "application/json")
			_ = json.NewEncoder(w).Encode(problem.NewStatus(problems, nil))
		}))
		defer registry.Close()
		return clitest.RunProgram(t, nil, append([]string{"status", registry.URL, "--quiet"}, flags...)...)
	}
	healthy := run(list[:1])
	require.Zero(t, healthy.Status)
	require.Empty(t, healthy.Out+healthy.ErrOut)
	require.Regexp(t, `"verdict": ?"ok"`, run(list[:1], "--json").Out)
	full := run(list)
	require.Equal(t, 1, full.Status)
	require.Contains(t, full.Out, "storage-full")
	require.NotContains(t, full.Out, "config-read-only")
}
