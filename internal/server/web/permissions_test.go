package web

import (
	"context"
	"encoding/json"
	"net/http"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/config/policy"
	"github.com/elliptics-registry/elliptics-registry/internal/images/exceptions"
	"github.com/elliptics-registry/elliptics-registry/internal/server/access"
	"github.com/elliptics-registry/elliptics-registry/internal/server/plan"
	"github.com/elliptics-registry/elliptics-registry/internal/supplychain/pullrules"
)

// changeRoutes has a valid request for each POST route, and all permissions that the request needs.
var changeRoutes = map[string]struct{ needs, body string }{
	"delete":                  {"pull delete", `{"repository": "app", "tag": "1"}`},
	"untagged/delete":         {"pull delete", `{"repository": "app"}`},
	"commands/rm":             {"pull delete", `{"image": "app:1"}`},
	"commands/repository-rm":  {"pull delete", `{"repository": "app"}`},
	"copy":                    {"pull push", `{"source": "app:1", "destination": "copy"}`},
	"undelete":                {"pull push delete", `{"repository": "app"}`},
	"untagged/restore":        {"pull push delete", `{"repository": "app"}`},
	"commands/undelete":       {"pull push delete", `{"image": "app"}`},
	"free":                    {"pull push delete", `{"repository": "app"}`},
	"commands/free":           {"pull push delete", `{"repository": "app"}`},
	"scans/{reference...}":    {"scan", `{"failure": "no memory"}`},
	"running/report":          {"report", `{"environment": "staging", "images": "example.com/app:1"}`},
	"running/confirm":         {"admin", `{"environment": "production"}`},
	"running/remove":          {"admin", `{"environment": "production"}`},
	"block/add":               {"admin", `{"image": "sha256:` + strings.Repeat("a", 64) + `", "reason": "a worm"}`},
	"block/rm":                {"admin", `{"image": "sha256:` + strings.Repeat("a", 64) + `"}`},
	"mirror/block":            {"admin", `{"image": "docker.io/library/app:1"}`},
	"mirror/unblock":          {"admin", `{"image": "docker.io/library/app:1"}`},
	"mirror/release":          {"admin", `{"image": "docker.io/library/app:1"}`},
	"dismiss":                 {"admin", `{"id": "backup-dropped:5f0c9a4e"}`},
	"plan":                    {"admin", `{"configuration": "policy: {}"}`},
	"tokens/create":           {"admin password", `{"robot": "ci"}`},
	"tokens/rotate":           {"admin password", `{"id": "TOKEN"}`},
	"tokens/revoke":           {"admin password", `{"id": "TOKEN"}`},
	"accounts/invite":         {"admin password", `{"name": "dave"}`},
	"accounts/groups":         {"admin password", `{"name": "carol", "groups": "developers"}`},
	"accounts/remove":         {"admin password", `{"name": "carol"}`},
	"accounts/password":       {"password", `{"current": "long s3cr3t", "password": "other s3cr3t"}`},
	"invitation":              {"", `{"code": "CODE", "password": "long s3cr3t"}`},
	"invitation/name":         {"", `{"code": "CODE"}`},
	"teams/create":            {"admin password", `{"team": "payments"}`},
	"teams/remove":            {"admin password", `{"team": "shop"}`},
	"teams/add":               {"lead,admin password", `{"team": "shop", "member": "carol", "role": "reader"}`},
	"teams/remove-member":     {"lead,admin password", `{"team": "shop", "member": "company:lead"}`},
	"teams/plan":              {"lead,admin", `{"file": "teams: {shop: {reader: [carol]}}"}`},
	"teams/retention/preview": {"lead,admin", `{"team": "shop", "name": "a", "tags": "*", "newest": 1}`},
	"teams/retention/save":    {"lead,admin password", `{"team": "shop", "rules": "[]"}`},
	"teams/retention/remove":  {"lead,admin password", `{"team": "shop"}`},
	"teams/immutable/preview": {"lead,admin", `{"team": "shop", "name": "a", "tags": "*"}`},
	"teams/immutable/add":     {"lead,admin password", `{"team": "shop", "name": "a", "tags": "*"}`},
	"teams/immutable/remove":  {"lead,admin password", `{"team": "shop", "name": "old"}`},
	"teams/webhooks/add":      {"lead,admin password", `{"team": "shop", "name": "a", "url": "RECEIVER", "actions": "push"}`},
	"teams/webhooks/remove":   {"lead,admin password", `{"team": "shop", "name": "old"}`},
	"teams/webhooks/test":     {"lead,admin password", `{"team": "shop", "name": "old"}`},
	"exceptions/add":          {"approve", `{"rule": "signed", "repository": "app", "target": "DIGEST", "reason": "urgent", "expires": "1d"}`},
	"exceptions/withdraw":     {"approve,admin", `{"id": "EXCEPTION"}`}, // either suffices
	"login":                   {"", `{"name": "alice", "password": "secret"}`},
	"audit/search":            {"", `{"q": "push"}`},
	"logout":                  {"", `{}`},
}

