package main

import (
	"fmt"
	"net/http"
	"path"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/opencontainers/go-digest"
	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/admin/imageadmin"
	"github.com/elliptics-registry/elliptics-registry/internal/cli/clitest"
	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/images/untagged"
	"github.com/elliptics-registry/elliptics-registry/internal/images/usage"
	"github.com/elliptics-registry/elliptics-registry/internal/server/access"
	"github.com/elliptics-registry/elliptics-registry/internal/server/web"
	"github.com/elliptics-registry/elliptics-registry/internal/server/web/reports"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/filetest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/longtest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/registrytest"
)

const changesConfig = `log: {level: error, accesslog: {disabled: true}, audit: DIR/audit.log}
auth: {htpasswd: {realm: test, path: DIR/users}}
policy:
  access: [{name: all, repositories: ["**"], push: [root, writer], delete: [root], admin: [root]}]
  immutable: [{name: releases, repositories: ["immutable/*"], tags: ["*"]}]
  quotas: [{name: open, prefix: open, bytes: 10MiB}, {name: full, prefix: full, bytes: 1KiB}]
`

// imageChanges lists each change with every route that offers it. In each repository, the image NEW
// has overwritten OLD as the tag latest. A state names the tag's image, and what OLD and NEW are.
var imageChanges = []struct {
	action    string
	cleaned   bool   // a cleanup has deleted OLD beforehand
	refusedIn string // the namespace in which a rule refuses the change
	state     string
	routes    []string
}{
	{"delete", false, "immutable", "none present deleted", []string{"/ui/delete?repository=NAME&tag=latest", "rm URL NAME:latest"}},
	{"delete", false, "immutable", "none present deleted", []string{"/ui/delete?repository=NAME&digest=NEW", "rm URL NAME@NEW", "/v2/NAME/manifests/NEW"}},
	{"delete", false, "immutable", "none present present", []string{"/ui/delete?repository=NAME&untag=latest", "/v2/NAME/manifests/latest"}},
	{"delete", false, "immutable", "none deleted deleted", []string{"repository rm URL NAME"}},
	{"delete", false, "followed", "NEW deleted present", []string{"/ui/untagged/delete?repository=NAME", "rm URL NAME --untagged"}},
	{"undelete", false, "immutable", "OLD present present", []string{"/ui/undelete?repository=NAME&tag=latest&version=OLD", "undelete URL NAME:latest@OLD"}},
	{"undelete", true, "full", "NEW present present", []string{
		"/ui/undelete?repository=NAME&digest=OLD", "undelete URL NAME@OLD", "/ui/untagged/restore?repository=NAME", "undelete URL NAME --untagged",
	}},
	{"purge", true, "unlimited", "NEW gone present", []string{"/ui/free?repository=NAME", "/ui/commands/free?repository=NAME", "rm URL NAME --yes --free"}},
}

// changeTrial is one attempt at a change, in a repository of its own.
type changeTrial struct {
	*clitest.DailySite
	root       registrytest.Client
	repository string
	next       digest.Digest
}

func (c *changeTrial) prepare(store *images.Store, cleaned bool) {
	ctx := c.T.Context()
	p := &clitest.Pusher{T: c.T, Store: store}
	layer := strings.Repeat(c.repository, 200)
	c.Overwritten = p.Image(c.repository, "latest", "anna", layer, nil).Digest
	c.next = p.Image(c.repository, "latest", "anna", "new", nil).Digest
	if cleaned {
		_, err := untagged.Delete(ctx, store, untagged.Request{Repository: c.repository})
		require.NoError(c.T, err)
	}
	switch path.Dir(c.repository) {
	case "followed":
		require.NoError(c.T, store.SetOwner(ctx, c.repository, images.Owner{Source: "hq", URL: "https://hq.test", Repository: "app"}))
	case "full": // A quota refuses only to restore a layer that no longer counts.
		require.NoError(c.T, store.DeleteBlob(ctx, c.repository, digest.FromString(layer)))
	}
}

// attempt sends a request, or runs a command, and reports whether it has succeeded.
func (c *changeTrial) attempt(way, user, route string) bool {
	route = strings.NewReplacer("NAME", c.repository, "OLD", string(c.Overwritten), "NEW", string(c.next)).Replace(route)
	client := c.root.As(user, clitest.WorldPassword)
	target, form, _ := strings.Cut(route, "?")
	switch way {
	case "local":
		return c.Locally(route).Status == 0
	case "remote":
		return c.Remotely(user+":"+clitest.WorldPassword, route).Status == 0
	case "form":
		return client.Do(http.MethodPost, target, []byte(form), "Content-Type", "application/x-www-form-urlencoded").StatusCode == http.StatusOK
	case "JSON":
		body := `{"` + strings.NewReplacer("=", `": "`, "&", `", "`).Replace(form) + `"}`
		return client.Do(http.MethodPost, target, []byte(body), "Content-Type", "application/json").StatusCode == http.StatusOK
	}
	return client.Status(http.MethodDelete, target) == http.StatusAccepted
}

