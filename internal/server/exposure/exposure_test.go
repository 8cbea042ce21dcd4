package exposure

import (
	"crypto/x509"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
	"pgregory.net/rapid"

	"github.com/elliptics-registry/elliptics-registry/internal/base/fsync"
	"github.com/elliptics-registry/elliptics-registry/internal/config"
	"github.com/elliptics-registry/elliptics-registry/internal/config/policy"
	"github.com/elliptics-registry/elliptics-registry/internal/server/datadir"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/certtest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/envtest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/filetest"
)

func TestMain(m *testing.M) {
	envtest.Clear()
	fsync.SkipInTests()
	os.Exit(m.Run())
}

// loader returns a function that loads settings which consist of the named parts.
func loader(t *testing.T) func(parts string, more ...string) *config.Settings {
	certificate, key := certtest.Issue(t, nil, x509.Certificate{IsCA: true}).Write(t, t.TempDir())
	tls := "http: {tls: {certificate: " + certificate + ", key: " + key + ", clientcas: [" + certificate + "]"
	const upstream, login = "'https://hub.example'", ", username: a, password: b"
	sections := map[string]string{
		"passwords":      "auth: {htpasswd: {realm: r, path: " + filetest.Temp(t, "users", "") + "}}",
		"token":          "auth: {token: {realm: 'https://a.example', service: s, issuer: i, rootcertbundle: " + certificate + "}}",
		"none":           "auth: none",
		"rules":          "policy: {access: []}",
		"certificates":   tls + "}}",
		"optional":       tls + ", clientauth: verify-client-cert-if-given}}",
		"proxy":          "proxy: {remoteurl: " + upstream + login + "}",
		"private-proxy":  "proxy: {remoteurl: " + upstream + login + ", private: [a]}",
		"mirror":         "mirror: {registries: [docker.io]}",
		"mirror-only":    "mirror: {only: true, registries: [{name: docker.io" + login + "}]}",
		"private-mirror": "mirror: {only: true, registries: [ghcr.io, {name: docker.io" + login + ", private: [a/b]}]}",
		"follow":         "follow: [{name: hq, url: " + upstream + ", into: hq}]",
	}
	file := filepath.Join(t.TempDir(), "config.yml")
	return func(parts string, more ...string) *config.Settings {
		names := strings.Fields(parts)
		lines := append([]string{"version: 0.1", "storage: {elliptics: {embedded: data}}"}, more...)
		for _, name := range names {
			lines = append(lines, sections[name])
		}
		s, err := config.Load(filetest.Write(t, file, strings.Join(lines, "\n")))
		require.NoError(t, err)
		s.AuthNone.InVariable = slices.Contains(names, "variable")
		if slices.Contains(names, "compat") {
			s.DistributionRoot = "/volume"
		}
		return s
	}
}

func TestAddresses(t *testing.T) {
	load := loader(t)
	for _, address := range []string{"127.0.0.1:5000", "127.1.2.3:1", "[::1]:5000", "localhost:5000"} {
		require.NoError(t, CheckAddress(load(""), "tcp", address))
	}
	require.NoError(t, CheckAddress(load(""), "unix", "/run/registry.sock"))
	for _, address := range []string{":5000", "0.0.0.0:5000", "[::]:5000", "192.0.2.1:5000", "localhost.example:5000"} {
		require.ErrorAs(t, CheckAddress(load(""), "", address), new(Refusal), address)
	}
	for parts, mayListen := range map[string]bool{
		"passwords": true, "token": true, "rules": true, "certificates": true, "none": true, "variable": true,
		"compat": true, "compat private-proxy": true, "proxy": true, "mirror-only": true,
		"optional": false, "mirror": false, "private-proxy": false, "private-mirror": false, "follow": false, "mirror-only follow": false,
	} {
		require.Equal(t, mayListen, CheckAddress(load(parts), "tcp", ":5000") == nil, parts)
	}
}

func TestGuardVariableLiftsOnlyTheRefusalToListen(t *testing.T) {
	t.Setenv("ELLIPTICS_REGISTRY_GUARD_BROWSERS", "true")
	s := loader(t)("")
	require.NoError(t, CheckAddress(s, "tcp", ":5000"))
	require.Error(t, Marker{Logins: true}.Check(s))
}

// start does with the marker of dir what a server does.
func start(dir string, s *config.Settings, habits ...string) error {
	s.Storage.Embedded = dir
	f, err := ReadFile(s, func(key string) bool { return slices.Contains(habits, key) })
	if err != nil {
		return err
	}
	if err := f.Check(s); err != nil {
		return err
	}
	return f.Update(s, datadir.NewKeeper(datadir.Dir{Path: dir}))
}

