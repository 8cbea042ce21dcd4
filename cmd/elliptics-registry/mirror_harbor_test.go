package main

import (
	"crypto/tls"
	"fmt"
	"net/http"
	"net/http/cookiejar"
	"net/http/httptest"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	v1 "github.com/opencontainers/image-spec/specs-go/v1"
	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/cli/clitest"
	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/images/db"
	"github.com/elliptics-registry/elliptics-registry/internal/images/imagestest"
	"github.com/elliptics-registry/elliptics-registry/internal/replication/remote/remotetest"
	"github.com/elliptics-registry/elliptics-registry/internal/server/access/oidctest"
	"github.com/elliptics-registry/elliptics-registry/internal/server/api"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/filetest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/longtest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/registrytest"
)

// TestMoveFromHarbor runs the configuration and the commands of docs/recipes/harbor.md.
func TestMoveFromHarbor(t *testing.T) {
	longtest.Skip(t)
	t.Parallel()
	newHarborMove(t, "embedded").followRecipe("priya")
}

func TestMoveFromHarborToSeveralMachines(t *testing.T) {
	longtest.Skip(t)
	t.Parallel()
	for _, backend := range []string{"cluster", "groups"} {
		t.Run(backend, func(t *testing.T) { newHarborMove(t, backend).followRecipe("priya") })
	}
}

func TestMoveFromHarborWithSingleSignOn(t *testing.T) {
	longtest.Skip(t)
	t.Parallel()
	issuer := oidctest.Start(t, "")
	issuer.Person = func() oidctest.Claims { return oidctest.Claims{"sub": "sam"} }
	m := newHarborMove(t, "embedded")
	oidc := fmt.Sprintf("auth: {oidc: [{name: company, issuer: '%s', audience: registry, ca: %s, signin: true}], ", issuer.URL, filetest.Temp(t, "ca.pem", issuer.PEM))
	host := fmt.Sprintf("http: {host: %q, ", m.site.Base)
	audit := fmt.Sprintf("\nlog: {audit: %q, ", filepath.Join(t.TempDir(), "audit.log"))
	m.site.Restart(strings.NewReplacer("auth: {", oidc, "http: {", host, "\nlog: {", audit).Replace)
	m.site.AwaitFollowStatus("in sync")

	mistake := m.run("team create https://new.example.com shop --adopt --lead sam")
	require.Contains(t, mistake.ErrOut, "write company:sam")
	m.followRecipe("company:sam")

	jar, err := cookiejar.New(nil)
	require.NoError(t, err)
	transport := &http.Transport{TLSClientConfig: &tls.Config{RootCAs: issuer.CAs}}
	t.Cleanup(transport.CloseIdleConnections)
	lead := m.site.API().Via(&http.Client{Jar: jar, Transport: transport}).With("Accept", "text/html")
	lead.Expect(http.StatusOK, "GET", "/login/with/company", nil)
	require.Contains(t, lead.Expect(http.StatusOK, "GET", "/ui/team/shop", nil).Text(), "/ui/repository/shop/app")
	require.NotContains(t, lead.Expect(http.StatusOK, "GET", "/ui/team/shop/members", nil).Text(), "no sign-in recorded")
	require.Contains(t, lead.Expect(http.StatusOK, "GET", "/ui/team/shop/activity", nil).Text(), "robot$shop+ci</a> from the team")
}

// harborMove is a registry with the recipe's configuration, which follows an imitation of Harbor.
type harborMove struct {
	t          *testing.T
	page       string
	harbor     *images.Store
	release    registrytest.Manifest // the descriptor of shop/app:1.0
	site, last *clitest.Member       // the first and the last machine
	users      string                // the password file
	login      string                // the administrator's DOCKER_CONFIG
}