func waysTo(route string) []string {
	switch {
	case strings.HasPrefix(route, "/v2/"):
		return []string{"DELETE"}
	case strings.HasPrefix(route, "/ui/commands/"):
		return []string{"JSON"}
	case strings.HasPrefix(route, "/ui/"):
		return []string{"form", "JSON"}
	}
	return []string{"remote", "local"}
}

func (c *changeTrial) state() string {
	tagged := c.root.Do(http.MethodHead, "/v2/"+c.repository+"/manifests/latest", nil).Header.Get("Docker-Content-Digest")
	state := map[digest.Digest]string{"": "none", c.Overwritten: "OLD", c.next: "NEW"}[digest.Digest(tagged)]
	for _, d := range []digest.Digest{c.Overwritten, c.next} {
		switch page := c.root.Do(http.MethodGet, "/ui/image/"+images.Name(c.repository, "", d), nil); {
		case page.StatusCode == http.StatusOK:
			state += " present"
		case registrytest.Decode[web.Gone](c.T, page.Content).MayRestore:
			state += " deleted"
		default:
			state += " gone"
		}
	}
	return state
}

// spaceIsCurrent compares the Space page with a new measurement.
func (c *changeTrial) spaceIsCurrent(query string) bool {
	var page web.SpacePage
	var now imageadmin.SpaceReport
	c.root.GetJSON("/ui/space"+query, &page)
	c.root.GetJSON("/ui/commands/du", &now)
	sameQuotas := slices.EqualFunc(page.Quotas, now.Quotas, func(a reports.Quota, b usage.QuotaUsage) bool { return a.Bytes == b.Bytes })
	return sameQuotas && page.Total.Bytes == now.Total.Bytes && page.Total.UntaggedImages == now.Total.UntaggedImages
}

func (c *changeTrial) requireAudited(t *testing.T, action string, denied bool) {
	c.AwaitAudit(strconv.Quote(c.repository))
	log := filetest.Read(t, filepath.Join(c.Dir, "audit.log"))
	for _, line := range regexp.MustCompile(`.*"`+c.repository+`".*`).FindAllString(log, -1) {
		record := registrytest.Decode[access.Record](t, line)
		require.Equal(t, action, record.Action)
		require.Equal(t, denied, record.Denied)
		require.Equal(t, denied, record.Reason != "", record.Reason)
		require.NotEmpty(t, record.User)
	}
}

func newChangesSite(t *testing.T) *clitest.DailySite {
	dir := t.TempDir()
	filetest.Write(t, filepath.Join(dir, "users"), clitest.UsersWith(t, clitest.WorldPassword, "root", "writer"))
	m := clitest.StartMembers(t, strings.ReplaceAll(changesConfig, "DIR", dir), "embedded: DATA, sync: none")[0]
	return &clitest.DailySite{Member: m, Dir: dir}
}

func TestEveryRouteMakesTheSameChange(t *testing.T) {
	longtest.Skip(t)
	trials := 0
	for _, change := range imageChanges {
		s := newChangesSite(t) // Small registries keep the measurements cheap.
		root := registrytest.New(t, s.Base).As("root", clitest.WorldPassword)
		try := func(t *testing.T, route, way, user, namespace string) {
			trials++
			c := &changeTrial{DailySite: s, root: root, repository: fmt.Sprint(namespace, "/app", trials)}
			clitest.WithImageStore(t, s.Data, time.Now, nil, func(store *images.Store) { c.prepare(store, change.cleaned) })
			refreshSpace := func() {
				require.Eventually(t, func() bool { return c.spaceIsCurrent("?refresh=1") }, time.Minute, 10*time.Millisecond)
			}
			refreshSpace()
			allowed := user == "root" && namespace == "open"
			want := c.state()
			if allowed {
				want = change.state
			}
			require.Equal(t, allowed, c.attempt(way, user, route))
			require.Equal(t, want, c.state())
			if way == "local" { // The registry cannot know of another process's change.
				refreshSpace()
			}
			require.True(t, c.spaceIsCurrent(""))
			if allowed || !strings.HasSuffix(route, "--free") { // That flag checks first, and then attempts nothing.
				c.requireAudited(t, change.action, !allowed)
			}
		}
		for _, route := range change.routes {
			for _, way := range waysTo(route) {
				t.Run(way+" "+route, func(t *testing.T) {
					try(t, route, way, "root", "open")
					try(t, route, way, "root", change.refusedIn)
					if way != "local" {
						try(t, route, way, "writer", "open")
					}
				})
			}
		}
	}
}