func TestSequencesOfStarts(t *testing.T) {
	load := loader(t)
	// The last start of each sequence fails with the given text, or succeeds if that is empty.
	for starts, want := range map[string]string{
		", passwords,":                            `set "auth: none" or REGISTRY_AUTH=none`,
		"certificates, optional":                  "has had logins",
		"optional,":                               "",
		"rules, compat":                           "has had logins",
		"passwords, mirror-only":                  "has had logins",
		"passwords rules, none":                   "",
		"passwords rules, variable":               "",
		"passwords, none,":                        "has had logins",
		"passwords variable, variable":            "already set beside the logins",
		"passwords variable, variable none":       "",
		"passwords variable, passwords, variable": "",
		"passwords rules, passwords":              "has had access rules",
		"passwords rules, passwords variable":     "has had access rules",
		"certificates rules, certificates none":   "has had access rules",
		"passwords rules, token":                  "",
		"passwords rules, token, passwords":       "has had access rules",
		"passwords rules, rules":                  "",
	} {
		dir := t.TempDir()
		var err error
		for parts := range strings.SplitSeq(starts, ",") {
			require.NoError(t, err, starts)
			err = start(dir, load(parts))
		}
		if want == "" {
			require.NoError(t, err, starts)
		} else {
			require.ErrorContains(t, err, want, starts)
		}
	}
}

// Whatever has happened in between, a protection is dropped only on purpose.
func TestNoSequenceOpensAStore(t *testing.T) {
	load := loader(t)
	settings := make(map[string]*config.Settings)
	var choices []string
	for _, auth := range []string{"", "none", "passwords", "token"} {
		for _, rest := range []string{"", "rules", "variable", "rules variable"} {
			choices = append(choices, auth+" "+rest)
			settings[auth+" "+rest] = load(auth + " " + rest)
		}
	}
	rapid.Check(t, func(t *rapid.T) {
		var m Marker
		var history, lastWithLogins string
		for _, parts := range rapid.SliceOf(rapid.SampledFrom(choices)).Draw(t, "starts") {
			has := func(part string) bool { return strings.Contains(parts, part) }
			hasLogins := has("passwords") || has("token") || has("rules")
			isExcused := has("none") || (has("variable") && !strings.Contains(lastWithLogins, "variable"))
			losesLogins := lastWithLogins != "" && !hasLogins && !isExcused
			losesRules := strings.Contains(history, "rules") && has("passwords") && !has("rules")
			isRefused := m.Check(settings[parts]) != nil
			require.Equal(t, losesLogins || losesRules, isRefused, parts)
			if isRefused {
				continue
			}
			m = m.after(settings[parts])
			history += parts
			if hasLogins {
				lastWithLogins = parts
			}
		}
	})
}

func TestSuggestedRuleGrantsEverything(t *testing.T) {
	load := loader(t)
	for logins, user := range map[string]string{"passwords": "bob", "certificates": ""} {
		had := Marker{Logins: true, Rules: true}
		rule := regexp.MustCompile(`\{.*\}`).FindString(had.Check(load(logins)).Error())
		s := load(logins, "policy: {access: ["+rule+"]}")
		require.NoError(t, had.Check(s))
		for _, action := range []policy.Action{policy.Pull, policy.Push, policy.Delete} {
			_, isAllowed := s.Policy.Access.Allows(policy.User{Name: user}, "shop/app", action)
			require.True(t, isAllowed, "%s: %s", logins, action)
		}
	}
}

func TestHabitsSeedTheMarker(t *testing.T) {
	load := loader(t)
	require.NoError(t, start(t.TempDir(), load("optional"), "http.tls.clientcas"))
	require.ErrorContains(t, start(t.TempDir(), load("passwords"), "policy.access"), "has had access rules")
	for _, section := range []string{"auth", "policy.access", "http.tls.clientcas"} {
		dir := t.TempDir()
		require.ErrorContains(t, start(dir, load(""), section), "has had logins")
		require.NoError(t, start(dir, load("none"), section))
		require.ErrorContains(t, start(dir, load("")), "has had logins", "the marker outlives the habit")
	}
}

func TestDamagedMarkerStillRefuses(t *testing.T) {
	load := loader(t)
	for _, text := range []string{"", "\x00\x00", "{}", `{"logins":tru`} {
		dir := t.TempDir()
		filetest.Write(t, filepath.Join(dir, "logins.json"), text)
		require.ErrorContains(t, start(dir, load("")), "has had logins")
		require.NoError(t, start(dir, load("passwords rules")))
		require.ErrorContains(t, start(dir, load("passwords")), "has had access rules")
	}
}

func TestChangedBitInTheMarkerLiftsNoRules(t *testing.T) {
	load, dir := loader(t), t.TempDir()
	require.NoError(t, start(dir, load("passwords rules")))
	file := filepath.Join(dir, "logins.json")
	intact := filetest.Read(t, file)
	filetest.Write(t, file, strings.Replace(intact, "rules", "rulds", 1))
	require.ErrorContains(t, start(dir, load("passwords"), "policy.access"), "has had access rules")
	require.NoError(t, start(dir, load("passwords rules"), "policy.access"))
	require.Equal(t, intact, filetest.Read(t, file))
}
