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

	"github.com/elliptics-registry/elliptics-registry/elliptics/ellipticstest"
	"github.com/elliptics-registry/elliptics-registry/internal/base/filetest"
	"github.com/elliptics-registry/elliptics-registry/internal/base/longtest"
	"github.com/elliptics-registry/elliptics-registry/internal/base/porttest"
	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/images/db"
	"github.com/elliptics-registry/elliptics-registry/internal/images/imagestest"
	"github.com/elliptics-registry/elliptics-registry/internal/registrytest"
	"github.com/elliptics-registry/elliptics-registry/internal/replication/follow"
	"github.com/elliptics-registry/elliptics-registry/internal/replication/remote"
	"github.com/elliptics-registry/elliptics-registry/internal/replication/remote/remotetest"
	"github.com/elliptics-registry/elliptics-registry/internal/server/api"
	"github.com/elliptics-registry/elliptics-registry/internal/server/servertest"
)

var siteBackends = []string{"embedded", "cluster", "groups"}

func unusedAddresses(t *testing.T, n int) (addresses []string) {
	for range n {
		addresses = append(addresses, porttest.Address(t))
	}
	return addresses
}

// startSite starts the registries of one site, with additional sections in their configuration.
func startSite(t *testing.T, backend, sections string) []*testMember {
	t.Helper()
	sections = "log: {accesslog: {disabled: true}}\n" + sections
	switch backend {
	case "cluster":
		return startMembers(t, sections, clusterKeys(t, 3)...)
	case "groups":
		nodes := nodesOf(ellipticstest.Start(t, 1, 2, 3)) + ", groups: [1, 2, 3]"
		return startMembers(t, sections, nodes, nodes)
	}
	return startMembers(t, sections, "embedded: DATA")
}

// pushTag pushes to shop/app, and requires a status.
func (m *testMember) pushTag(tag string, status int) {
	m.api().Expect(status, "PUT", "/v2/shop/app/manifests/"+tag, registrytest.EmptyIndex(tag).Content, "Content-Type", ociIndex)
}

// awaitFollowStatus waits until the output of follow status contains text.
func (m *testMember) awaitFollowStatus(text string) {
	m.t.Helper()
	var r result
	for deadline := time.Now().Add(storeTimeout); !strings.Contains(r.out, text); time.Sleep(20 * time.Millisecond) {
		require.False(m.t, time.Now().After(deadline), "no %q in: %s%s", text, r.out, r.errOut)
		r = runCommand(m.t, "follow", "status", "--config", m.config)
	}
}

func TestFollowOnEveryBackend(t *testing.T) {
	longtest.Skip(t)
	t.Parallel()
	source := startSite(t, "embedded", "")[0]
	layer := registrytest.Layer(strings.Repeat("layer", 50_000))
	source.api().Push("shop/app", registrytest.NewManifest(registrytest.Config("{}"), layer), "v1")
	for _, backend := range siteBackends {
		t.Run(backend, func(t *testing.T) {
			t.Parallel()
			members := startSite(t, backend, fmt.Sprintf("follow: [{name: hq, url: %q, check: 100ms, followdeletions: true, tags: [v1, %s*]}]", source.base, backend))
			push := func(tag string, status int) { (&testMember{t: t, base: source.base}).pushTag(tag, status) }
			push(backend, http.StatusCreated)
			for _, m := range members {
				m.await("/v2/shop/app/manifests/" + backend)
				m.await("/v2/shop/app/manifests/v1")
				m.await("/v2/shop/app/blobs/" + layer.Digest.String())
				m.pushTag("local", http.StatusForbidden)
				m.api().Expect(http.StatusForbidden, "POST", "/v2/shop/app/blobs/uploads/", nil)
			}
			last := members[len(members)-1]
			last.requirePlan()
			// Stop the first member, which usually holds the lease for following, so that another
			// member has to take over.
			if len(members) > 1 {
				members[0].stop()
			}
			registrytest.New(t, source.base).Expect(http.StatusAccepted, "DELETE", "/v2/shop/app/manifests/"+backend, nil)
			push(backend+"2", http.StatusCreated)
			last.await("/v2/shop/app/manifests/" + backend + "2")
			require.Eventually(t, func() bool { return last.get("/v2/shop/app/manifests/"+backend, "").StatusCode == http.StatusNotFound }, storeTimeout, 20*time.Millisecond)
			last.awaitFollowStatus("in sync")
			page := last.get("/ui/cluster", "").Text()
			require.Contains(t, page, `"following": [`)
			last.run(0, "fsck")
		})
	}
}

