//go:build full

package calendar

import (
	"fmt"
	"net/http"
	"net/url"
	"os"
	"slices"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/s3/s3test"
	"github.com/elliptics-registry/elliptics-registry/internal/server/servertest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/clocktest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/longtest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/registrytest"
)

const teamRules = accessRules + `
  teams: {prefix: teams, retention: true}
`

func (s *site) post(path string, form url.Values) {
	s.ci.Expect(http.StatusOK, http.MethodPost, "/ui/"+path, []byte(form.Encode()),
		"Content-Type", "application/x-www-form-urlencoded", "Accept", "application/json")
}

// createTeam creates the team "shop" with retention rules in JSON.
func (s *site) createTeam(rules string) {
	s.post("teams/create", url.Values{"team": {"shop"}, "adopt": {"true"}})
	s.post("teams/retention/save", url.Values{"team": {"shop"}, "rules": {rules}})
}

// The team's rule deletes what the file's rule would keep, also after the loss of the disk.
func TestCalendarOfTeam(t *testing.T) {
	longtest.Skip(t)
	t.Parallel()
	clocktest.Test(t, func(t *testing.T) {
		const app = "teams/shop/app"
		fake := s3test.NewServer(t)
		bucket := fmt.Sprintf("bucket: {url: %q, endpoint: %q, region: us-east-1, credentials: %q, restore: true}",
			fake.Options.URL, fake.Options.Endpoint, fake.Options.Credentials)
		s := startSite(t, bucket+teamRules+`  retention: [{name: company, repositories: ["**"], tags: ["*"], pushed: 365d}]`)
		s.createTeam(`[{"name": "nightly", "tags": ["nightly-*"], "newest": 3, "pulled": "5d"}]`)
		m := &model{newest: 3, pulled: 5 * day}
		m.publish(s, app, "release", "nightly-release", "v1")
		builder := m.publish(s, app, "builder", "nightly-builder")
		neighbor := s.ci.Push("teams/shop2/app", registrytest.Image("neighbor"), "nightly-1", "nightly-2", "nightly-3", "nightly-4")

		for today := 1; today <= 22; today++ {
			if today == 12 {
				s.stop()
				require.NoError(t, os.RemoveAll(servertest.Load(t, s.config).Storage.Embedded))
				s.start()
				// The backup omits a deleted index, so its platforms return as untagged images.
				m.images = slices.DeleteFunc(m.images, func(im *image) bool { return im.unneeded > 0 })
			}
			m.liveThrough(s, today, day, func(id string) {
				builder.pull(s.node)
				m.publish(s, app, id, "nightly-"+id)
			})
		}
		s.scanner.Pull("teams/shop2/app", "nightly-1", neighbor)
	})
}

// Any member may hold the lease, so each must know the rules and their removal.
func TestCalendarOfTeamInCluster(t *testing.T) {
	longtest.Skip(t)
	t.Parallel()
	clocktest.Test(t, func(t *testing.T) {
		members := newCluster(t, teamRules)
		members.boot(t, 0)
		expect := func(status int, tag string) {
			members[2].scanner.Expect(status, http.MethodHead, "/v2/teams/shop/manifests/"+tag, nil)
		}
		members[0].createTeam(`[{"name": "builds", "tags": ["*"], "newest": 1}]`)
		members[1].ci.Push("teams/shop", registrytest.Image("1"), "1")
		members[1].ci.Push("teams/shop", registrytest.Image("2"), "2")
		members.wait(t, 3, step)
		expect(http.StatusOK, "1")
		members.wait(t, 3, step)
		expect(http.StatusNotFound, "1")

		members[1].post("teams/retention/remove", url.Values{"team": {"shop"}})
		members[1].ci.Push("teams/shop", registrytest.Image("3"), "3")
		members.wait(t, 3, step)
		expect(http.StatusOK, "2")
	})
}
