package config_test

import (
	"bytes"
	"crypto/tls"
	"encoding/base64"
	"encoding/json"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/santhosh-tekuri/jsonschema/v6"
	"github.com/stretchr/testify/require"
	"go.yaml.in/yaml/v3"

	"github.com/elliptics-registry/elliptics-registry/internal/config"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/filetest"
)

func compileSchema(t *testing.T) *jsonschema.Schema {
	document, err := jsonschema.UnmarshalJSON(bytes.NewReader(config.Schema()))
	require.NoError(t, err)
	c := jsonschema.NewCompiler()
	require.NoError(t, c.AddResource("config.json", document))
	schema, err := c.Compile("config.json")
	require.NoError(t, err)
	return schema
}

func parseYAML(t *testing.T, text []byte) any {
	var document any
	require.NoError(t, yaml.Unmarshal(text, &document))
	return document
}

// The schema accepts every configuration in the repository, but none with a misspelled key.
func TestSchema(t *testing.T) {
	schema := compileSchema(t)
	for _, pattern := range []string{"deploy/*/config.yml", "examples/*/config.yml", "examples/*/registry.yml"} {
		paths, err := filepath.Glob(filepath.Join("..", "..", pattern))
		require.NoError(t, err)
		for _, path := range paths {
			if filepath.Base(filepath.Dir(path)) == "distribution" {
				continue // the file belongs to another program
			}
			text, err := os.ReadFile(path)
			require.NoError(t, err)
			require.NoError(t, schema.Validate(parseYAML(t, text)), path)
		}
	}
	for text, good := range map[string]bool{
		embedded: true,
		"version: '0.1'\nstorage: {elliptics: {elliptics_nodes: ['db1:1025:2'], groups: '1 2'}}\n":                       true,
		embedded + "http: {addr: ':5000', draintimeout: 30s, headers: {X-Name: [a]}, tls: }\n":                           true,
		embedded + "auth: {htpasswd: {realm: a, path: /b}}\nlog: {level: debug, fields: {a: 1}}\n":                       true,
		inStorage("  maintenance: {readonly: {enabled: true}, uploadpurging: {age: 168h}}\n  delete: {enabled: true}\n"): true,
		embedded + "notifications: {endpoints: [{name: a, url: 'http://a', timeout: 1s, ignore: {mediatypes: [a]}}]}\n":  true,
		embedded + "htpp: {addr: ':5000'}\n":                         false,
		embedded + "http: {adr: ':5000'}\n":                          false,
		embedded + "http: {draintimeout: 30}\n":                      false,
		embedded + "auth: {htpaswd: {realm: a, path: /b}}\n":         false,
		embedded + "log: {level: loud}\n":                            false,
		embedded + "notifications: {endpoints: [{nme: a}]}\n":        false,
		inStorage("  delete: {enable: true}\n"):                      false,
		inStorage("  maintenance: {readonly: {enable: true}}\n"):     false,
		"version: 0.1\nstorage: {elliptics: {node: a}}\n":            false,
		"version: 0.1\nstorage: {filesystem: {rootdirectory: /x}}\n": false,
		"version: 0.2\nstorage: {elliptics: {embedded: /data}}\n":    false,
		"storage: {elliptics: {embedded: /data}}\n":                  false,
	} {
		err := schema.Validate(parseYAML(t, []byte(text)))
		require.Equal(t, good, err == nil, "%s: %v", text, err)
	}
}

// The complete example is valid and mentions every key, at least in a comment.
func TestCompleteExample(t *testing.T) {
	path := filepath.Join("..", "..", "examples", "complete", "config.yml")
	text := filetest.Read(t, path)
	var schema map[string]any
	require.NoError(t, json.Unmarshal(config.Schema(), &schema))
	var look func(schema map[string]any, where string)
	look = func(schema map[string]any, where string) {
		if items, ok := schema["items"].(map[string]any); ok {
			schema = items
		}
		properties, _ := schema["properties"].(map[string]any)
		for name, below := range properties {
			switch {
			case where == "" && (name == "redis" || name == "loglevel"): // redis is for Distribution's cache, and loglevel is an old name
			case strings.HasPrefix(name, "elliptics_"): // an old name
			default:
				require.Regexp(t, `[\s{#]`+name+`:`, text, "%s%s stands in no line of %s", where, name, path)
				look(below.(map[string]any), where+name+".")
			}
		}
	}
	look(schema, "")
	s, err := config.Load(path)
	require.NoError(t, err)
	require.Equal(t, "/var/lib/elliptics-registry", s.Storage.Embedded)
}

// Each commented-out section of the complete example is valid when uncommented, unless it conflicts
// with the rest of the file.
func TestCompleteExampleUncommented(t *testing.T) {
	text := filetest.Read(t, filepath.Join("..", "..", "examples", "complete", "config.yml"))
	dir := t.TempDir()
	certificate, key := keyPair(t)
	for name, from := range map[string]string{"cert.pem": certificate, "ca.pem": certificate, "auth.pem": certificate, "cosign.pub": certificate, "tsa.pem": certificate, "key.pem": key} {
		b, err := os.ReadFile(from)
		require.NoError(t, err)
		require.NoError(t, os.WriteFile(filepath.Join(dir, name), b, 0o600))
	}
	require.NoError(t, os.WriteFile(filepath.Join(dir, "htpasswd"), nil, 0o600))
	require.NoError(t, os.WriteFile(filepath.Join(dir, "auth.json"), []byte(`{"keys": []}`), 0o600))
	pair, err := tls.LoadX509KeyPair(certificate, key)
	require.NoError(t, err)
	root := fmt.Sprintf(`{"certificateAuthorities": [{"certChain": {"certificates": [{"rawBytes": %q}]}}]}`, base64.StdEncoding.EncodeToString(pair.Certificate[0]))
	require.NoError(t, os.WriteFile(filepath.Join(dir, "trusted_root.json"), []byte(root), 0o600))
	lines := strings.Split(strings.ReplaceAll(text, "/etc/elliptics-registry/", dir+"/"), "\n")
	exceptions := map[string]string{
		"tls":    "letsencrypt",
		"nodes":  "are both given",
		"oidc":   "requires policy.access",
		"teams":  "requires policy.access",
		"robots": "requires policy.access",
		"pull":   "pull rules need policy.access",
	}
	commented := regexp.MustCompile(`^( *)#( *)((?:- )?[a-z0-9]+):( |$)`)
	for i := 0; i < len(lines); i++ {
		first := commented.FindStringSubmatch(lines[i])
		if first == nil {
			continue
		}
		changed := slices.Clone(lines)
		if i > 0 {
			changed[i-1] = strings.Replace(lines[i-1], ": []", ":", 1) // replace the empty list with the entries that follow
		}
		for from := i; ; i++ {
			m := commented.FindStringSubmatch(lines[i])
			if m == nil || i > from && len(m[1])+len(m[2]) <= len(first[1])+len(first[2]) {
				i--
				break
			}
			changed[i] = strings.Replace(lines[i], "#", "", 1)
		}
		file := filetest.Temp(t, "config.yml", strings.Join(changed, "\n"))
		_, err := config.Load(file)
		section := first[3]
		if slices.ContainsFunc(changed, func(line string) bool { return strings.HasPrefix(line, "  oidc:") }) {
			section = "oidc"
		}
		if want := exceptions[section]; want != "" {
			require.ErrorContains(t, err, want, first[3])
		} else {
			require.NoError(t, err, first[3])
		}
	}
}