func newHarborMove(t *testing.T, backend string) *harborMove {
	m := &harborMove{t: t, page: filetest.Read(t, "../../docs/recipes/harbor.md")}
	m.harbor = imagestest.NewStore(t, imagestest.NewMemStore(1), db.Options{})
	release := imagestest.PutImage(t, m.harbor, "shop/app", 1, "1.0")
	m.release.Descriptor = v1.Descriptor{MediaType: release.MediaType, Digest: release.Digest, Size: release.Size}
	imagestest.PutImage(t, m.harbor, "shop/app", 3, "latest")
	harbor := httptest.NewServer(&remotetest.Fake{Product: remotetest.Products[0], Store: m.harbor, Content: api.New(m.harbor, api.Options{})})
	t.Cleanup(harbor.Close)

	blocks := regexp.MustCompile("(?s)```yaml\n(.*?)```").FindAllStringSubmatch(m.page, -1)
	const rulesOfInit = `  groups: {admins: [alice]}
  access:
    - {name: all repositories, repositories: ["**"], push: ["group:admins"], delete: ["group:admins"]}
    - {name: administrators, admin: ["group:admins"]}
`
	sections := blocks[0][1] + blocks[1][1] + rulesOfInit
	sections = regexp.MustCompile(`https://\S+`).ReplaceAllString(sections, harbor.URL+"\n    check: 100ms")
	sections = regexp.MustCompile(`/etc/\S+`).ReplaceAllString(sections, filetest.Temp(t, "secret", remotetest.Password))
	sections = strings.ReplaceAll(sections, "bytes: 200GiB", "tags: 3") // The test fills the quota.
	m.users = filetest.Temp(t, "users", clitest.UsersWith(t, clitest.WorldPassword, "alice", "priya"))
	members := clitest.StartSite(t, backend, sections+fmt.Sprintf("auth: {htpasswd: {realm: test, path: %s}}\n", m.users))
	m.site, m.last = members[0], members[len(members)-1]
	m.site.AwaitFollowStatus("in sync")
	m.login = filepath.Dir(filetest.Temp(t, "config.json", clitest.DockerConfig(m.site.Base, "alice:"+clitest.WorldPassword)))
	return m
}

// run runs the arguments of one of the recipe's commands, as the administrator.
func (m *harborMove) run(line string) clitest.Result {
	line = strings.NewReplacer("config.yml", m.site.Config, "https://new.example.com", m.site.Base, "https://harbor.example.com", m.site.Base, "'", "").Replace(line)
	return clitest.RunProgram(m.t, []string{"DOCKER_CONFIG=" + m.login}, strings.Fields(line)...)
}

func (m *harborMove) followRecipe(lead string) {
	t := m.t
	steps := regexp.MustCompile(`(?m)^[$#] (?:elliptics-registry|htpasswd) (.*)\n((?:[^$#`+"`"+`].*\n)*)`).FindAllStringSubmatch(m.page, -1)
	require.Len(t, steps, 7)
	next := func(want string) {
		line, output := strings.Replace(steps[0][1], "priya", lead, 1), steps[0][2]
		steps = steps[1:]
		require.Contains(t, line, want)
		r := m.run(line).Expect(t, 0)
		if output != "" {
			require.Equal(t, output, regexp.MustCompile(`sha256:\w+`).ReplaceAllString(r.Out, "sha256:…"))
		}
	}
	push := func(c registrytest.Client, tag string) int {
		index := registrytest.EmptyIndex(tag)
		return c.Do("PUT", "/v2/shop/app/manifests/"+tag, index.Content, "Content-Type", index.MediaType).StatusCode
	}
	const tags = "/v2/shop/app/tags/list"
	require.Contains(t, m.run("ls https://new.example.com").Out, "shop/app", "the administrator sees the copies")
	require.NotContains(t, m.run("check-config config.yml").ErrOut, "quota")
	next("team create")

	// The test does what htpasswd does, so that it needs only Go.
	const name, secret = "robot$shop+ci", "s3cr3t-of-Harbor"
	require.Contains(t, steps[0][1], "'"+name+"'")
	steps = steps[1:]
	filetest.Write(t, m.users, filetest.Read(t, m.users)+clitest.UsersWith(t, secret, name))
	next("team add")
	pipeline := m.last.API().As(name, secret)
	clitest.Await(t, "the pipeline's role", func() bool { return pipeline.Status("GET", tags) == http.StatusOK })
	require.Equal(t, http.StatusForbidden, push(pipeline, "1.1"), "the registry still follows Harbor")

	next("follow resume")
	next("follow compare")
	next("follow promote")
	clitest.Await(t, "the switch", func() bool { return push(pipeline, "1.1") == http.StatusCreated })
	require.Equal(t, http.StatusForbidden, push(pipeline, "1.2"), "the project's quota is full")

	m.run("team add https://harbor.example.com shop robot:ci@shop --role developer").Expect(t, 0)
	token := m.run("token create https://harbor.example.com --for robot:ci@shop").Expect(t, 0).Out
	robot := m.last.API().As("robot", strings.TrimSpace(token))
	m.run("user rm "+name+" --config config.yml").Expect(t, 0)
	clitest.Await(t, "the robot's role", func() bool { return push(robot, "1.1") == http.StatusCreated })
	clitest.Await(t, "the end of the old login", func() bool { return pipeline.Status("GET", tags) == http.StatusUnauthorized })

	robot.Push("shop/app", registrytest.Referrer(m.release, "application/spdx+json", registrytest.Layer("sbom")))
	next("follow compare")
	imagestest.PutImage(t, m.harbor, "shop/app", 2, "late")
	require.Contains(t, m.run("follow compare harbor --config config.yml").Expect(t, 1).Out, "missing: shop/app:late")
}
