package main

import (
	"flag"
	"fmt"
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"net/url"
	"regexp"
	"strconv"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"golang.org/x/sync/errgroup"

	"github.com/elliptics-registry/elliptics-registry/internal/cli/clitest"
	"github.com/elliptics-registry/elliptics-registry/internal/cli/mirrorcmd"
	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/replication/follow"
	"github.com/elliptics-registry/elliptics-registry/internal/replication/remote"
	"github.com/elliptics-registry/elliptics-registry/internal/server/servertest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/filetest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/longtest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/registrytest"
)

func TestFollowOnEveryBackend(t *testing.T) {
	longtest.Skip(t)
	t.Parallel()
	source := clitest.StartSite(t, "embedded", "")[0]
	layer := registrytest.Layer(strings.Repeat("layer", 50_000))
	source.API().Push("shop/app", registrytest.NewManifest(registrytest.Config("{}"), layer), "v1")
	for _, backend := range clitest.SiteBackends {
		t.Run(backend, func(t *testing.T) {
			t.Parallel()
			members := clitest.StartSite(t, backend, fmt.Sprintf("follow: [{name: hq, url: %q, check: 100ms, followdeletions: true, tags: [v1, %s*]}]", source.Base, backend))
			push := func(tag string, status int) { (&clitest.Member{T: t, Base: source.Base}).PushTag(tag, status) }
			push(backend, http.StatusCreated)
			for _, m := range members {
				m.Await("/v2/shop/app/manifests/" + backend)
				m.Await("/v2/shop/app/manifests/v1")
				m.Await("/v2/shop/app/blobs/" + layer.Digest.String())
				m.PushTag("local", http.StatusForbidden)
				m.API().Expect(http.StatusForbidden, "POST", "/v2/shop/app/blobs/uploads/", nil)
			}
			last := members[len(members)-1]
			clitest.RequirePlan(last)
			// Stop the first member, which usually holds the lease for following, so that another
			// member has to take over.
			if len(members) > 1 {
				members[0].Stop()
			}
			registrytest.New(t, source.Base).Expect(http.StatusAccepted, "DELETE", "/v2/shop/app/manifests/"+backend, nil)
			push(backend+"2", http.StatusCreated)
			last.Await("/v2/shop/app/manifests/" + backend + "2")
			require.Eventually(t, func() bool { return last.Get("/v2/shop/app/manifests/"+backend, "").StatusCode == http.StatusNotFound }, clitest.StoreTimeout, 20*time.Millisecond)
			last.AwaitFollowStatus("in sync")
			page := last.Get("/ui/cluster", "").Text()
			require.Contains(t, page, `"following": [`)
			last.Run(0, "fsck")
		})
	}
}

// Both sites use the same backend, and the repository is public, so the follower logs in only
// because deltas demand it.
func TestDeltasOnEveryBackend(t *testing.T) {
	longtest.Skip(t)
	users := filetest.Temp(t, "htpasswd", clitest.UsersWith(t, "s3cr3t", "alice", "dr"))
	for _, backend := range clitest.SiteBackends {
		t.Run(backend, func(t *testing.T) {
			source := clitest.StartSite(t, backend, fmt.Sprintf(`auth: {htpasswd: {realm: hq, path: %q}}
policy: {access: [{name: all, repositories: ["**"], push: [alice], pull: [anonymous, dr]}]}`, users))[0]
			source.Stop()
			servertest.Edit(t, source.Config, "http: {", "http: {deltas: true, ")
			source.Start()
			source.Await("/readyz")
			follower := func(backend, login string) *clitest.Member {
				return clitest.StartSite(t, backend, fmt.Sprintf("follow: [{name: hq, url: %q, check: 100ms, deltas: true%s}]", source.Base, login))[0]
			}
			dr := follower(backend, ", username: dr, password: s3cr3t")
			for _, tag := range []string{"v1", "v2"} {
				image := registrytest.ImageFor("amd64", registrytest.RebuiltLayer("app", tag, 2<<20))
				source.API().As("alice", "s3cr3t").Push("shop/app", image, tag)
				dr.Await("/v2/shop/app/manifests/" + tag)
			}
			dr.AwaitFollowStatus("hq: Deltas have saved 2.0 MiB.")
			if backend == "embedded" {
				follower(backend, "").AwaitFollowStatus("hq: The source offers no deltas.")
			}
		})
	}
}

