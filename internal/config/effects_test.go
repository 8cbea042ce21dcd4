package config_test

import (
	"encoding/json"
	"fmt"
	"maps"
	"os"
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/config"
)

// leaves returns the schema of each key that holds a value. The path of a list entry contains "[]".
func leaves(schema map[string]any, path string) map[string]map[string]any {
	if items, ok := schema["items"].(map[string]any); ok && items["properties"] != nil {
		return leaves(items, path+".[]")
	}
	properties, ok := schema["properties"].(map[string]any)
	if !ok {
		return map[string]map[string]any{path[1:]: schema}
	}
	all := make(map[string]map[string]any)
	for name, below := range properties {
		maps.Copy(all, leaves(below.(map[string]any), path+"."+name))
	}
	return all
}

// setKey sets a key in a document, and creates its sections.
func setKey(section any, path []string, value any) any {
	switch {
	case len(path) == 0:
		return value
	case path[0] == "[]":
		list, _ := section.([]any)
		return []any{setKey(append(list, nil)[0], path[1:], value)}
	}
	keys, _ := section.(map[string]any)
	if keys == nil {
		keys = make(map[string]any)
	}
	keys[path[0]] = setKey(keys[path[0]], path[1:], value)
	return keys
}

// Each key is set in an otherwise minimal configuration. It must then be refused or reported,
// unless testdata/independent-keys.txt says that it works without other keys.
func TestEveryKeyHasAnEffectOrIsReported(t *testing.T) {
	certificate, _ := keyPair(t)
	// These sections have required keys, without which any other key would be refused.
	sections := map[string]string{
		"auth.token":              `{"realm": "r", "service": "s", "issuer": "i", "rootcertbundle": "` + certificate + `"}`,
		"auth.oidc":               `[{"name": "a", "issuer": "https://a.example", "audience": "a"}]`,
		"bucket":                  `{"url": "s3://a"}`,
		"follow":                  `[{"name": "a", "url": "https://a.example"}]`,
		"mirror.registries":       `[{"name": "a.example"}]`,
		"notifications.endpoints": `[{"name": "a", "url": "https://a.example"}]`,
		"health.file":             `[{"file": "a"}]`,
		"health.http":             `[{"uri": "https://a.example"}]`,
		"health.tcp":              `[{"addr": "a.example:1"}]`,
		"policy.access":           `[{"name": "a", "repositories": ["a"], "pull": ["anonymous"]}]`,
		"policy.immutable":        `[{"name": "a", "repositories": ["a"], "tags": ["*"]}]`,
		"policy.retention":        `[{"name": "a", "repositories": ["a"], "tags": ["*"], "newest": 1}]`,
	}
	// A key gets the first of these values that it accepts.
	samples := []any{
		true, certificate, 2, "72h", "16MiB", "robot:a", "a", "https://b.example", "127.0.0.1:1", "127.0.0.1", "22:00-06:00", "none", "never", "info", "mix_states", "pull", "a/b",
		"TLS_ECDHE_RSA_WITH_AES_128_GCM_SHA256", map[string]any{"a": "a"}, "2999-01-01", "sha256:" + strings.Repeat("a", 64), "whsec_" + strings.Repeat("a", 32),
	}
	text, err := os.ReadFile("testdata/independent-keys.txt")
	require.NoError(t, err)
	independent := slices.DeleteFunc(strings.Split(string(text), "\n"), func(line string) bool { return line == "" || line[0] == '#' })
	var schema map[string]any
	require.NoError(t, json.Unmarshal(config.Schema(), &schema))
	all := leaves(schema, "")
	path := file(t, "")
	var silent []string
	for _, key := range slices.Sorted(maps.Keys(all)) {
		if key == "version" || strings.Contains(key, ".elliptics_") { // An old name means the same as the current one.
			continue
		}
		choices, _ := all[key]["enum"].([]any)
		accepted := slices.ContainsFunc(slices.Concat(choices, samples), func(value any) bool {
			var document any
			require.NoError(t, json.Unmarshal([]byte(`{"version": 0.1, "storage": {"elliptics": {"embedded": "/data"}}}`), &document))
			for name, text := range sections {
				if strings.HasPrefix(key, name+".") {
					var section any
					require.NoError(t, json.Unmarshal([]byte(text), &section))
					setKey(document, strings.Split(name, "."), section)
				}
			}
			if strings.HasPrefix(key, "auth.oidc.") {
				setKey(document, []string{"policy", "access"}, json.RawMessage(sections["policy.access"]))
			}
			text, err := json.Marshal(setKey(document, strings.Split(key, "."), value))
			require.NoError(t, err)
			require.NoError(t, os.WriteFile(path, text, 0o600))
			s, err := config.Load(path)
			report := fmt.Sprint(err)
			if err == nil {
				report = strings.Join(slices.Concat(s.Tolerated, s.Warnings, s.Unsupported), "\n")
			}
			if report == "" {
				silent = append(silent, strings.ReplaceAll(key, ".[]", "[]"))
			}
			name := strings.ReplaceAll(key, ".[]", "[0]")
			return !strings.Contains(report, name+": bad value") && !strings.Contains(report, name+": true: ") && !strings.Contains(report, " true: no such file")
		})
		assert.True(t, accepted, "%s accepts none of the samples; add one", key)
	}
	for _, key := range silent {
		assert.True(t, slices.Contains(independent, key), "%s is accepted without any other key: give it a condition in effects.go, or add it to testdata/independent-keys.txt", key)
	}
	for _, key := range independent {
		assert.True(t, slices.Contains(silent, key), "%s is reported, although it is in testdata/independent-keys.txt", key)
	}
}

