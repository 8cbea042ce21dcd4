package config_test

import (
	"encoding/json"
	"os"
	"regexp"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/config"
)

// isKnown reports whether the schema has a key, or allows arbitrary keys at that path.
func isKnown(schema map[string]any, path []string) bool {
	for _, name := range path {
		if items, ok := schema["items"].(map[string]any); ok {
			schema = items
		}
		properties, ok := schema["properties"].(map[string]any)
		if !ok {
			return schema["type"] == nil
		}
		if schema, ok = properties[name].(map[string]any); !ok {
			return false
		}
	}
	return true
}

// The documentation describes the effect of every Distribution key, and the keys that it lists as
// refused are refused.
func TestDifferencesFromDistribution(t *testing.T) {
	text, err := os.ReadFile("../../docs/reference/configuration.md")
	require.NoError(t, err)
	_, section, _ := strings.Cut(string(text), "\n## Distribution's keys\n")
	section, _, _ = strings.Cut(section, "\n## ")
	rows, used := map[string]string{}, map[string]bool{}
	for _, row := range regexp.MustCompile("(?m)^\\| (`.*?) \\| (\\w+) \\|").FindAllStringSubmatch(section, -1) {
		for _, key := range regexp.MustCompile("`([a-z0-9.]+)`").FindAllStringSubmatch(row[1], -1) {
			require.NotContains(t, rows, key[1])
			rows[key[1]] = row[2]
		}
	}
	said := func(key string) {
		for at := key; ; at = at[:strings.LastIndexByte(at, '.')] {
			if rows[at] != "" {
				used[at] = true
				return
			}
			if !strings.Contains(at, ".") {
				break
			}
		}
		if key != "storage" && key != "auth" && key != "policy" { // these are documented by subsection
			t.Errorf("docs/reference/configuration.md does not describe the effect of %s", key)
		}
	}
	var schema map[string]any
	require.NoError(t, json.Unmarshal(config.Schema(), &schema))
	keys, err := os.ReadFile("testdata/distribution-keys.txt")
	require.NoError(t, err)
	for _, key := range strings.Fields(string(keys)) {
		said(key)
		require.True(t, isKnown(schema, strings.Split(key, ".")), "%s is unknown here", key)
	}
	for _, key := range []string{
		"auth.htpasswd", "auth.token", "auth.silly", "middleware.storage", "middleware.repository",
		"storage.filesystem", "storage.inmemory", "storage.s3", "storage.gcs", "storage.azure",
		"storage.delete.enabled", "storage.maintenance.readonly.enabled", "storage.cache.blobdescriptor", "storage.redirect.disable", "storage.tag.concurrencylimit",
		"storage.maintenance.uploadpurging.enabled", "storage.maintenance.uploadpurging.age",
		"storage.maintenance.uploadpurging.interval", "storage.maintenance.uploadpurging.dryrun",
		"compatibility", "reporting", // keys of registry:2
	} {
		said(key)
	}
	refused := map[string]string{
		"auth.silly": embedded + "auth: {silly: {realm: x, service: s}}\n",
		"middleware": embedded + "middleware: {repository: [{name: other, options: {a: b}}]}\n",
	}
	for _, driver := range []string{"filesystem", "inmemory", "s3", "gcs", "azure"} {
		refused["storage."+driver] = "version: 0.1\nstorage: {" + driver + ": {}}\n"
	}
	for key, here := range rows {
		require.Contains(t, []string{"same", "differs", "ignored", "refused"}, here, key)
		require.True(t, used[key], "%s is not a Distribution key, or other rows already cover it", key)
		require.Equal(t, here == "refused", refused[key] != "", key)
	}
	for key, text := range refused {
		_, err := config.Load(file(t, text))
		require.ErrorContains(t, err, ": "+key, "it is said to be refused")
	}
}
