package main

import (
	"encoding/json"
	"fmt"
	"path/filepath"
	"strings"
	"testing"
	"time"

	v1 "github.com/opencontainers/image-spec/specs-go/v1"
	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/cli/clitest"
	"github.com/elliptics-registry/elliptics-registry/internal/formats/signature/signaturetest"
	"github.com/elliptics-registry/elliptics-registry/internal/images/imagestest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/filetest"
)

func TestCheckAccess(t *testing.T) {
	check := func(configuration string, args ...string) string {
		t.Helper()
		r := clitest.Run(t, append([]string{"check-access", "--config", clitest.ConfigOf(t, "/data", configuration)}, args...)...)
		if r.Status != 0 {
			return "failed: " + r.ErrOut
		}
		return r.Out
	}
	const rules = `
policy:
  groups: {leads: [bob]}
  access:
    - {name: shop, repositories: ["shop/**"], pull: [anonymous], push: ["robot:shop-*", "group:keycloak:shop"]}
    - {name: team, repositories: ["shop/*"], pull: [users], delete: ["group:leads"]}
    - {name: operators, admin: [root]}
`
	require.Equal(t, `ACTION  ALLOWED  RULES
pull    yes      shop, team
push    yes      shop
delete  no       -
admin   no       -
`, check(rules, "robot:shop-ci", "shop/app"))
	require.Equal(t, check(rules, "robot:shop-ci", "shop/app"), check(rules, "keycloak:ann", "shop/app", "--group", "keycloak:shop"))
	require.Equal(t, check(rules, "robot:shop-ci", "shop/app"), check(rules, "keycloak:ann", "shop/app", "--group", "group:keycloak:shop"))
	require.Regexp(t, `(?s)pull +yes +shop\npush +no.*delete +no.*admin +no`, check(rules, "anonymous", "shop/app"))
	require.Regexp(t, `(?s)pull +yes.*push +no.*delete +yes +team\n`, check(rules, "bob", "shop/app"))
	require.Regexp(t, `(?s)pull +no.*admin +yes +operators`, check(rules, "root", "other"))
	require.Regexp(t, `(?s)There is no policy.access.*pull +yes.*delete +yes.*admin +yes`, check("", "bob", "other"))
	passwords := "auth: {htpasswd: {realm: test, path: " + filetest.Temp(t, "users", clitest.UsersWith(t, "s3cr3t", "ann")) + "}}"
	require.Regexp(t, `(?s)including admin.*admin +yes`, check(passwords, "ann", "other"))
	require.NotContains(t, check(passwords, "anonymous", "other"), "yes")
	require.Contains(t, clitest.Run(t, "check-access", "--data", t.TempDir(), "bob", "other").ErrOut, "add --config FILE")
	require.Contains(t, check(rules, "group:leads", "shop/app"), "group:leads is a group, not a user; give one of its members: bob")
	require.Contains(t, check(rules, "group:lead", "shop/app"), "did you mean leads?")
	require.Contains(t, check(rules, "group:keycloak:shop", "shop/app"), "give a user of its issuer, and --group keycloak:shop")
	const logins = "auth: {oidc: [{name: company, issuer: 'https://sso.invalid', audience: registry}]}"
	const homes = logins + "\npolicy: {access: [{name: people, userfrom: company, repositories: ['people/{user}/**'], push: ['company:*']}]}"
	require.Regexp(t, `push +yes +people`, check(homes, "company:ann", "people/ann/app"))
	require.NotContains(t, check(homes, "company:Ann", "people/ann/app"), "yes")
	require.Contains(t, clitest.Run(t, "check-access", "--config", clitest.ConfigOf(t, "/data", homes), "company:Ann", "people/ann/app").ErrOut, `{user} in the rule "people" never matches company:Ann`)
	require.Contains(t, clitest.Run(t, "check-access", "--config", clitest.ConfigOf(t, "/data", homes), "company:ann", "shop/app").ErrOut, "add --group company:NAME")
	const hub = `
mirror: {registries: [{name: docker.io}]}
policy: {access: [{name: hub, repositories: ["docker.io/library/*"], pull: [users]}]}
`
	require.Regexp(t, `pull +yes +hub`, check(hub, "bob", "docker.io/alpine"), "as clients name it")
	require.Contains(t, check(rules, "bob", "Shop"), "failed: elliptics-registry: ")
	require.Contains(t, check(rules, "bob", "shop", "--group", "leads"), "local groups are in the configuration")
}

