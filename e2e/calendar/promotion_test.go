//go:build full

package calendar

import (
	"fmt"
	"net/http"
	"os"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/replication/follow"
	"github.com/elliptics-registry/elliptics-registry/internal/s3/s3test"
	"github.com/elliptics-registry/elliptics-registry/internal/server/servertest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/clocktest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/filetest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/longtest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/registrytest"
)

// following returns the section with which another site follows s.
func (s *site) following() string {
	return fmt.Sprintf("follow: [{name: hq, url: %q, username: node, password: %q, followdeletions: true, followretention: true}]\n", s.url, password)
}

func (s *site) promote() {
	store, err := images.New(s.server.Storage().Store(), images.Options{})
	require.NoError(s.t, err)
	promoted, err := follow.Promote(s.t.Context(), store, "hq", follow.Selection{})
	require.NoError(s.t, err)
	require.NotEmpty(s.t, promoted)
}

// Clients have pulled from the source for longer than the periods of the rules. The promoted site
// then gets a follower of its own, and loses its disk, which restarts the periods.
func TestCalendarOfPromotion(t *testing.T) {
	longtest.Skip(t)
	t.Parallel()
	clocktest.Test(t, func(t *testing.T) {
		const app = "teams/shop/app"
		fake := s3test.NewServer(t)
		bucket := fmt.Sprintf("bucket: {url: %q, endpoint: %q, region: us-east-1, credentials: %q, restore: true}",
			fake.Options.URL, fake.Options.Endpoint, fake.Options.Credentials)
		source := startSite(t, accessRules)
		s := startSite(t, source.following()+bucket+teamRules+`  retention: [{name: former, repositories: ["**"], untagged: 4d}]`)
		s.createTeam(`[{"name": "nightly", "tags": ["nightly-*"], "newest": 2, "pulled": "4d"}]`)
		m := &model{newest: 2, pulled: 4 * day, untagged: 4 * day}
		countAllAsPulled := func() {
			for _, im := range m.images {
				im.used = time.Now()
			}
		}
		builder := m.publish(source, app, "builder", "nightly-builder")
		for today := 1; today <= 6; today++ {
			m.publish(source, app, fmt.Sprint(today), fmt.Sprint("nightly-", today))
			machines{s}.wait(t, 4, step)
		}
		m.publish(source, app, "overwritten", "latest")
		machines{s}.wait(t, 2, step)
		m.publish(source, app, "deployed", "latest")
		machines{s}.wait(t, 8, step)

		source.stop()
		s.promote()
		countAllAsPulled()
		s.stop()
		filetest.Write(t, s.config, strings.Replace(filetest.Read(t, s.config), source.following(), "", 1))
		s.start()
		follower := startSite(t, s.following()+accessRules)
		for today := 1; today <= 16; today++ {
			if today == 3 {
				s.stop()
				require.NoError(t, os.RemoveAll(servertest.Load(t, s.config).Storage.Embedded))
				s.start()
				countAllAsPulled()
			}
			m.liveThrough(s, today, day, func(id string) {
				if today > 3 {
					builder.pull(s.node)
				}
				m.publish(s, app, id, "nightly-"+id)
			})
			if today == 5 {
				follower.scanner.Expect(http.StatusOK, http.MethodHead, "/v2/"+app+"/manifests/nightly-1", nil)
			}
		}
		follower.scanner.Expect(http.StatusNotFound, http.MethodHead, "/v2/"+app+"/manifests/nightly-1", nil)
	})
}

// Any member may hold the lease, so each must know the time of the promotion.
func TestCalendarOfPromotionInCluster(t *testing.T) {
	longtest.Skip(t)
	t.Parallel()
	clocktest.Test(t, func(t *testing.T) {
		source := startSite(t, accessRules)
		for _, tag := range []string{"release", "pr-1", "pr-2"} {
			source.ci.Push("teams/shop", registrytest.Image(tag), tag)
		}
		members := newCluster(t, source.following()+teamRules)
		members.boot(t, 0)
		expect := func(status int, tag string) {
			members[2].scanner.Expect(status, http.MethodHead, "/v2/teams/shop/manifests/"+tag, nil)
		}
		members[0].createTeam(`[{"name": "reviews", "tags": ["pr-*"], "newest": 1}, {"name": "releases", "tags": ["release"], "pulled": "2d"}]`)
		members.wait(t, 10, step)
		members[1].promote()
		members.wait(t, 3, step)
		expect(http.StatusOK, "pr-1")
		members.wait(t, 4, step)
		expect(http.StatusNotFound, "pr-1")
		expect(http.StatusOK, "release")
		members.wait(t, 3, step)
		expect(http.StatusNotFound, "release")
	})
}
