package main

import (
	"fmt"
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"net/url"
	"os"
	"path/filepath"
	"runtime"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/opencontainers/go-digest"
	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/backend"
	"github.com/elliptics-registry/elliptics-registry/internal/base/filetest"
	"github.com/elliptics-registry/elliptics-registry/internal/base/longtest"
	"github.com/elliptics-registry/elliptics-registry/internal/base/problem"
	"github.com/elliptics-registry/elliptics-registry/internal/base/problem/problemtest"
	"github.com/elliptics-registry/elliptics-registry/internal/cli"
	"github.com/elliptics-registry/elliptics-registry/internal/registrytest"
	"github.com/elliptics-registry/elliptics-registry/internal/s3"
	"github.com/elliptics-registry/elliptics-registry/internal/s3/s3test"
	"github.com/elliptics-registry/elliptics-registry/internal/server/servertest"
)

func (m *testMember) status() problemtest.Registry { return problemtest.Registry{URL: m.base} }

// requireHealthy runs the command status, and requires that it reports no problem.
func requireHealthy(t *testing.T, args ...string) {
	t.Helper()
	r := runProgram(t, nil, append([]string{"status"}, args...)...)
	if strings.Contains(r.out, "storage-nearly-full") {
		t.Skip("the disk of this machine is nearly full")
	}
	require.Zero(t, r.status, "%v: %s%s", args, r.out, r.errOut)
	require.Regexp(t, `^No problems( in 3 machines)?\n(notice .*\n .*\n)*Version: \S+\n$`, r.out)
}

func TestNewRegistriesAreHealthy(t *testing.T) {
	longtest.Skip(t)
	t.Parallel()
	source := startSite(t, "embedded", "")[0]
	source.pushTag("v1", http.StatusCreated)
	for _, kind := range siteBackends {
		t.Run(kind, func(t *testing.T) {
			t.Parallel()
			sections := fmt.Sprintf("follow: [{name: hq, url: %q}]\n", source.base)
			if kind != "groups" {
				sections += servertest.BucketSection(s3test.NewServer(t).Options)
			}
			members := startSite(t, kind, sections)
			requireHealthy(t, members[0].base)
			requireHealthy(t, "--config", members[len(members)-1].config)
		})
	}
}

func TestStatus(t *testing.T) {
	t.Parallel()
	m := startSite(t, "embedded", "policy: {access: [{name: a, repositories: ['**'], push: ['robot:ci'], admin: ['robot:admin']}]}")[0]
	token := func(owner string) (file, secret string) {
		secret = m.run(0, "token", "create", "--for", owner).out
		return filetest.Temp(t, "token", secret), strings.TrimSpace(secret)
	}
	run := func(status int, args ...string) result {
		t.Helper()
		r := runProgram(t, nil, args...)
		require.Equal(t, status, r.status, "%v: %s%s", args, r.out, r.errOut)
		return r
	}
	admin, adminSecret := token("robot:admin")
	ci, leaked := token("robot:ci")
	requireHealthy(t, m.base, "--token-file", admin)
	requireHealthy(t, "--config", m.config)
	require.Contains(t, run(cli.StatusUsage, "status", m.base).errOut, "permission admin")
	require.Contains(t, run(cli.StatusUsage, "status", m.base, "--token-file", ci).errOut, "permission admin")
	run(cli.StatusUsage, "status", m.base, "--config", m.config)
	stripping := httptest.NewServer(&httputil.ReverseProxy{Rewrite: func(r *httputil.ProxyRequest) {
		r.SetURL(&url.URL{Scheme: "http", Host: strings.TrimPrefix(m.base, "http://")})
		r.Out.Header.Del("Authorization")
	}})
	defer stripping.Close()
	require.Contains(t, run(cli.StatusUsage, "status", stripping.URL, "--token-file", admin).errOut, "forward the Authorization header")

	// Without a login of Docker, the command uses the login of Podman.
	home := t.TempDir()
	session := filepath.Join(home, ".config")
	writeWithParents(t, filepath.Join(session, "containers", "auth.json"), dockerConfig(m.base, "robot:"+adminSecret))
	location := "XDG_RUNTIME_DIR=" + session
	if runtime.GOOS != "linux" {
		location = "HOME=" + home
	}
	podman := runProgram(t, []string{location, "REGISTRY_AUTH_FILE="}, "status", m.base)
	require.Contains(t, podman.out, "Version:", podman.errOut)

	// Only an administrator's token can revoke tokens.
	require.Contains(t, run(0, "token", "list", m.base, "--token-file", admin).out, "robot:ci")
	require.NotContains(t, run(0, "token", "list", m.base, "--token-file", ci).out, "robot:admin")
	require.Contains(t, run(cli.StatusIncomplete, "token", "revoke", m.base, leaked, "--token-file", ci).errOut, "admin permission")
	require.Contains(t, run(0, "token", "revoke", m.base, leaked, "--token-file", admin).out, "of robot:ci")
	require.Contains(t, run(cli.StatusProblems, "token", "revoke", m.base, leaked, "--token-file", admin).errOut, "already revoked")
	require.Contains(t, run(cli.StatusUsage, "token", "revoke", leaked).errOut, "give its URL")
	require.Contains(t, run(0, "token", "create", "--for", "robot:ci", "--data", m.data).errOut, "no --config was given")
	require.Contains(t, run(cli.StatusUsage, "status", m.base, "--token-file", ci).errOut, "401")

	require.NoError(t, os.Rename(m.config, m.config+".moved"))
	require.NoError(t, m.process.Process.Signal(syscall.SIGHUP))
	problemtest.Registry{URL: m.base, User: "token", Password: adminSecret}.Await(t, "config-reload-failed")
	require.NoError(t, os.Rename(m.config+".moved", m.config))
	require.Regexp(t, `^1 problem\nwarning  config-reload-failed  The reload .*\n +Correct the error.*\n(notice .*\n .*\n)*Version: `, run(cli.StatusProblems, "status", "--config", m.config).out)
	status := registrytest.Decode[problem.Status](t, run(cli.StatusProblems, "status", m.base, "--token-file", admin, "--json").out)
	require.Equal(t, "warning", status.Verdict)

	m.kill()
	run(cli.StatusIncomplete, "status", m.base, "--token-file", admin)
	require.Contains(t, run(cli.StatusIncomplete, "status", "--config", m.config).errOut, "no registry is running")
}