// "check-access" considers more than the rules: the user must be able to log in, and the action
// must be enabled.
func TestCheckAccessLooksBeyondRules(t *testing.T) {
	users := filetest.Temp(t, "htpasswd", clitest.UsersWith(t, "s3cr3t", "alice"))
	file := clitest.ConfigOf(t, "/data", `auth: {htpasswd: {realm: r, path: `+users+`}}
policy: {access: [{name: all, repositories: ["**"], pull: [anonymous], push: [users], delete: [alice]}]}
`)
	for _, c := range []struct{ user, push, warning string }{
		{"alice", "yes +all", "delete is refused for everyone"},
		{"robot:ci", "yes +all", ""},
		{"bob", "no +all", "bob cannot log in, and has only anonymous access: " + users + " has no valid line"},
		{"company:ann", "no +-", `auth.oidc has no issuer named "company"`},
	} {
		r := clitest.MustRun(t, "check-access", "--config", file, c.user, "app")
		require.Regexp(t, `pull +yes +all\npush +`+c.push+`\n`, r.Out, c.user)
		require.Contains(t, r.ErrOut, c.warning)
		require.Contains(t, r.ErrOut, "delete: no effect without storage.delete.enabled")
		require.Equal(t, c.warning == "", strings.Count(r.ErrOut, "\n") == 1)
	}
}

func TestCheckAccessExplainsPullRules(t *testing.T) {
	t.Parallel()
	var excepted v1.Descriptor
	dir := clitest.Serving(t, func(p *clitest.Pusher) {
		p.Image("shop/app", "1", "anna", "an app", nil)
		excepted = p.Image("shop/app", "2", "anna", "another app", nil)
		config, layer := p.Blob("shop/app", `{"os":"linux"}`), p.Blob("shop/app", "layer")
		config.MediaType, layer.MediaType = v1.MediaTypeImageConfig, v1.MediaTypeImageLayer
		p.Put("shop/app", "scannable", "anna", json.RawMessage(imagestest.Image(t, config, nil, layer)))
	})
	until := time.Now().AddDate(0, 0, 5).Format(time.DateOnly)
	file := clitest.ConfigOf(t, filepath.Join(dir, "data"), fmt.Sprintf(`
signatures: [{name: release, file: %s}]
policy:
  access: [{name: all, repositories: ["**"], pull: [users], scan: ["robot:scanner"]}]
  pull:
    - {name: signed, repositories: ["shop/*"], signers: [release], mode: enforce, exempt: ["robot:signer"], exceptions: [{id: %q, until: %s, reason: old}]}
    - {name: patched, repositories: ["shop/*"], severity: high, grace: 1d, requirescan: false, mode: enforce}
`, signaturetest.NewSigner(t).KeyFile, excepted.Digest, until))
	for args, want := range map[string]string{
		"robot:node shop/app:1":                          `(?s)pull +no +all.*"patched" accepts this image.\nThe pull rule "signed" refuses this image: it is not signed by release.`,
		"robot:node shop/app@" + string(excepted.Digest): `(?s)pull +yes.*"signed" will refuse this image from ` + until,
		"robot:node shop/app:1 --json":                   `(?s)"allowed": ?false.*"status": ?"refused"`,
		"robot:signer shop/app:1":                        `(?s)pull +yes.*"signed" exempts this user`,
		"robot:scanner shop/app:1":                       `(?s)pull +yes.*scan permission`,
		"robot:node shop/app:scannable":                  `"patched" accepts this image only because it has no scan result`,
		"robot:node other:1":                             `No pull rule applies`,
		"robot:node shop/app:3":                          `^elliptics-registry: shop/app:3: unknown manifest`,
	} {
		r := clitest.Run(t, append([]string{"check-access", "--config", file}, strings.Fields(args)...)...)
		require.Regexp(t, want, r.Out+r.ErrOut, args)
	}
}
