package server_test

import (
	"fmt"
	"io"
	"log/slog"
	"net/http"
	"os"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/base/problem"
	"github.com/elliptics-registry/elliptics-registry/internal/server/access"
	"github.com/elliptics-registry/elliptics-registry/internal/server/access/tokens"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/longtest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/porttest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/secrettest"
)

// The test is not parallel, because it replaces standard output.
func TestStalledLogIsAProblem(t *testing.T) {
	reader, pipe, err := os.Pipe()
	require.NoError(t, err)
	original := os.Stdout
	t.Cleanup(func() {
		os.Stdout = original
		pipe.Close()
		reader.Close()
	})
	os.Stdout = pipe
	settings := configFile{}.load(t)
	settings.Config.Log.Audit = "stdout"
	r := run(t, settings)

	// Once a byte has arrived, this write holds the pipe, and cannot finish.
	go func() { _, _ = pipe.Write(make([]byte, 4<<20)) }()
	_, err = reader.Read(make([]byte, 1))
	require.NoError(t, err)
	pushImage(t, r.url, "", "app", "queued")
	shipped := new(output)
	r.status().Rehearse(t, "log-stalled", func(problem.Problem) {
		go func() { _, _ = io.Copy(shipped, reader) }()
	})
	requireSoon(t, func() bool { return strings.Contains(shipped.String(), `"tags":["queued"]`) }, "the audit record is lost")
}

func TestUnreachableRealmIsAProblem(t *testing.T) {
	t.Parallel()
	wrong := "host: http://" + porttest.Address(t) + "\n"
	proxied := "host: " + newFlakyServer(t, http.NotFoundHandler()).url + "\n"
	address := porttest.Address(t)
	right := "host: http://" + address + "\n"
	rules := fmt.Sprintf(monitoredRules, passwords(t, "alice"))
	r := configFile{http: "addr: " + address + "\n" + wrong, more: rules}.start(t, afterFailures(1))
	status := r.statusForRobot(t)
	challenge := func() {
		anonymous(t).Expect(http.StatusUnauthorized, "GET", r.url+"/v2/", nil)
	}
	restart := func(old, replacement string) {
		r.restartWith(old, replacement)
		challenge()
	}
	challenge()
	require.NotContains(t, status.Await(t, "config-host-unreachable").Cause, "last worked")

	restart(wrong, proxied)
	requireSoon(t, func() bool { return hasCode(status.Status(t).Notices, "config-host-unreachable") }, "no notice")
	status.RequireHealthy(t) // A health check could have caused the challenge.

	restart(proxied, right)
	restart(right, wrong)
	status.Rehearse(t, "config-host-unreachable", func(p problem.Problem) {
		require.Contains(t, p.Cause, "last worked at "+address)
		restart(wrong, right)
	})
}

func TestPublicHostThatStopsWorkingIsAProblem(t *testing.T) {
	t.Parallel()
	public := porttest.Address(t)
	rules := fmt.Sprintf(monitoredRules, passwords(t, "alice"))
	r := configFile{http: "host: http://" + public, more: rules}.start(t, afterFailures(1))
	status := r.statusForRobot(t)
	as(t, "alice").Do("GET", r.url+"/v2/token", nil)
	anonymous(t).Do("GET", r.url+"/v2/", nil)
	status.RequireHealthy(t) // That was a health check.

	anonymous(t).Do("GET", r.url+"/v2/app/manifests/1", nil)
	status.Rehearse(t, "config-host-unreachable", func(problem.Problem) { as(t, "alice").Do("GET", r.url+"/v2/token", nil) })
}

func TestTokenOfARehashedPasswordIsAProblem(t *testing.T) {
	t.Parallel()
	file := passwords(t, "alice", "bob")
	r := configFile{more: fmt.Sprintf(monitoredRules, file)}.start(t)
	status := r.statusForRobot(t)
	users, err := access.NewPasswords(file, slog.New(slog.DiscardHandler))
	require.NoError(t, err)
	create := func(user string) (tokens.Token, string) {
		owner, err := users.Login(t.Context(), user, secrettest.Password(user))
		require.NoError(t, err)
		return r.createToken(t, tokens.Token{For: owner.User, OwnerCredential: owner.Credential}, 0)
	}
	awaitRefusal := func(secret string) {
		requireSoon(t, func() bool {
			resp := anonymous(t).Do("GET", r.url+"/v2/token", nil, loginWith(secret)...)
			return resp.StatusCode == http.StatusUnauthorized
		}, "the token still works")
	}
	token, ofAlice := create("alice")
	_, ofBob := create("bob")
	require.NoError(t, os.Rename(passwords(t, "alice"), file))
	awaitRefusal(ofBob)
	status.RequireHealthy(t) // Bob was removed, and Alice's token is not in use.

	awaitRefusal(ofAlice)
	status.Rehearse(t, "token-password-changed", func(p problem.Problem) {
		require.Contains(t, p.Cause, token.ID)
		require.NotEmpty(t, p.ID)
		_, err := tokens.New(r.Storage().Store(), tokens.Options{}).Revoke(t.Context(), token.ID)
		require.NoError(t, err)
	})
}

func TestRuleWithoutRepositoriesIsReported(t *testing.T) {
	t.Parallel()
	const rules = `policy:
  quotas: [{name: team, prefix: registry.example.test/team, tags: 5}]
  immutable: [{name: future, repositories: ["shop/**"], tags: ["v*"]}]
`
	r := configFile{elliptics: "embedded: " + t.TempDir() + "\nhosts: [registry.example.test]", more: rules}.start(t)
	status := r.status()
	pushImage(t, r.url, "", "team", "1")
	status.Rehearse(t, "config-rule-unused", func(p problem.Problem) {
		require.Contains(t, p.Cause, `quota "team"`)
		r.reloadWith("registry.example.test/team", "team")
	})
	require.Contains(t, fmt.Sprint(status.Status(t).Notices), `no repository: the immutability rule "future".`)
	pushImage(t, r.url, "", "shop/app", "1")
	requireSoon(t, func() bool { return !hasCode(status.Status(t).Notices, "config-rule-unused") }, "the notice remains")
}

func TestDifferentUploadSecretIsAProblem(t *testing.T) {
	longtest.Skip(t)
	t.Parallel()
	c := configFile{}.startCluster(t, 3)
	restart := func(machine int, secret string) {
		c.machines[machine].stop()
		settings := *c.settings[machine]
		settings.Config = new(*settings.Config)
		settings.Config.HTTP.Secret = secret
		c.machines[machine] = run(t, &settings)
	}
	original := c.settings[2].Config.HTTP.Secret
	restart(2, "left-over")
	c.machines[0].status().Rehearse(t, "cluster-settings-differ", func(p problem.Problem) {
		require.Contains(t, p.Cause, "http.secret")
		require.NotContains(t, p.Cause, "left-over")
		restart(2, original)
	})
}
