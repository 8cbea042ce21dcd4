package main

import (
	"errors"
	"flag"
	"fmt"
	"io"
	"net/http"
	"regexp"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"golang.org/x/sync/errgroup"

	"github.com/elliptics-registry/elliptics-registry/internal/bucket"
	"github.com/elliptics-registry/elliptics-registry/internal/bucket/layout"
	"github.com/elliptics-registry/elliptics-registry/internal/cli"
	"github.com/elliptics-registry/elliptics-registry/internal/cli/clitest"
	"github.com/elliptics-registry/elliptics-registry/internal/images/kinds"
	"github.com/elliptics-registry/elliptics-registry/internal/s3"
	"github.com/elliptics-registry/elliptics-registry/internal/s3/s3test"
	"github.com/elliptics-registry/elliptics-registry/internal/server/access"
	"github.com/elliptics-registry/elliptics-registry/internal/server/access/logins"
	"github.com/elliptics-registry/elliptics-registry/internal/server/servertest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/filetest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/longtest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/registrytest"
)

const importLogins = "import s3://images/production --logins-only"

// newSecondSite returns a running site whose own backup is beside that of the first site.
func newSecondSite(t *testing.T, fake *s3test.Server) teamSite {
	s := newSiteWithTeams(t, fake)
	s.Configure("s3://images/production", "s3://images/second")
	require.NoError(t, s.Start())
	return s
}

// join creates an account with firstPassword.
func (s teamSite) join(name string) {
	invitation := s.manage(http.StatusCreated, "invite", `{"name": "`+name+`"}`)
	s.accept(http.StatusOK, registrytest.Decode[struct{ URL string }](s.T, invitation).URL)
}

// newestSnapshot backs a site up, and returns the result.
func newestSnapshot(s teamSite, fake *s3test.Server) (layout.Name, *layout.Snapshot) {
	var status bucket.Status
	s.JSON(0, "bucket sync --timeout 30m", &status)
	var name layout.Name
	require.NoError(s.T, name.UnmarshalText([]byte(status.Snapshot)))
	snapshot, err := layout.New(fake.Client(s.T)).ReadSnapshot(s.T.Context(), name)
	require.NoError(s.T, err)
	return name, snapshot
}

func TestImportOfLogins(t *testing.T) {
	longtest.Skip(t)
	t.Parallel()
	fake := s3test.NewServer(t)
	hq, dr := newSiteWithTeams(t, fake), newSecondSite(t, fake)
	hq.startWithTeams()
	hq.join("bob")
	hq.join("leaver")
	hq.Run(0, "export "+hq.Dir+"/export")
	hq.Run(0, "bucket sync")
	hq.manage(http.StatusOK, "remove", `{"name": "leaver"}`)
	_, snapshot := newestSnapshot(hq, fake)
	hq.ShutDown()
	dr.join("local")

	for args, want := range map[string]string{
		"import --logins-only":                                      "needs a bucket or an export",
		importLogins + " shop/app":                                  "takes no REPOSITORY",
		importLogins + " --at 2026-12-20T09:00":                     "--at cannot be combined",
		importLogins + " --overwrite":                               "--overwrite cannot be combined",
		importLogins + " --username root":                           "needs a running registry",
		importLogins + " --snapshot a/1":                            "name only its branch",
		importLogins + " --snapshot unknown":                        "has no snapshot or branch",
		"import s3://images/other --logins-only":                    "holds no backup",
		"import " + dr.Base + " --logins-only":                      "does not reveal its logins",
		"import " + hq.Dir + "/missing --logins-only":               "no such file",
		"import " + hq.Dir + "/export/teams/shop/app --logins-only": "has no logins",
	} {
		require.Contains(t, dr.Run(cli.StatusUsage, args), want, args)
	}

	// The previous snapshot is intact, but still has the leaver.
	for _, kind := range []*kinds.Kind{kinds.Tokens, kinds.Revocations} {
		key := snapshot.Parts[slices.IndexFunc(snapshot.Parts, func(p layout.Part) bool { return p.Kind == kind.Name })].Key
		intact, _, err := s3.Open(t.Context(), fake.Client(t), key)
		require.NoError(t, err)
		content, err := io.ReadAll(intact)
		require.NoError(t, errors.Join(err, intact.Close()))
		require.NoError(t, fake.Client(t).Put(t.Context(), key, content[:len(content)-1]))
		require.Contains(t, dr.Run(cli.StatusIncomplete, importLogins), "nothing was imported")
		require.NoError(t, fake.Client(t).Put(t.Context(), key, content))
	}
	preview := dr.Run(0, importLogins+" --dry-run")
	require.Contains(t, preview, "would restore 1 account, 2 teams, 1 token, and 0 exceptions\n")
	require.Contains(t, preview, `only here: the account "local"; to remove it: user rm URL local`)
	require.NotContains(t, dr.Run(0, "user list"), "bob")

	exported := dr.Run(0, "import "+hq.Dir+"/export --logins-only")
	require.Contains(t, exported, "this backup has no revocations")
	require.Equal(t, http.StatusOK, dr.login("leaver", firstPassword).Status("GET", "/v2/token"))
	var report logins.Report
	dr.JSON(0, importLogins, &report)
	require.WithinDuration(t, time.Now(), report.Time, time.Hour)
	clitest.Await(t, "the expiry of the cached login", func() bool {
		return dr.login("leaver", firstPassword).Status("GET", "/v2/token") == http.StatusUnauthorized
	})
	require.JSONEq(t, `{"repositories": []}`, string(dr.Get("root", "/v2/_catalog")))
	require.Contains(t, filetest.Read(t, dr.Dir+"/audit.log"), `"action":"import --logins-only"`)

	dr.manage(http.StatusOK, "remove", `{"name": "bob"}`)
	require.Contains(t, dr.Run(cli.StatusProblems, importLogins+" --quiet"), `skipped: the account "bob", because this registry has removed it`)
	require.Equal(t, http.StatusUnauthorized, dr.login("bob", firstPassword).Status("GET", "/v2/token"))
}