// A starting registry holds requests, and writes its key meanwhile.
func TestStatusDuringAStart(t *testing.T) {
	t.Parallel()
	m := startSite(t, "embedded", "policy: {access: [{name: a, repositories: ['**'], push: ['robot:ci'], admin: ['robot:admin']}]}")[0]
	keyFile := filepath.Join(m.data, "status.key")
	key, err := os.ReadFile(keyFile)
	require.NoError(t, err)
	starting := httptest.NewServer(&httputil.ReverseProxy{Rewrite: func(r *httputil.ProxyRequest) {
		_ = os.WriteFile(keyFile, key, 0o600) // Without the key, the command fails.
		r.SetURL(&url.URL{Scheme: "http", Host: strings.TrimPrefix(m.base, "http://")})
	}})
	defer starting.Close()
	require.NoError(t, os.Remove(keyFile))
	require.Contains(t, runProgram(t, nil, "status", "--config", m.config).errOut, "status.key")

	address := fmt.Appendf(nil, `{"network": "tcp", "address": %q}`, starting.Listener.Addr())
	filetest.Write(t, filepath.Join(m.data, "registry.json"), address)
	require.Contains(t, runProgram(t, nil, "status", "--config", m.config).out, "Version: ")
	filetest.Write(t, keyFile, "the key of a killed process")
	require.NotContains(t, runProgram(t, nil, "status", "--config", m.config).out, "has no status")
}