// A key that another key deprives of its effect is reported, but does not prevent a start.
func TestKeysThatInteract(t *testing.T) {
	certificate, key := keyPair(t)
	tls := func(more string) string {
		return "http: {tls: {certificate: " + certificate + ", key: " + key + more + "}"
	}
	local := "auth: {token: {realm: r, service: s, issuer: i, rootcertbundle: " + certificate + "}}\n"
	home := func(clients string) string {
		return "policy: {access: [{name: a, repositories: ['home/{user}'], push: " + clients + "}]}"
	}
	retain := func(more string) string {
		return "policy: {retention: [{name: a, repositories: [a], newest: 1, " + more + "}]}"
	}
	for _, c := range [][2]string{
		{tls(", clientauth: require-and-verify-client-cert") + "}", "http.tls.clientauth: no effect without clientcas"},
		{tls(", clientauth: require-any-client-cert, clientcas: "+certificate) + "}", "accepts certificates of any CA"},
		{tls(", minimumtls: tls1.3, ciphersuites: [TLS_ECDHE_RSA_WITH_AES_128_GCM_SHA256]") + "}", "ciphersuites: no effect with TLS 1.3"},
		{tls("") + ", h2c: {enabled: true}}", "http.h2c.enabled: no effect"},
		{tls("") + ", h2c: {enabled: false}, debug: {prometheus: {enabled: false, path: /metrics}}}", ""},
		{"http: {h2c: {enabled: true}, http2: {disabled: true}}", "http.http2.disabled: no effect"},
		{"loglevel: debug\nlog: {level: info}", "loglevel: no effect"},
		{"loglevel: info\nlog: {level: info}", ""},
		{"validation: {disabled: true, manifests: {urls: {deny: [a]}}}", "deny: no effect because validation.disabled"},
		{"validation: {manifests: {urls: {deny: [a]}}}\nproxy: {remoteurl: 'https://a.example'}", "deny: no effect in a pull-through cache"},
		{"proxy: {remoteurl: 'https://a.example', username: a, exec: {command: b}}", "proxy.username: no effect"},
		{"proxy: {username: '', password: ''}", ""},
		{"mirror: {registries: [{name: a.example, password: a, exec: {command: b}}]}", "password: no effect"},
		{"policy: {quotas: [{name: a, repositories: ['team-/**'], tags: 1}]}", "team-/** matches no repository name"},
		{"policy: {quotas: [{name: a, repositories: ['{a,b..c}'], tags: 1}]}", "b..c matches no repository name"},
		{"policy: {quotas: [{name: a, repositories: ['a-*', 'a[._]?', 'a{,/b}', '*--*', 'a__b'], tags: 1}]}", ""},
		{retain("tags: ['v*'], except: ['*']"), "cannot match any tag"},
		{retain("tags: ['v*', latest], except: ['v*', 'l*']"), "cannot match any tag"},
		{retain("tags: ['v*'], except: ['v?']"), ""},
		{retain("tags: ['nightly-*'], except: ['*-1', Nightly-base]"), "Nightly-base has no effect"},
		{issuers + home("[users]"), "{user} matches only users of auth.htpasswd or auth.token, and the rule names none"},
		{local + home("[users, 'robot:a']"), "gives nothing to robot:a"},
		{local + home("[users]"), ""},
	} {
		s, err := config.Load(file(t, embedded+c[0]+"\n"))
		require.NoError(t, err, c[0])
		require.Empty(t, s.Tolerated, c[0])
		report := strings.Join(s.Warnings, "\n")
		assert.Equal(t, c[1] == "", report == "", "%s: %s", c[0], report)
		assert.Contains(t, report, c[1], c[0])
	}
	_, err := config.Load(file(t, embedded+"health: {tcp: [{addr: 'a:1'}, {addr: 'a:1', threshold: 2}]}\n"))
	require.ErrorContains(t, err, "health.tcp[1].addr: another health check has the same target")
}

func TestRetentionOfAttachedTagsIsReported(t *testing.T) {
	for pattern, reported := range map[string]bool{"sha256-*": true, "*.sig": true, "sha-*": false, "*": false} {
		s := mustLoad(t, embedded+"policy: {retention: [{name: a, repositories: [a], newest: 1, tags: ['"+pattern+"']}]}")
		require.Equal(t, reported, strings.Contains(strings.Join(s.Warnings, ""), "attached tags"), pattern)
	}
}

// Reports of running images use storage.elliptics.hosts, even if every Host header is accepted.
func TestHostsHaveAnEffectWithTLS(t *testing.T) {
	certificate, key := keyPair(t)
	s, err := config.Load(file(t, "version: 0.1\nstorage: {elliptics: {embedded: /data, hosts: [r.example.org]}}\n"+
		"http: {tls: {certificate: "+certificate+", key: "+key+"}}\n"))
	require.NoError(t, err)
	require.Empty(t, s.Warnings)
}
