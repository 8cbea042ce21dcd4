package config_test

import (
	"encoding/json"
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/config"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/stabletest"
)

// This test also covers the REGISTRY_ variables, because their names are derived from the keys.
func TestKeysAreStable(t *testing.T) {
	var schema map[string]any
	require.NoError(t, json.Unmarshal(config.Schema(), &schema))
	lines := keys(nil, schema, "")
	require.Greater(t, len(lines), 100)
	stabletest.Check(t, "configuration", lines)
}

// keys lists the keys under a part of the schema, with one line for each allowed type or value.
func keys(list []string, schema map[string]any, path string) []string {
	if path != "" {
		list = append(list, path)
	}
	for _, v := range values(schema) {
		list = append(list, path+" "+v)
	}
	if items, ok := schema["items"].(map[string]any); ok {
		list = keys(list, items, path+"[]")
	}
	if free, ok := schema["additionalProperties"].(map[string]any); ok {
		list = keys(list, free, path+".*")
	}
	below, _ := schema["properties"].(map[string]any)
	for name, s := range below {
		list = keys(list, s.(map[string]any), strings.TrimPrefix(path+"."+name, "."))
	}
	return list
}

// values returns the allowed types or values of a key. A string may look like another type in YAML,
// and a section may be empty.
func values(schema map[string]any) (words []string) {
	for _, of := range []string{"type", "enum"} {
		switch v := schema[of].(type) {
		case []any:
			for _, one := range v {
				words = append(words, fmt.Sprint(one))
			}
		case string:
			words = append(words, v)
		}
	}
	text := slices.Contains(words, "string") && slices.Contains(words, "boolean") && slices.Contains(words, "number")
	return slices.DeleteFunc(words, func(w string) bool {
		return w == "null" || w == "object" || text && (w == "number" || w == "boolean")
	})
}
