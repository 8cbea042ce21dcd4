// Package stabletest records the interfaces that users' scripts rely on, such as flags, metrics,
// and JSON fields, in the golden files of testdata/stable, so that a review shows every change.
package stabletest

import (
	"encoding"
	"encoding/json"
	"os"
	"path/filepath"
	"reflect"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/base/distinct"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/goldentest"
)

// Check compares the program's current interface, given as lines in any order, with the golden file
// testdata/stable/NAME.txt.
func Check(t *testing.T, name string, lines []string) {
	t.Helper()
	lines = distinct.Sorted(lines)
	file := filepath.Join(moduleRoot(t), "testdata", "stable", name+".txt")
	goldentest.Check(t, file, strings.Join(lines, "\n")+"\n")
}

func moduleRoot(t *testing.T) string {
	t.Helper()
	dir, err := os.Getwd()
	require.NoError(t, err)
	for {
		if _, err := os.Stat(filepath.Join(dir, "go.mod")); err == nil {
			return dir
		}
		above := filepath.Dir(dir)
		require.NotEqual(t, dir, above, "no go.mod in any directory above the test")
		dir = above
	}
}

// Fields lists the JSON fields of a Go type. Each entry consists of a path and a JSON type, such as
// "tags[].name string".
func Fields(t reflect.Type) []string { return fields(nil, t, "") }

func fields(list []string, t reflect.Type, path string) []string {
	for t.Kind() == reflect.Pointer {
		t = t.Elem()
	}
	if word, ok := marshaled(t); ok {
		return append(list, path+" "+word)
	}
	switch t.Kind() {
	case reflect.Struct:
		for _, f := range reflect.VisibleFields(t) {
			name, _, _ := strings.Cut(f.Tag.Get("json"), ",")
			if !f.IsExported() || name == "-" || f.Anonymous && name == "" || len(f.Index) > 1 && hidden(t, f) {
				continue
			}
			if name == "" {
				name = f.Name
			}
			list = fields(list, f.Type, strings.TrimPrefix(path+"."+name, "."))
		}
		return list
	case reflect.Slice, reflect.Array:
		if t.Elem().Kind() != reflect.Uint8 {
			return fields(list, t.Elem(), path+"[]")
		}
		return append(list, path+" string") // encoding/json writes a []byte as a base64 string
	case reflect.Map:
		return fields(list, t.Elem(), path+".*")
	case reflect.String:
		return append(list, path+" string")
	case reflect.Bool:
		return append(list, path+" boolean")
	case reflect.Interface:
		return append(list, path+" any")
	}
	return append(list, path+" number")
}

// hidden reports whether f is promoted to t from an embedded struct that has a JSON tag.
// encoding/json writes such a struct as a nested object, so f is not a JSON field of t itself.
func hidden(t reflect.Type, f reflect.StructField) bool {
	for _, i := range f.Index[:len(f.Index)-1] {
		for t.Kind() == reflect.Pointer {
			t = t.Elem()
		}
		if t.Field(i).Tag.Get("json") != "" {
			return true
		}
		t = t.Field(i).Type
	}
	return false
}

// marshaled returns the JSON type of a Go type that has a custom marshaler.
func marshaled(t reflect.Type) (string, bool) {
	switch {
	case t == reflect.TypeFor[json.RawMessage]():
		return "any", true
	case t == reflect.TypeFor[json.Number]():
		return "number", true
	case !implements[json.Marshaler](t):
		return "string", implements[encoding.TextMarshaler](t)
	}
	text, err := json.Marshal(reflect.New(t).Interface())
	switch {
	case err != nil || len(text) == 0:
		return "any", true
	case text[0] == '"':
		return "string", true
	case text[0] == 't' || text[0] == 'f':
		return "boolean", true
	case text[0] == '{' || text[0] == '[' || text[0] == 'n':
		return "any", true
	}
	return "number", true
}

func implements[I any](t reflect.Type) bool {
	i := reflect.TypeFor[I]()
	return t.Implements(i) || reflect.PointerTo(t).Implements(i)
}