func TestImportRestoresTheDaysOfLastUse(t *testing.T) {
	longtest.Skip(t)
	t.Parallel()
	fake := s3test.NewServer(t)
	hq := newSiteWithTeams(t, fake)
	hq.startWithTeams()
	hq.join("bob")
	created := hq.login("bob", firstPassword).PostJSON(http.StatusCreated, "/ui/tokens/create", `{}`)
	secret := regexp.MustCompile(access.SecretPrefix + `[\w-]+`).FindString(created.Text())
	require.Equal(t, http.StatusOK, hq.login("bob", secret).Status("GET", "/v2/token"))
	uses := func(s teamSite) (days []string) {
		for _, command := range []string{"token list --json", "user list --json"} {
			days = append(days, regexp.MustCompile(`"used": ?"[^"]+"`).FindAllString(s.Run(0, command), -1)...)
		}
		return days
	}
	clitest.Await(t, "the uses of the token and its account are stored", func() bool { return len(uses(hq)) >= 2 })
	want := uses(hq)
	hq.Run(0, "export "+hq.Dir+"/export")
	hq.ShutDown()
	hq.Run(0, "bucket sync")

	for i, args := range []string{hq.Dir + "/export --logins-only", hq.Dir + "/export --tokens", "s3://images/production --tokens"} {
		dr := newSiteWithTeams(t, fake)
		dr.Configure("s3://images/production", fmt.Sprint("s3://images/second", i))
		require.NoError(t, dr.Start())
		dr.Run(0, "import "+args)
		require.Equal(t, want, uses(dr), args)
	}
}

func TestImportOfLoginsFromOneOfSeveralBranches(t *testing.T) {
	longtest.Skip(t)
	t.Parallel()
	fake := s3test.NewServer(t)
	hq, dr := newSiteWithTeams(t, fake), newSecondSite(t, fake)
	hq.startWithTeams()
	_, earlier := newestSnapshot(hq, fake)
	hq.join("bob")
	name, _ := newestSnapshot(hq, fake)
	hq.ShutDown()
	rival := layout.Name{Branch: "abc", Sequence: name.Sequence + 1, ID: name.ID}
	require.NoError(t, layout.New(fake.Client(t)).WriteSnapshot(t.Context(), rival, earlier))

	require.Contains(t, dr.Run(cli.StatusUsage, importLogins), "several registries have written")
	require.Contains(t, dr.Run(0, importLogins+" --snapshot abc"), "restored 0 accounts, 2 teams")
	require.Contains(t, dr.Run(0, importLogins+" --snapshot "+name.Branch), "restored 1 account, 0 teams")
	require.NoError(t, fake.Client(t).Put(t.Context(), name.Key(), []byte("{")))
	require.Contains(t, dr.Run(cli.StatusIncomplete, importLogins+" --snapshot "+name.Branch), "nothing was imported")
}

