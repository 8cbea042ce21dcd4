package server_test

import (
	"context"
	"fmt"
	"log/slog"
	"net/http"
	"net/url"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/server/access"
	"github.com/elliptics-registry/elliptics-registry/internal/server/servertest"
	"github.com/elliptics-registry/elliptics-registry/internal/server/web"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/filetest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/longtest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/registrytest"
)

// searchAudit searches the audit log as root.
func (r *running) searchAudit(query string) (v web.Access) {
	r.t.Helper()
	as(r.t, "root").GetJSON(r.url+"/ui/access?"+query, &v)
	return v
}

// However a client presents a token, each of its audit records and requests names that token.
func TestEveryActionNamesItsToken(t *testing.T) {
	t.Parallel()
	accessLog, err := os.Create(filepath.Join(t.TempDir(), "access.log"))
	require.NoError(t, err)
	t.Cleanup(func() { require.NoError(t, accessLog.Close()) })
	settings := configFile{audit: true, more: loginsOf(t, "root") + `
policy:
  teams: {prefix: teams}
  access: [{name: ci, repositories: ["teams/**"], push: ["robot:ci"], delete: ["robot:ci"]}, {name: operators, admin: [root]}]
  immutable: [{name: releases, repositories: ["**"], tags: [v1]}]
`}.load(t)
	s := servertest.New(t, settings, log)
	s.SetDefaultAccessLog(slog.New(slog.NewJSONHandler(accessLog, nil)))
	r := runServer(t, s)
	r.changeTeam(http.StatusOK, "root", "create", `{"team": "shop"}`)

	for name, logIn := range map[string]func(secret, repository string) registrytest.Client{
		"password": func(secret, _ string) registrytest.Client { return registrytest.New(t, r.url).As("token", secret) },
		"bearer": func(secret, _ string) registrytest.Client {
			return registrytest.New(t, r.url).With("Authorization", "Bearer "+secret)
		},
		"exchanged": func(secret, repository string) registrytest.Client {
			var issued struct{ Token string }
			registrytest.New(t, r.url).As("token", secret).GetJSON("/v2/token?scope=repository:"+repository+":pull,push", &issued)
			return registrytest.New(t, r.url).With("Authorization", "Bearer "+issued.Token)
		},
	} {
		token := r.changeToken(http.StatusCreated, "root", "create", `{"robot": "ci"}`)
		repository := "teams/shop/" + name
		c := logIn(token.Secret, repository)
		image := c.Push(repository, registrytest.Image(name), "v1", "old")
		c.Pull(repository, "v1", image)
		require.Error(t, c.TryPush(repository, registrytest.Image("other"), "v1"))
		c.Expect(http.StatusForbidden, "GET", "/v2/payments/tags/list", nil)
		b := r.newBrowser(http.Client{})
		b.signIn("token", token.Secret)
		b.submit(http.StatusOK, "/ui/delete", url.Values{"repository": {repository}, "untag": {"old"}})
		r.changeToken(http.StatusOK, "root", "revoke", fmt.Sprintf(`{"id": %q}`, token.ID))
		rotation := as(t, "root").PostJSON(http.StatusNotFound, r.url+"/ui/tokens/rotate", fmt.Sprintf(`{"id": %q}`, token.ID))
		require.Contains(t, rotation.Text(), "token create")
		registrytest.New(t, r.url).As("token", token.Secret).Expect(http.StatusUnauthorized, "GET", "/v2/", nil)

		actions := make(map[string]bool)
		for _, e := range r.searchAudit("q=" + token.ID).Audit {
			actions[fmt.Sprintf("%s by %s, denied: %t", e.Action, e.User, e.Denied)] = e.Token == token.ID
		}
		require.Equal(t, map[string]bool{
			"token create by root, denied: false": false,
			"login by robot:ci, denied: false":    true,
			"push by robot:ci, denied: false":     true,
			"push by robot:ci, denied: true":      true,
			"pull by robot:ci, denied: true":      true,
			"pull by robot:ci, denied: false":     true,
			"delete by robot:ci, denied: false":   true,
			"token revoke by root, denied: false": false,
			"login by , denied: true":             true,
		}, actions, name)
		activity := as(t, "root").Expect(http.StatusOK, "GET", r.url+"/ui/team/shop/activity", nil).Text()
		require.Contains(t, activity, repository)
		require.NotContains(t, activity, token.ID)
		require.Regexp(t, `"method":"GET","path":"/v2/`+repository+`/manifests/v1".*"token":"`+token.ID, filetest.Read(t, accessLog.Name()))
	}

	r.stop()
	for line := range strings.Lines(filetest.Read(t, settings.Config.Log.Audit) + filetest.Read(t, accessLog.Name())) {
		if record := registrytest.Decode[access.Record](t, line); record.User != "" {
			require.Equal(t, record.User == "robot:ci", record.Token != "", line)
		}
	}
}

func TestClusterShowsOneAuditLog(t *testing.T) {
	longtest.Skip(t)
	t.Parallel()
	c := configFile{audit: true, more: loginsOf(t, "root")}.startCluster(t, 3)
	const pushes = 120
	for i := range pushes {
		c.machines[i%3].pushAs("root", "app", fmt.Sprint(i), http.StatusCreated)
	}
	for _, r := range c.machines {
		v := r.searchAudit("q=push")
		require.Len(t, v.Audit, 100)
		require.EqualValues(t, []string{"Only the newest 100 matching events are shown."}, v.AuditNotices)
		for i, e := range v.Audit {
			require.Equal(t, fmt.Sprint("app:", pushes-1-i), e.What)
			require.Equal(t, c.names[(pushes-1-i)%3], e.Machine)
		}
	}

	requireWithoutLast := func(reason string) {
		t.Helper()
		v := c.machines[0].searchAudit("q=push")
		require.Len(t, v.Audit, pushes*2/3)
		require.Len(t, v.AuditNotices, 1)
		require.Contains(t, v.AuditNotices[0], fmt.Sprintf("the machine %q could not be searched: %s", c.names[2], reason))
	}
	resume := make(chan struct{})
	hanging := func(context.Context, []byte) ([]byte, error) {
		<-resume
		return nil, os.ErrDeadlineExceeded
	}
	c.machines[2].Storage().Cluster.ServeTrail(hanging)
	func() {
		defer close(resume)
		requireWithoutLast("it did not answer (timeout)")
	}()
	c.machines[2].stop()
	requireWithoutLast("it did not answer")
}