// The source's summary of repositories lists only those that the follower's login may pull.
// Anonymous clients are refused.
func TestFollowWithAccessRules(t *testing.T) {
	t.Parallel()
	users := filetest.Temp(t, "htpasswd", clitest.UsersWith(t, "s3cr3t", "alice", "dr"))
	source := clitest.StartSite(t, "embedded", fmt.Sprintf(`auth: {htpasswd: {realm: hq, path: %q}}
policy: {access: [{name: all, repositories: ["**"], push: [alice]}, {name: dr, repositories: ["shop/**"], pull: [dr]}]}`, users))[0]
	alice := source.API().As("alice", "s3cr3t")
	for _, repository := range []string{"shop/app", "private"} {
		alice.Push(repository, registrytest.EmptyIndex(repository), "v1")
	}
	for _, path := range []string{"/v2/_elliptics/follow/summary", "/v2/shop/app/_elliptics/follow/inventory"} {
		require.Equal(t, http.StatusUnauthorized, source.Get(path, "").StatusCode)
	}
	dr := clitest.StartSite(t, "embedded", fmt.Sprintf("follow: [{name: hq, url: %q, check: 100ms, username: dr, password: s3cr3t}]", source.Base))[0]
	dr.AwaitFollowStatus("in sync")
	catalog := dr.Get("/v2/_catalog", "").Text()
	require.JSONEq(t, `{"repositories":["shop/app"]}`, catalog)
	summary := dr.Get("/v2/_elliptics/follow/summary", "").Text()
	require.Contains(t, summary, `"via":["`, "only the source's summary reveals its ID")
}

func TestEditedFollowSectionIsNotInSync(t *testing.T) {
	t.Parallel()
	hq := clitest.StartSite(t, "embedded", "")[0]
	hq.PushTag("v1", http.StatusCreated)
	dr := clitest.StartSite(t, "embedded", fmt.Sprintf("follow: [{name: hq, url: %q, check: 100ms, repositories: [shop/app]}]", hq.Base))[0]
	dr.AwaitFollowStatus("in sync")
	servertest.Edit(t, dr.Config, "shop/app", "shop/app, billing/api")
	r := clitest.Run(t, "follow", "status", "--config", dr.Config).Expect(t, 1)
	require.Contains(t, r.Out, "Restart the registry")
}

// TestFollowManual runs the "follow" commands of docs/recipes/second-site.md. The end-to-end test
// TestSecondSite runs the entire recipe.
func TestFollowManual(t *testing.T) {
	longtest.Skip(t)
	t.Parallel()
	before, list, _ := strings.Cut(filetest.Read(t, "../../docs/recipes/second-site.md"), "## Failover")
	page := before + strings.NewReplacer("\n   ", "\n", "teams/", "").Replace(list) // unindent the code blocks of the steps
	password := filetest.Temp(t, "token", "s3cr3t")
	sections := regexp.MustCompile("(?s)```yaml\n(.*?)```").FindAllStringSubmatch(page, -1)
	require.Len(t, sections, 2)
	section := func(i int, source *clitest.Member) string {
		s := regexp.MustCompile(`https://\S+`).ReplaceAllString(sections[i][1], source.Base+"\n    check: 100ms")
		return regexp.MustCompile(`/etc/\S+`).ReplaceAllString(s, password)
	}
	hq := clitest.StartSite(t, "embedded", "")[0]
	dr := clitest.StartSite(t, "embedded", section(0, hq))[0]
	steps := regexp.MustCompile(`(?m)^(hq|dr)\$ elliptics-registry (follow .*)\n((?:(?:promoted|now|confirmed) .*\n)*)`).FindAllStringSubmatch(page, -1)
	run := func(n int) {
		for _, step := range steps[:n] {
			site := map[string]*clitest.Member{"hq": hq, "dr": dr}[step[1]]
			r := clitest.RunProgram(t, nil, strings.Fields(strings.Replace(step[2], "config.yml", site.Config, 1))...)
			require.Zero(t, r.Status, "%s: %s", step[2], r.ErrOut)
			if strings.HasPrefix(step[2], "follow status") {
				require.Contains(t, r.Out, "LAG")
			} else {
				require.Equal(t, step[3], r.Out, step[2])
			}
		}
		steps = steps[n:]
	}

	hq.PushTag("v1", http.StatusCreated)
	dr.Await("/v2/shop/app/manifests/v1")
	dr.AwaitFollowStatus("can be pulled here without one: 1")
	dr.Kill()
	hq.PushTag("late", http.StatusCreated)
	hq.Kill()
	dr.Start()
	dr.Await("/v2/")
	dr.AwaitFollowStatus("failing")
	dr.PushTag("v2", http.StatusForbidden)
	require.Contains(t, clitest.Run(t, "follow", "promote", "nope", "--config", dr.Config).ErrOut, `no selected repository follows the source "nope"`)
	run(1)
	dr.PushTag("v2", http.StatusCreated)

	filetest.Write(t, hq.Config, filetest.Read(t, hq.Config)+section(1, dr))
	hq.Start()
	hq.Await("/v2/")
	hq.AwaitFollowStatus("dr: shop/app: it has local images")
	run(1)
	hq.AwaitFollowStatus("shop/app:late: it was pushed here, and the push did not reach the source")
	hq.Await("/v2/shop/app/manifests/v2")
	hq.PushTag("v3", http.StatusForbidden)
	run(1)
	hq.AwaitFollowStatus("in sync")
	run(3)
	require.Empty(t, steps)

	dr.PushTag("v3", http.StatusForbidden)
	hq.PushTag("v3", http.StatusCreated)
	dr.Await("/v2/shop/app/manifests/v3")
	dr.Await("/v2/shop/app/manifests/late")
	dr.AwaitFollowStatus("in sync")
	require.Equal(t, 1, clitest.Run(t, "follow", "acknowledge", "hq", "--config", dr.Config).Status, "there is no difference")
	report := registrytest.Decode[mirrorcmd.FollowStatusReport](t, clitest.Run(t, "follow", "status", "--config", dr.Config, "--json").Out)
	require.Equal(t, "hq", report.Sources[0].Name)
}