// "status" works behind a load balancer that sends some requests to servers without the status
// endpoint.
func TestStatusOfOtherServers(t *testing.T) {
	t.Parallel()
	target, err := url.Parse(startSite(t, "embedded", "")[0].base)
	require.NoError(t, err)
	var requests atomic.Int32
	for want, handler := range map[string]http.HandlerFunc{
		`Version: \w`: func(w http.ResponseWriter, r *http.Request) {
			if requests.Add(1) < 3 {
				http.NotFound(w, r)
				return
			}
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
		"not a status; check the URL": func(w http.ResponseWriter, _ *http.Request) { fmt.Fprint(w, "{}") },
	} {
		other := httptest.NewServer(handler)
		r := runProgram(t, nil, "status", other.URL)
		other.Close()
		require.Regexp(t, want, r.out+r.errOut)
	}
	require.EqualValues(t, 3, requests.Load())
}

func TestProblemsOfAFollower(t *testing.T) {
	longtest.Skip(t)
	t.Parallel()
	source := startSite(t, "embedded", "")[0]
	source.pushTag("v1", http.StatusCreated)
	m := startSite(t, "embedded", fmt.Sprintf("follow: [{name: hq, url: %q, check: 100ms}]", source.base))[0]
	m.awaitFollowStatus("in sync")
	source.kill()
	m.status().Rehearse(t, "follow-behind", func(problem.Problem) { source.start() })
	m.run(0, "follow", "promote", "hq")
	m.status().Rehearse(t, "follow-differs", func(p problem.Problem) {
		require.Contains(t, p.Remedy, "follow failback hq")
		m.run(0, "follow", "failback", "hq")
	})
}

// damageLayer changes a byte of a layer in the data directory of a running registry.
func damageLayer(t *testing.T, data, layer string) {
	t.Helper()
	segment := firstSegment(t, data)
	content := filetest.Read(t, segment)
	file, err := os.OpenFile(segment, os.O_WRONLY, 0)
	require.NoError(t, err)
	defer file.Close()
	_, err = file.WriteAt([]byte("?"), int64(strings.Index(content, layer[:1000])))
	require.NoError(t, err)
}

func TestProblemsOfTheBackup(t *testing.T) {
	longtest.Skip(t)
	t.Parallel()
	fake := s3test.NewServer(t)
	site := newBucketSite(t, fake)
	p := site.serve()
	status := problemtest.Registry{URL: site.base}
	site.run(0, "bucket sync")
	fake.Refuse(http.StatusForbidden, "AccessDenied")
	layer := strings.Repeat("layer", 50_000)
	p.image("shop/app", "1.0", "anna", layer, nil)
	status.Rehearse(t, "backup-behind", func(problem.Problem) {
		damageLayer(t, filepath.Join(site.dir, "data"), layer)
		fake.Intercept(nil)
	})
	status.Rehearse(t, "backup-needs-attention", func(found problem.Problem) {
		require.Contains(t, found.Cause, "shop/app")
		p.image("shop/app", "1.0", "anna", layer, nil)
		site.run(0, "bucket sync")
	})
}

func TestClaimedBucketIsAProblem(t *testing.T) {
	t.Parallel()
	fake := s3test.NewServer(t)
	site := newBucketSite(t, fake)
	p := site.serve()
	p.image("shop/app", "1.0", "anna", "the app", nil)
	site.run(0, "bucket sync")
	newBucketSite(t, fake).run(0, "restore s3://images/production --claim")
	site.run(cli.StatusIncomplete, "bucket sync")
	problemtest.Registry{URL: site.base}.Rehearse(t, "backup-superseded", func(p problem.Problem) {
		require.Contains(t, p.Remedy, "bucket claim")
		site.run(0, "bucket claim")
	})
}

func TestProblemsOfMaintenance(t *testing.T) {
	longtest.Skip(t)
	t.Parallel()
	members, _ := startTestCluster(t, 1)
	m := members[0]
	status := m.status()
	layer := strings.Repeat("layer", 50_000)
	damageLayer(t, m.data, layer)
	m.api().Status(http.MethodGet, "/v2/app/blobs/"+digest.FromString(layer).String()) // finds the damage
	status.Await(t, "storage-content-lost")
	m.restart(func(config string) string { return config })
	m.await("/readyz")
	m.run(cli.StatusProblems, "fsck", "--repair")
	status.Rehearse(t, "storage-content-lost", func(p problem.Problem) {
		require.Contains(t, p.Cause, "app:")
		pushTestImage(t, members)
	})
	status.Rehearse(t, "maintenance-damage-left", func(problem.Problem) { m.run(0, "repair", "--accept-loss") })
}

// A run that was interrupted has not checked everything, so it ends no problem of an earlier run.
func TestIncompleteScrubEndsNoProblem(t *testing.T) {
	t.Parallel()
	site := newBucketSite(t, s3test.NewServer(t))
	site.serve()
	require.NoError(t, site.storage.SaveLastRun(t.Context(), backend.LastRun{Command: "scrub", Ended: time.Now().AddDate(0, -2, 0), Complete: true, Left: 1}))
	for range 2 {
		require.NoError(t, site.storage.SaveLastRun(t.Context(), backend.LastRun{Command: "scrub", Ended: time.Now()}))
	}
	registry := problemtest.Registry{URL: site.base}
	registry.Rehearse(t, "maintenance-damage-left", func(problem.Problem) {
		registry.Rehearse(t, "maintenance-overdue", func(problem.Problem) { site.run(0, "scrub") })
	})
}

func TestOverdueScrubIsAProblem(t *testing.T) {
	t.Parallel()
	site := newBucketSite(t, s3test.NewServer(t))
	site.serve()
	require.NoError(t, site.storage.SaveLastRun(t.Context(), backend.LastRun{Command: "scrub", Ended: time.Now().AddDate(0, -2, 0), Complete: true}))
	problemtest.Registry{URL: site.base}.Rehearse(t, "maintenance-overdue", func(problem.Problem) { site.run(0, "scrub") })
}

func TestVanishedObjectsAreAProblem(t *testing.T) {
	longtest.Skip(t)
	t.Parallel()
	fake := s3test.NewServer(t)
	site := newBucketSite(t, fake)
	site.serve().image("shop/app", "1.0", "anna", "the app", nil)
	site.run(0, "bucket sync")
	status := problemtest.Registry{URL: site.base}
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
			site.run(0, "bucket sync")
		})
		newBucketSite(t, fake).run(0, "restore s3://images/production --drill")
	}
}
