package main

import (
	"fmt"
	"net/http"
	"net/http/httptest"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/base/filetest"
	"github.com/elliptics-registry/elliptics-registry/internal/base/longtest"
	"github.com/elliptics-registry/elliptics-registry/internal/cli/clitest"
	"github.com/elliptics-registry/elliptics-registry/internal/images/db"
	"github.com/elliptics-registry/elliptics-registry/internal/images/imagestest"
	"github.com/elliptics-registry/elliptics-registry/internal/registrytest"
	"github.com/elliptics-registry/elliptics-registry/internal/replication/remote/remotetest"
	"github.com/elliptics-registry/elliptics-registry/internal/server/api"
)

// TestMoveFromHarbor runs the configuration and the commands of docs/recipes/harbor.md.
func TestMoveFromHarbor(t *testing.T) {
	t.Parallel()
	moveFromHarbor(t, "embedded")
}

func TestMoveFromHarborToSeveralMachines(t *testing.T) {
	longtest.Skip(t)
	t.Parallel()
	for _, backend := range []string{"cluster", "groups"} {
		t.Run(backend, func(t *testing.T) { moveFromHarbor(t, backend) })
	}
}

// moreSettings continues the recipe's section policy. The team needs more tags than others get.
const moreSettings = `  quotas: [{name: each, prefix: "{user}", tags: 1, except: [shop]}, {name: shop, prefix: shop, tags: 3}]
auth: {htpasswd: {realm: test, path: %s}}
`

func moveFromHarbor(t *testing.T, backend string) {
	page := filetest.Read(t, "../../docs/recipes/harbor.md")
	old := imagestest.NewStore(t, imagestest.NewMemStore(1), db.Options{})
	imagestest.PutImage(t, old, "shop/app", 1, "1.0", "latest")
	harbor := httptest.NewServer(&remotetest.Fake{Product: remotetest.Products[0], Store: old, Content: api.New(old, api.Options{})})
	t.Cleanup(harbor.Close)

	sections := regexp.MustCompile("(?s)```yaml\n(.*?)```").FindStringSubmatch(page)[1]
	sections = regexp.MustCompile(`https://\S+`).ReplaceAllString(sections, harbor.URL+"\n    check: 100ms")
	sections = regexp.MustCompile(`/etc/\S+`).ReplaceAllString(sections, filetest.Temp(t, "secret", remotetest.Password))
	users := filetest.Temp(t, "users", clitest.UsersWith(t, clitest.WorldPassword, "alice", "priya"))
	members := clitest.StartSite(t, backend, sections+fmt.Sprintf(moreSettings, users))
	site, last := members[0], members[len(members)-1]
	site.AwaitFollowStatus("in sync")
	login := filetest.Temp(t, "config.json", clitest.DockerConfig(site.Base, "alice:"+clitest.WorldPassword))

	var robot registrytest.Client
	push := func(tag string) int {
		m := registrytest.EmptyIndex(tag)
		return robot.Do("PUT", "/v2/shop/app/manifests/"+tag, m.Content, "Content-Type", m.MediaType).StatusCode
	}
	steps := regexp.MustCompile(`(?m)^\$ elliptics-registry (.*)\n((?:[^$`+"`"+`].*\n)*)`).FindAllStringSubmatch(page, -1)
	require.Len(t, steps, 6)
	for i, step := range steps {
		if i == len(steps)-1 {
			clitest.Await(t, "the switch", func() bool { return push("1.1") == http.StatusCreated })
			require.Equal(t, http.StatusForbidden, push("1.2"), "the team's own quota is full")
		}
		args := strings.Fields(strings.NewReplacer("config.yml", site.Config, "https://new.example.com", site.Base).Replace(step[1]))
		r := clitest.RunProgram(t, []string{"DOCKER_CONFIG=" + filepath.Dir(login)}, args...).Expect(t, 0)
		switch args[0] {
		case "token":
			robot = last.API().As("robot", strings.TrimSpace(r.Out))
			robot.Expect(http.StatusOK, "GET", "/v2/shop/app/tags/list", nil)
			require.Equal(t, http.StatusForbidden, push("1.1"), "the registry still follows Harbor")
		case "follow":
			require.Equal(t, step[2], r.Out)
		}
	}

	imagestest.PutImage(t, old, "shop/app", 2, "late")
	r := clitest.Run(t, "follow", "compare", "harbor", "--config", site.Config).Expect(t, 1)
	require.Contains(t, r.Out, "missing: shop/app:late")
}
