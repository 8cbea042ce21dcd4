package config

import (
	"encoding/json"
	"net/http"
	"reflect"
	"slices"
	"strings"
	"time"

	"github.com/elliptics-registry/elliptics-registry/internal/config/oldconfig"
)

// Schema returns a JSON Schema (draft 2020-12) of the configuration file, for editors and other
// validators. The schema covers only keys and types, whereas "check-config" also checks that the
// values are consistent.
func Schema() []byte {
	root := schemaOf(field{typ: reflect.TypeFor[Config]()})
	root["$schema"] = "https://json-schema.org/draft/2020-12/schema"
	root["title"] = "Configuration of elliptics-registry"
	root["type"] = "object"
	root["required"] = []string{"version", "storage"}
	properties := root["properties"].(map[string]any)
	properties["version"] = map[string]any{"enum": []any{json.Number(fileVersion), fileVersion}}
	auth := properties["auth"].(map[string]any)
	auth["type"] = []string{"object", "string", "null"}
	auth["pattern"] = "^none$"
	storage := properties["storage"].(map[string]any)
	storage["type"], storage["required"] = "object", []string{Name}
	elliptics := storage["properties"].(map[string]any)[Name].(map[string]any)["properties"].(map[string]any)
	for old, name := range oldconfig.OptionKeys {
		elliptics[old] = elliptics[name]
	}
	out, err := json.MarshalIndent(root, "", "  ")
	if err != nil {
		panic(err) // This cannot happen, because the schema holds only plain JSON values.
	}
	return append(out, '\n')
}

// schemaOf returns the JSON Schema for the value of one configuration key. The schema allows null,
// because a key without a value counts as missing.
func schemaOf(f field) map[string]any {
	t := f.typ
	for t.Kind() == reflect.Pointer {
		t = t.Elem()
	}
	described := func(types ...string) map[string]any {
		want := expected(f)
		return map[string]any{"type": append(types, "null"), "description": strings.ToUpper(want[:1]) + want[1:] + "."}
	}
	switch {
	case t == reflect.TypeFor[Ignored]():
		return map[string]any{"description": "Has no effect here."}
	case f.want != "":
		return described("string", "number", "boolean", "array")
	case t == reflect.TypeFor[http.Header]():
		return map[string]any{"type": []string{"object", "null"}, "additionalProperties": schemaOf(field{typ: t.Elem()})}
	case t == reflect.TypeFor[time.Duration]():
		s := described("string", "integer")
		s["pattern"] = `^ *([0-9]+w)?([0-9]+d)?([0-9]+(\.[0-9]*)?(h|m|s|ms|us|µs|ns) *)*$|^0$`
		s["anyOf"] = []any{map[string]any{"type": []string{"string", "null"}}, map[string]any{"const": 0}, map[string]any{"minimum": nanosecondsFrom}}
		return s
	case t == reflect.TypeFor[Size]():
		return described("string", "integer")
	}
	switch t.Kind() {
	case reflect.Struct:
		fields := fieldsOf(t)
		properties := make(map[string]any, len(fields))
		for name, below := range fields {
			properties[name] = schemaOf(below)
		}
		return map[string]any{"type": []string{"object", "null"}, "properties": properties, "additionalProperties": false}
	case reflect.Slice:
		item := schemaOf(field{typ: t.Elem(), is: f.is})
		if t.Elem() == reflect.TypeFor[MirroredRegistry]() { // See expandUpstreams.
			item["type"] = []string{"object", "string", "null"}
			return map[string]any{"type": []string{"array", "string", "null"}, "items": item}
		}
		if t.Elem().Kind() == reflect.Struct {
			return map[string]any{"type": []string{"array", "null"}, "items": item}
		}
		return map[string]any{"type": []string{"array", "string", "number", "boolean", "null"}, "items": item}
	case reflect.Map:
		of := map[string]any{}
		if t.Elem().Kind() == reflect.Slice {
			of = schemaOf(field{typ: t.Elem(), is: f.is})
		}
		return map[string]any{"type": []string{"object", "null"}, "additionalProperties": of}
	case reflect.Bool:
		return map[string]any{"type": []string{"boolean", "string", "null"}, "pattern": "^ *(true|True|false|False|[Yy]es|[Nn]o|[Oo]n|[Oo]ff) *$"}
	case reflect.Int:
		return map[string]any{"type": []string{"integer", "string", "null"}, "pattern": "^ *-?[0-9]+ *$"}
	}
	if choices := choicesOf(f.is); choices != nil {
		return map[string]any{"type": []string{"string", "null"}, "enum": append(choices, nil)}
	}
	return described("string", "number", "boolean") // YAML also accepts 123 and true as text
}

// choicesOf returns the allowed values for an "is" struct tag, or nil if the tag is not an
// enumeration.
func choicesOf(is string) (list []any) {
	names := logLevels
	if _, ok := kinds[is]; ok && is != "level" {
		return nil
	} else if !ok {
		names = strings.Split(is, "|")
	}
	for _, name := range slices.Sorted(slices.Values(names)) {
		list = append(list, name)
	}
	return list
}