var followScale = flag.Int("follow.repositories", 0, "run TestFollowAtScale with this many repositories of ten tags")

// processorTime returns the CPU time that running processes have used. It needs Linux.
func processorTime(t *testing.T, members []*clitest.Member) (total time.Duration) {
	for _, m := range members {
		stat := filetest.Read(t, fmt.Sprintf("/proc/%d/stat", m.Process.Process.Pid))
		for _, field := range strings.Fields(stat[strings.LastIndex(stat, ")"):])[12:14] {
			ticks, err := strconv.Atoi(field)
			require.NoError(t, err)
			total += time.Duration(ticks) * 10 * time.Millisecond
		}
	}
	return total
}

// TestFollowAtScale reports the cost of idle passes, and the duration of a pass with one new tag.
// The CPU time is that of the source's registry processes.
func TestFollowAtScale(t *testing.T) {
	if *followScale == 0 {
		t.Skip("set -follow.repositories")
	}
	for _, kind := range clitest.SiteBackends {
		t.Run(kind, func(t *testing.T) {
			source := clitest.StartSite(t, kind, "")
			var pushes errgroup.Group
			pushes.SetLimit(32)
			for i := range *followScale {
				pushes.Go(func() error {
					m := registrytest.EmptyIndex(fmt.Sprint(i))
					path := fmt.Sprintf("/v2/team%d/app%d/manifests/%s?tag=v0&tag=v1&tag=v2&tag=v3&tag=v4&tag=v5&tag=v6&tag=v7&tag=v8&tag=v9", i%100, i, m.Digest)
					source[0].API().Expect(http.StatusCreated, "PUT", path, m.Content, "Content-Type", clitest.OciIndex)
					return nil
				})
			}
			require.NoError(t, pushes.Wait())
			target, err := url.Parse(source[0].Base)
			require.NoError(t, err)
			var requests, skipped atomic.Int64
			proxy := httputil.NewSingleHostReverseProxy(target)
			proxy.Transport = &http.Transport{MaxIdleConnsPerHost: 64}
			counter := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) { requests.Add(1); proxy.ServeHTTP(w, r) }))
			defer counter.Close()
			storage, closeStorage := servertest.OpenStorage(t, servertest.Default(t, t.TempDir()).Storage)
			defer closeStorage()
			local, err := images.New(storage.Store(), images.Options{Now: func() time.Time { return time.Now().Add(time.Duration(skipped.Load())) }})
			require.NoError(t, err)
			f, err := follow.New(local, follow.Options{Name: "hq", Client: remote.ClientOptions{URL: counter.URL}, MaxChanged: 25})
			require.NoError(t, err)
			defer f.Close()
			pass := func(name string) int64 {
				start, used := time.Now(), processorTime(t, source)
				requests.Store(0)
				s := f.Pass(t.Context())
				require.Empty(t, s.Error+fmt.Sprint(s.Details)[2:])
				t.Logf("%s: %d tags, %d requests, %v of the source's CPU time, %v", name, s.Tags, requests.Load(), processorTime(t, source)-used, time.Since(start).Round(time.Millisecond))
				return requests.Load()
			}
			pass("first copy")
			skipped.Add(int64(71 * time.Minute))
			pass("last recheck")
			for range 5 {
				require.LessOrEqual(t, pass("idle"), int64(20))
			}
			skipped.Add(int64(25 * time.Hour))
			require.LessOrEqual(t, pass("idle with the safety net"), int64(20))
			source[0].PushTag("new", http.StatusCreated)
			pass("one new tag")
			_, err = local.Tag(t.Context(), "shop/app", "new")
			require.NoError(t, err)
		})
	}
}