// The source's summary of repositories lists only those that the follower's login may pull.
// Anonymous clients are refused.
func TestFollowWithAccessRules(t *testing.T) {
	t.Parallel()
	users := filetest.Temp(t, "htpasswd", usersWith(t, "s3cr3t", "alice", "dr"))
	source := startSite(t, "embedded", fmt.Sprintf(`auth: {htpasswd: {realm: hq, path: %q}}
policy: {access: [{name: all, repositories: ["**"], push: [alice]}, {name: dr, repositories: ["shop/**"], pull: [dr]}]}`, users))[0]
	alice := source.api().As("alice", "s3cr3t")
	for _, repository := range []string{"shop/app", "private"} {
		alice.Push(repository, registrytest.EmptyIndex(repository), "v1")
	}
	for _, path := range []string{"/v2/_elliptics/follow/summary", "/v2/shop/app/_elliptics/follow/inventory"} {
		require.Equal(t, http.StatusUnauthorized, source.get(path, "").StatusCode)
	}
	dr := startSite(t, "embedded", fmt.Sprintf("follow: [{name: hq, url: %q, check: 100ms, username: dr, password: s3cr3t}]", source.base))[0]
	dr.awaitFollowStatus("in sync")
	catalog := dr.get("/v2/_catalog", "").Text()
	require.JSONEq(t, `{"repositories":["shop/app"]}`, catalog)
	summary := dr.get("/v2/_elliptics/follow/summary", "").Text()
	require.Contains(t, summary, `"via":["`, "only the source's summary reveals its ID")
}

func TestEditedFollowSectionIsNotInSync(t *testing.T) {
	t.Parallel()
	hq := startSite(t, "embedded", "")[0]
	hq.pushTag("v1", http.StatusCreated)
	dr := startSite(t, "embedded", fmt.Sprintf("follow: [{name: hq, url: %q, check: 100ms, repositories: [shop/app]}]", hq.base))[0]
	dr.awaitFollowStatus("in sync")
	servertest.Edit(t, dr.config, "shop/app", "shop/app, billing/api")
	r := runCommand(t, "follow", "status", "--config", dr.config).expect(t, 1)
	require.Contains(t, r.out, "Restart the registry")
}

// TestMoveFromHarbor runs the configuration and the commands of docs/recipes/harbor.md.
func TestMoveFromHarbor(t *testing.T) {
	t.Parallel()
	page := filetest.Read(t, "../../docs/recipes/harbor.md")
	old := imagestest.NewStore(t, imagestest.NewMemStore(1), db.Options{})
	imagestest.PutImage(t, old, "shop/app", 1, "1.0", "latest")
	harbor := httptest.NewServer(&remotetest.Fake{Product: remotetest.Products[0], Store: old, Content: api.New(old, api.Options{})})
	t.Cleanup(harbor.Close)
	password := filetest.Temp(t, "secret", remotetest.Password)
	var sections string
	for _, block := range regexp.MustCompile("(?s)```yaml\n(.*?)```").FindAllStringSubmatch(page, -1) {
		sections += regexp.MustCompile(`https://\S+`).ReplaceAllString(block[1], harbor.URL+"\n    check: 100ms")
	}
	site := startSite(t, "embedded", regexp.MustCompile(`/etc/\S+`).ReplaceAllString(sections, password))[0]
	site.awaitFollowStatus("in sync")
	var robot registrytest.Client
	steps := regexp.MustCompile(`(?m)^\$ elliptics-registry (.*)\n((?:[^$`+"`"+`].*\n)*)`).FindAllStringSubmatch(page, -1)
	require.Len(t, steps, 4)
	for i, step := range steps {
		if i == len(steps)-1 {
			robot.Push("shop/app", registrytest.EmptyIndex("1.1"), "1.1")
		}
		r := mustRun(t, strings.Fields(strings.NewReplacer("config.yml", site.config, "'", "").Replace(step[1]))...)
		if strings.HasPrefix(step[1], "token create") {
			robot = site.api().As("robot", strings.TrimSpace(r.out))
		} else {
			require.Equal(t, step[2], r.out)
		}
	}

	imagestest.PutImage(t, old, "shop/app", 2, "late")
	r := runCommand(t, "follow", "compare", "harbor", "--config", site.config).expect(t, 1)
	require.Contains(t, r.out, "missing: shop/app:late")
}

