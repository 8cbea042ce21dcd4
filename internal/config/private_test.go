package config_test

import (
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"
)

func TestPrivateRepositoriesThatUsersLose(t *testing.T) {
	const (
		cache  = "mirror: {registries: [{name: a.test, private: ['acme/**']}]}\n"
		whole  = "mirror: {registries: [{name: a.test, private: ['**']}]}\n"
		braces = "mirror: {registries: [{name: a.test, private: ['{acme,beta}/app']}]}\n"
		proxy  = "proxy: {remoteurl: 'https://a.test', private: ['acme/**']}\n"
		public = "{name: public, repositories: ['**'], pull: [anonymous]}, "
	)
	rule := func(pattern, grant string) string {
		return "{name: own, repositories: ['" + pattern + "'], " + grant + "}"
	}
	for _, c := range []struct{ cache, rules, lost string }{
		{cache, public, "a.test/acme/**"},
		{cache, rule("a.test/**", "pull: [anonymous]"), "a.test/acme/**"},
		{cache, public + rule("**", "push: ['company:ann']"), "a.test/acme/**"},
		{cache, public + rule("a.test/acme/app", "pull: [users]"), "a.test/acme/**"},
		{cache, public + rule("a.test/acme/**", "delete: ['company:ann']"), "a.test/acme/**"},
		{whole, rule("a.test/**", "pull: [anonymous]"), "a.test/**"},
		{braces, public + rule("a.test/acme/app", "pull: [users]"), "a.test/{acme,beta}/app"},
		{proxy, public, "acme/**"},

		{cache, public + rule("a.test/acme/**", "pull: [users]"), ""},
		{cache, public + rule("a.test/acme/**", "pull: ['company:ann']"), ""},
		{cache, public + rule("a.test/acme/**", "pull: [anonymous]"), ""},
		{cache, rule("a.test/**", "pull: [anonymous, users]"), ""},
		{cache, rule("a.test/library/**", "pull: [anonymous]"), ""},
		{cache, rule("**", "pull: ['company:ann']"), ""},
		{whole, public + rule("a.test/**", "pull: ['company:ann']"), ""},
		{proxy, public + rule("acme/**", "pull: [users]"), ""},
	} {
		s := mustLoad(t, embedded+issuers+c.cache+"policy: {access: [{name: operators, admin: ['company:root']}, "+c.rules+"]}")
		if risks := s.AccessRisks(); c.lost == "" {
			assert.Empty(t, risks, c)
		} else if assert.Len(t, risks, 1, c) {
			assert.Contains(t, risks[0], `repositories: ["`+c.lost+`"], pull: [users]`)
		}
	}
}

func TestValuesThatProbablyMiss(t *testing.T) {
	hook := func(secret string) string {
		return "notifications: {endpoints: [{name: a, url: 'https://a.test'" + secret + "}]}"
	}
	origin := func(port string) string {
		return issuers + "policy: {access: [], teams: {prefix: teams, webhooks: ['https://a.test" + port + "']}}"
	}
	proxy := func(host, private string) string {
		return "proxy: {remoteurl: 'https://" + host + "', username: u, password: p, aliases: [b.test], private: " + private + "}"
	}
	for text, warning := range map[string]string{
		hook(""):             "",
		hook(", secret: ''"): "not signed",
		hook(", secret: "):   "not signed",

		origin(""):       "",
		origin(":65535"): "",
		origin(":0443"):  "from 1 to 65535",
		origin(":0"):     "from 1 to 65535",
		origin(":99999"): "from 1 to 65535",

		proxy("a.test", "['acme/**', 'true']"):                  "",
		proxy("a.test", "['docker.io/acme/**']"):                "",
		proxy("a.test", "true"):                                 "list the private repositories",
		proxy("a.test", "['a.test/acme/**']"):                   "write acme/**",
		proxy("a.test", "['b.test/acme/**']"):                   "write acme/**",
		proxy("registry-1.docker.io", "['docker.io/acme/**']"):  "write acme/**",
		"mirror: {registries: [{name: a.test, private: true}]}": "list the private repositories",
	} {
		s := mustLoad(t, embedded+text)
		assert.Empty(t, s.Tolerated, text)
		if warning == "" {
			assert.Empty(t, s.Warnings, text)
		} else {
			assert.Contains(t, strings.Join(s.Warnings, "\n"), warning, text)
		}
	}
}