func viewerWho(has func(permission string) bool) access.Viewer {
	var user policy.User
	if has("lead") {
		user.Name = "company:lead"
	}
	return access.Viewer{
		Name: "bob", User: user, Users: true, Admin: has("admin"), ByToken: !has("password"), ByPassword: has("password"), HasAccount: has("password"),
		May:      func(action, _ string) bool { return has(action) },
		Approves: func(*policy.PullRule, string) bool { return has("approve") },
	}
}

// This test must stay among the quick ones, so that a missing check is noticed at once.
func TestEveryChangeNeedsItsPermissions(t *testing.T) {
	for pattern := range newSite(t).handler.router.Routes {
		if !strings.HasPrefix(pattern, "GET ") {
			name := strings.TrimPrefix(pattern, "POST /ui/")
			require.Contains(t, changeRoutes, name)
			t.Run(name, func(t *testing.T) { checkPermissions(t, name) })
		}
	}
}

func checkPermissions(t *testing.T, name string) {
	attempted := false
	s := newSite(t, hub{}.configure, func(o *Options) {
		o.Audit = func(_ *http.Request, r access.Record) { attempted = attempted || !r.Denied }
		withTokens(o)
		o.PullRules = pullrules.New(o.Exceptions, pullrules.Options{})
		o.PullRules.Configure(&policy.Rules{Pull: []policy.PullRule{{Name: "signed", Repositories: policy.Patterns{"app"}, Approvers: []string{"bob"}}}}, nil)
		o.Plan = func(context.Context, plan.Request) (*plan.Plan, error) { return new(plan.Plan), nil }
	})
	d := string(s.pushTags("1")["1"])
	s.run("production", "app:1")
	e, err := exceptions.Approve(t.Context(), s.images, exceptions.Exception{Rule: "signed", Repository: "app", Target: d, Reason: "urgent", By: "bob"}, time.Hour)
	require.NoError(t, err)
	fill := strings.NewReplacer("{reference...}", "app@"+d, "DIGEST", d, "EXCEPTION", e.ID, "CODE", s.withAccounts(), "TOKEN", s.token("robot:ci"), "RECEIVER", s.withTeamSettings()).Replace
	change := changeRoutes[name]
	post := func(viewer access.Viewer, header ...string) int {
		s.people.viewer = viewer
		return s.status(http.MethodPost, fill("/ui/"+name), json.RawMessage(fill(change.body)), header...)
	}

	for missing := range strings.FieldsSeq(change.needs) {
		status := post(viewerWho(func(p string) bool { return !strings.Contains(missing, p) }))
		hidesToken := (name == "tokens/revoke" || name == "tokens/rotate") && missing == "admin"
		if missing == "pull" || hidesToken {
			require.Equal(t, http.StatusNotFound, status, "without %s", missing)
		} else {
			require.Equal(t, http.StatusForbidden, status, "without %s", missing)
		}
	}
	permitted := viewerWho(func(p string) bool { return strings.Contains(change.needs, p) })
	if strings.Contains(change.needs, "delete") {
		readOnly := permitted
		readOnly.Why = "This registry is read-only."
		require.Equal(t, http.StatusForbidden, post(readOnly))
	}
	for _, header := range [][]string{{"Sec-Fetch-Site", "cross-site"}, {"Sec-Fetch-Site", "same-site"}, {"Origin", "https://other.example"}} {
		require.Equal(t, http.StatusForbidden, post(permitted, header...), header)
	}
	refused := permitted
	refused.Refused = "wrong password"
	require.Equal(t, http.StatusUnauthorized, post(refused))
	require.False(t, attempted)
	require.Contains(t, []int{http.StatusOK, http.StatusCreated, http.StatusConflict}, post(permitted))
}
