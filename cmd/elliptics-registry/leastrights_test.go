package main

import (
	"net/http"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/admin/ops"
	"github.com/elliptics-registry/elliptics-registry/internal/cli/accesscmd"
	"github.com/elliptics-registry/elliptics-registry/internal/cli/clitest"
	"github.com/elliptics-registry/elliptics-registry/internal/config/policy"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/registrytest"
)

// tokenRecipe matches a command that creates a robot's token, up to the end of its flags.
var tokenRecipe = regexp.MustCompile(`token create((?: --[a-z]+ [^\s"` + "`" + `)]+)+)`)

// Every token that the manual creates may do only its job, even if the rules permit everything.
func TestTokensOfTheManualHaveTheLeastRights(t *testing.T) {
	t.Parallel()
	settings, password := clitest.Initialize(t, "127.0.0.1:5443", "--tls", "self-signed")
	settings.Config.Log.AccessLog.Disabled = true // It would bury the failures of other pages' tests.
	users := []string{"users"}
	settings.Policy.Access.Rules = []policy.AccessRule{
		{Name: "all", Repositories: policy.Patterns{"**"}, Push: users, Delete: users, Scan: users, Report: users, Admin: users},
	}
	registry := clitest.ServeInitialized(t, settings, password)
	recipes := 0
	check := func(path, text string) {
		for _, m := range tokenRecipe.FindAllStringSubmatch(text, -1) {
			if strings.HasSuffix(m[0], "robot:NAME") {
				continue // This is the command's synopsis.
			}
			recipes++
			where := path + ": " + m[0]
			flags := strings.Fields(strings.ReplaceAll(m[1], "'", ""))
			r := clitest.Run(t, slices.Concat([]string{"token", "create"}, flags, []string{"--config", registry.Config, "--json"})...)
			require.Zero(t, r.Status, "%s: %s", where, r.ErrOut)
			token := registrytest.Decode[ops.NewToken](t, r.Out)
			may := func(method, path string) bool {
				status := registry.API.As("robot", token.Secret).Do(method, path, nil).StatusCode
				return status != http.StatusUnauthorized && status != http.StatusForbidden
			}

			// Only the probe and CI robots, such as robot:shop-ci, push, each in its own place.
			team, isCI := strings.CutSuffix(strings.TrimPrefix(token.For, "robot:"), "-ci")
			own := team + "/app"
			if team == "probe" {
				own = "monitoring/probe"
			}
			assert.True(t, may(http.MethodGet, "/v2/"+own+"/tags/list"), where)
			assert.Equal(t, isCI || team == "probe", may(http.MethodPost, "/v2/"+own+"/blobs/uploads/"), where)
			assert.False(t, may(http.MethodPost, "/v2/other/app/blobs/uploads/"), where)
			assert.False(t, may(http.MethodDelete, "/v2/"+own+"/manifests/1"), where)
			assert.Equal(t, team == "planner", may(http.MethodGet, "/ui/status"), where)
			assert.Equal(t, team == "scanner", slices.Contains(token.Actions, string(policy.Scan)), where)
		}
	}
	documents(t, check)
	check("help", accesscmd.TokenCreate().Long)
	require.Greater(t, recipes, 6)
}

func TestCheckConfigWarnsAboutAccessRisks(t *testing.T) {
	t.Parallel()
	const (
		passwords = "auth: {htpasswd: {realm: test, path: USERS}}\n"
		nobody    = "warning: no rule in policy.access gives admin"
	)
	rules := func(push, admin string) string {
		return "policy: {groups: {ops: [" + admin + "], ci: [" + push + "]}, access: [{name: a, repositories: [a], push: ['group:ci']}, {name: b, admin: ['group:ops']}]}"
	}
	users := filepath.Join(t.TempDir(), "users")
	clitest.MustRun(t, "user", "add", "alice", "--file", users)
	for text, want := range map[string]string{
		passwords + rules("users", "alice"): "",
		passwords + rules("users", "bob"):   nobody,
		rules("users", "alice"):             nobody,

		passwords + "policy: {access: [{name: a, repositories: [a], push: [alice]}]}": nobody,
	} {
		file := clitest.ConfigOf(t, "data", "http: {addr: '127.0.0.1:0'}", strings.Replace(text, "USERS", users, 1))
		r := clitest.MustRun(t, "check-config", file)
		assert.Equal(t, want == nobody, strings.Contains(r.Out, nobody), "%s\n%s", text, r.Out)
	}
}