// TestFollowManual runs the failover and the failback of docs/recipes/second-site.md.
func TestFollowManual(t *testing.T) {
	longtest.Skip(t)
	t.Parallel()
	before, list, _ := strings.Cut(filetest.Read(t, "../../docs/recipes/second-site.md"), "## Failback")
	page := before + strings.ReplaceAll(list, "\n   ", "\n") // unindent the code blocks of the failback steps
	password := filetest.Temp(t, "token", "s3cr3t")
	sections := regexp.MustCompile("(?s)```yaml\n(.*?)```").FindAllStringSubmatch(page, -1)
	require.Len(t, sections, 2)
	section := func(i int, source *testMember) string {
		s := regexp.MustCompile(`https://\S+`).ReplaceAllString(sections[i][1], source.base+"\n    check: 100ms")
		return regexp.MustCompile(`/etc/\S+`).ReplaceAllString(s, password)
	}
	hq := startSite(t, "embedded", "")[0]
	dr := startSite(t, "embedded", section(0, hq))[0]
	steps := regexp.MustCompile(`(?m)^(hq|dr)\$ elliptics-registry (.*)\n((?:(?:promoted|now|confirmed) .*\n)*)`).FindAllStringSubmatch(page, -1)
	run := func(n int) {
		for _, step := range steps[:n] {
			site := map[string]*testMember{"hq": hq, "dr": dr}[step[1]]
			r := runProgram(t, nil, strings.Fields(strings.Replace(step[2], "config.yml", site.config, 1))...)
			require.Zero(t, r.status, "%s: %s", step[2], r.errOut)
			if strings.HasPrefix(step[2], "follow status") {
				require.Contains(t, r.out, "LAG")
			} else {
				require.Equal(t, step[3], r.out, step[2])
			}
		}
		steps = steps[n:]
	}

	hq.pushTag("v1", http.StatusCreated)
	dr.await("/v2/shop/app/manifests/v1")
	dr.awaitFollowStatus("can be pulled here without one: 1")
	dr.kill()
	hq.pushTag("late", http.StatusCreated)
	hq.kill()
	dr.start()
	dr.await("/v2/")
	dr.awaitFollowStatus("failing")
	dr.pushTag("v2", http.StatusForbidden)
	require.Contains(t, runCommand(t, "follow", "promote", "nope", "--config", dr.config).errOut, `no selected repository follows the source "nope"`)
	run(1)
	dr.pushTag("v2", http.StatusCreated)

	filetest.Write(t, hq.config, filetest.Read(t, hq.config)+section(1, dr))
	hq.start()
	hq.await("/v2/")
	hq.awaitFollowStatus("dr: shop/app: it has local images")
	run(1)
	hq.awaitFollowStatus("shop/app:late: it was pushed here, and the push did not reach the source")
	hq.await("/v2/shop/app/manifests/v2")
	hq.pushTag("v3", http.StatusForbidden)
	run(1)
	hq.awaitFollowStatus("in sync")
	run(3)
	require.Empty(t, steps)

	dr.pushTag("v3", http.StatusForbidden)
	hq.pushTag("v3", http.StatusCreated)
	dr.await("/v2/shop/app/manifests/v3")
	dr.await("/v2/shop/app/manifests/late")
	dr.awaitFollowStatus("in sync")
	require.Equal(t, 1, runCommand(t, "follow", "acknowledge", "hq", "--config", dr.config).status, "there is no difference")
	report := registrytest.Decode[followStatusReport](t, runCommand(t, "follow", "status", "--config", dr.config, "--json").out)
	require.Equal(t, "hq", report.Sources[0].Name)
}

var followScale = flag.Int("follow.repositories", 0, "run TestFollowAtScale with this many repositories of ten tags")

// processorTime returns the CPU time that running processes have used. It needs Linux.
func processorTime(t *testing.T, members []*testMember) (total time.Duration) {
	for _, m := range members {
		stat := filetest.Read(t, fmt.Sprintf("/proc/%d/stat", m.process.Process.Pid))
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
	for _, kind := range siteBackends {
		t.Run(kind, func(t *testing.T) {
			source := startSite(t, kind, "")
			var pushes errgroup.Group
			pushes.SetLimit(32)
			for i := range *followScale {
				pushes.Go(func() error {
					m := registrytest.EmptyIndex(fmt.Sprint(i))
					path := fmt.Sprintf("/v2/team%d/app%d/manifests/%s?tag=v0&tag=v1&tag=v2&tag=v3&tag=v4&tag=v5&tag=v6&tag=v7&tag=v8&tag=v9", i%100, i, m.Digest)
					source[0].api().Expect(http.StatusCreated, "PUT", path, m.Content, "Content-Type", ociIndex)
					return nil
				})
			}
			require.NoError(t, pushes.Wait())
			target, err := url.Parse(source[0].base)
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
			source[0].pushTag("new", http.StatusCreated)
			pass("one new tag")
			_, err = local.Tag(t.Context(), "shop/app", "new")
			require.NoError(t, err)
		})
	}
}
