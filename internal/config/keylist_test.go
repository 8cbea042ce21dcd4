package config_test

import (
	"encoding/json"
	"fmt"
	"maps"
	"reflect"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/config"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/filetest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/goldentest"
)

const (
	keyListPage         = "../../docs/reference/keys.md"
	keyListIntroduction = `# Configuration keys

<!-- The keys come from: make generate
     That command keeps the other columns, which are edited here. -->

This page lists every key with its default. [Configuration](configuration.md) explains the file, the forms of values, and environment variables, and the [complete example](../../examples/complete/config.yml) shows the keys as YAML.

~[]~ marks a list of entries, and *required* applies only if you use the key's section or entry. The defaults are those of a configuration file: without one, ~serve~ also enables deletion, and logs only warnings. The [old names](../elliptics/driver.md#options) of docker-registry 0.9 work under ~storage.elliptics~ too.
`
)

// schemaNode is a part of the configuration's JSON Schema.
type schemaNode struct {
	Description string
	Properties  map[string]schemaNode
	Items       *schemaNode
}

// leafKeys returns the keys below a node that take a value, in alphabetical order. It separates
// those that are accepted only for compatibility with Distribution.
func leafKeys(node schemaNode, path string) (effective, ignored []string) {
	switch {
	case node.Description == "Has no effect here.":
		return nil, []string{path}
	case node.Items != nil && node.Items.Properties != nil:
		return leafKeys(*node.Items, path+"[]")
	case node.Properties == nil:
		return []string{path}, nil
	}
	for _, name := range slices.Sorted(maps.Keys(node.Properties)) {
		if config.OldNames[name] == "" {
			e, i := leafKeys(node.Properties[name], strings.TrimPrefix(path+"."+name, "."))
			effective = append(effective, e...)
			ignored = append(ignored, i...)
		}
	}
	return effective, ignored
}

type keyRow struct{ defaultValue, meaning string }

func documentedKeys(t *testing.T) map[string]keyRow {
	rows := make(map[string]keyRow)
	for _, m := range regexp.MustCompile("(?m)^\\| `(.+?)` \\| (.*?) \\| (.*) \\|$").FindAllStringSubmatch(filetest.Read(t, keyListPage), -1) {
		rows[m[1]] = keyRow{defaultValue: m[2], meaning: m[3]}
	}
	return rows
}

// docs/reference/keys.md has a row for each key of the schema.
func TestKeyList(t *testing.T) {
	var schema schemaNode
	require.NoError(t, json.Unmarshal(config.Schema(), &schema))
	effective, ignored := leafKeys(schema, "")
	rows := documentedKeys(t)

	var want strings.Builder
	want.WriteString(strings.ReplaceAll(keyListIntroduction, "~", "`"))
	heading := ""
	for _, key := range effective {
		section, _, _ := strings.Cut(strings.ReplaceAll(key, "[]", ""), ".")
		if section != heading {
			heading = section
			fmt.Fprintf(&want, "\n## %s\n\n| key | default | meaning |\n| --- | --- | --- |\n", heading)
		}
		row := rows[key]
		fmt.Fprintf(&want, "| `%s` | %s | %s |\n", key, row.defaultValue, row.meaning)
		assert.True(t, row.defaultValue != "" && row.meaning != "", "write the default and the meaning of %s into its row of docs/reference/keys.md", key)
	}
	fmt.Fprintf(&want, "\n## Keys without an effect\n\nThese keys exist only for [Distribution's files](configuration.md#distributions-keys): `%s`.\n", strings.Join(ignored, "`, `"))
	goldentest.Check(t, keyListPage, want.String())
}

// Writing a documented default into a minimal file changes no setting. That cannot be checked for
// the settings that loading leaves empty, because their components apply the default later.
func TestDocumentedDefaults(t *testing.T) {
	const minimal = "version: 0.1\nstorage: {elliptics: {embedded: /data}}\nbucket: {url: 's3://images/production'}\n"
	settings := func(t *testing.T) map[string]any {
		s := mustLoad(t, minimal)
		s.Storage.Driver = s.Storage.WithDefaults()
		fields := make(map[string]any)
		addSetFields(fields, reflect.ValueOf(*s.Config), "Config")
		addSetFields(fields, reflect.ValueOf(s.Storage), "Storage")
		return fields
	}
	defaults := settings(t)

	literal := regexp.MustCompile("^`([^`]+)`$")
	dependent := regexp.MustCompile(`\[\]|^(auth|mirror|policy|proxy|http\.tls)\.`) // These need further keys.
	checked := 0
	for key, row := range documentedKeys(t) {
		value := literal.FindStringSubmatch(row.defaultValue)
		if value == nil || dependent.MatchString(key) {
			continue
		}
		checked++
		t.Run(key, func(t *testing.T) {
			t.Setenv("REGISTRY_"+strings.ToUpper(strings.ReplaceAll(key, ".", "_")), value[1])
			assert.Subset(t, settings(t), defaults)
		})
	}
	require.Greater(t, checked, 30, "defaults were found")
}

// addSetFields adds the booleans and the non-zero fields below a value to fields, by their paths.
func addSetFields(fields map[string]any, value reflect.Value, path string) {
	switch {
	case value.Kind() == reflect.Struct:
		for field, below := range value.Fields() {
			if field.IsExported() {
				addSetFields(fields, below, path+"."+field.Name)
			}
		}
	case value.Kind() == reflect.Bool, !value.IsZero():
		fields[path] = value.Interface()
	}
}