func TestImportOfLoginsOnEveryBackend(t *testing.T) {
	longtest.Skip(t)
	t.Parallel()
	fake := s3test.NewServer(t)
	hq := newSiteWithTeams(t, fake)
	robot := hq.startWithTeams()
	hq.join("bob")
	hq.setRole("bob", "developer")
	hq.Run(0, "bucket sync")
	hq.ShutDown()
	for _, backend := range clitest.SiteBackends {
		t.Run(backend, func(t *testing.T) {
			own := fake.Options
			own.URL = "s3://images/" + backend
			sections := strings.Replace(teamSections, "USERS", hq.Dir+"/users", 1) + servertest.BucketSection(own)
			members := clitest.StartSite(t, backend, sections)
			require.Contains(t, members[0].Run(0, strings.Fields(importLogins+" --dry-run")...).Out, "would restore 1 account")
			require.Contains(t, members[0].Run(0, strings.Fields(importLogins)...).Out, "restored 1 account")
			for _, m := range members {
				for user, password := range map[string]string{"bob": firstPassword, "robot": robot.Secret} {
					clitest.Await(t, "a push by "+user, func() bool {
						return m.API().As(user, password).Status("POST", "/v2/teams/shop/app/blobs/uploads/") == http.StatusAccepted
					})
				}
			}
		})
	}
}

var loginsImages = flag.Int("logins.images", 50, "the number of images in the bucket of TestImportOfLoginsReadsNoImages")

func TestImportOfLoginsReadsNoImages(t *testing.T) {
	longtest.Skip(t)
	t.Parallel()
	fake := s3test.NewServer(t)
	hq, dr := newSiteWithTeams(t, fake), newSecondSite(t, fake)
	hq.startWithTeams()
	pusher := &clitest.Pusher{T: t, Store: servertest.Images(t, hq.Storage)}
	var pushes errgroup.Group
	pushes.SetLimit(8)
	for i := range *loginsImages {
		pushes.Go(func() error {
			pusher.Image(fmt.Sprint("apps/app", i/20), fmt.Sprint(i), "root", fmt.Sprint("layer ", i), nil)
			return nil
		})
	}
	require.NoError(t, pushes.Wait())
	people := max(*loginsImages/50, 1)
	for i := range people {
		name := fmt.Sprint("user", i)
		hq.join(name)
		hq.setRole(name, "reader")
		hq.login(name, firstPassword).PostJSON(http.StatusCreated, "/ui/tokens/create", `{}`)
	}
	_, snapshot := newestSnapshot(hq, fake)
	hq.ShutDown()

	var mu sync.Mutex
	var requests []string
	fake.Intercept(func(_ http.ResponseWriter, r *http.Request) bool {
		if target := r.URL.Path + "?" + r.URL.Query().Get("prefix"); strings.Contains(target, "production") {
			mu.Lock()
			defer mu.Unlock()
			requests = append(requests, r.Method+" "+target)
		}
		return false
	})
	start := time.Now()
	require.Contains(t, dr.Run(0, importLogins), "restored "+cli.Plural(people, "account"))
	mu.Lock()
	defer mu.Unlock()
	t.Logf("%d images and %d accounts with a token: %d requests in %v", *loginsImages, people, len(requests), time.Since(start))
	require.NotEmpty(t, requests)
	for _, request := range requests {
		require.Regexp(t, `^GET /images/(\?production/(snapshots|audit)/|production/[^/]+\?|production/(snapshots|indexes|audit)/.*)$`, request)
		for _, p := range snapshot.Parts {
			require.True(t, kinds.HoldsLogins(p.Kind) || kinds.HoldsUses(p.Kind) || !strings.Contains(request, p.Key), "a part of the kind %q was read", p.Kind)
		}
	}
}

// After a failover, the follow section may name the address that the promoted site has taken.
func TestPromotedSiteTakesTheSourcesAddress(t *testing.T) {
	longtest.Skip(t)
	t.Parallel()
	hq := clitest.StartSite(t, "embedded", "")[0]
	hq.PushTag("v1", http.StatusCreated)
	const rules = `policy: {teams: {prefix: teams}, access: [{name: all, repositories: ["**"], pull: [anonymous]}]}`
	dr := clitest.StartSite(t, "embedded", fmt.Sprintf("follow: [{name: hq, url: %q, check: 100ms}]\n", hq.Base)+rules)[0]
	dr.AwaitFollowStatus("in sync")
	require.Contains(t, dr.Run(0, "follow", "status").Out, "--logins-only")
	hq.Kill()
	require.Contains(t, dr.Run(0, "follow", "promote", "hq").ErrOut, "--logins-only")
	dr.Stop()
	servertest.Edit(t, dr.Config, strings.TrimPrefix(dr.Base, "http://"), strings.TrimPrefix(hq.Base, "http://"))
	dr.Base = hq.Base
	dr.Start()
	dr.Await("/v2/shop/app/manifests/v1")
	dr.AwaitFollowStatus("This registry has taken the source's address.")
	require.Regexp(t, `(?m)^hq .* promoted$`, dr.Run(cli.StatusProblems, "follow", "status").Out)
	clitest.RequireHealthy(t, "--config", dr.Config)
}
