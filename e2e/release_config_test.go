//go:build e2e

package e2e

import (
	"errors"
	"fmt"
	"io"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
	"go.yaml.in/yaml/v3"

	"github.com/elliptics-registry/elliptics-registry/internal/testing/filetest"
)

// releaseUsers is an htpasswd file in which every user has the password "secret".
const releaseUsers = "admin:" + releaseHash + "\nalice:" + releaseHash + "\nbob:" + releaseHash + "\n"

const releaseHash = "$2a$04$UGKPEvudnjiswNxSsBVpeeKqCHHKEel1FYvDe8COlgJh7ecEhmvre"

// configDir returns a new directory with config.yml, and with the users in the file htpasswd. The
// paths of an installed registry are changed to that directory.
func configDir(t *testing.T, config string) string {
	dir := t.TempDir()
	config = strings.NewReplacer("/etc/elliptics-registry", dir, "/var/lib/elliptics-registry", dir+"/data").Replace(config)
	filetest.Write(t, filepath.Join(dir, "config.yml"), config)
	filetest.Write(t, filepath.Join(dir, "htpasswd"), releaseUsers)
	return dir
}

// compareConfigurations checks the earlier release's examples, each key of its complete example by
// itself, and the files in configurations.txt.
func compareConfigurations(t *testing.T, earlier release) observer {
	files := make(map[string]string)
	examples, err := filepath.Glob(filepath.Join(earlier.source, "examples", "*", "config.yml"))
	require.NoError(t, err)
	for _, path := range examples {
		files["example "+filepath.Base(filepath.Dir(path))] = filetest.Read(t, path)
	}
	keys := singleKeys(files["example complete"])
	require.Greater(t, len(keys), 80)
	for key, document := range keys {
		files["key "+key] = withStorage(t, document)
	}
	for _, line := range inputLines(t, "configurations.txt") {
		var document map[string]any
		require.NoError(t, yaml.Unmarshal([]byte("{"+line+"}"), &document), line)
		files[line] = withStorage(t, document)
	}
	return func(t *testing.T, r release) behavior {
		b := make(behavior)
		for name, text := range files {
			b.addCommand(t, name, r, configDir(t, text), "check-config", "config.yml")
		}
		require.Equal(t, "exit status 0", b["example laptop"])
		return b
	}
}

// exampleKey matches a line with a key, which may be commented out. Prose has one space after the
// comment sign, and nested keys have at least two.
var exampleKey = regexp.MustCompile(`^( *)#?((?:  )*)(- )?([a-z0-9]+):(.*)`)

// singleKeys returns, by its path, a document for each key of the complete example that is not in a
// list. The document has only that key, with the example's value.
func singleKeys(example string) map[string]map[string]any {
	documents := make(map[string]map[string]any)
	var path []string
	for line := range strings.Lines(example) {
		m := exampleKey.FindStringSubmatch(line)
		if m == nil {
			continue
		}
		depth := len(m[1]+m[2]) / 2
		if isListItem := m[3] != ""; isListItem || depth > len(path) {
			path = path[:min(max(depth-1, 0), len(path))] // This also skips the other keys of the item.
			continue
		}
		path = append(path[:depth], m[4])
		var value any
		if yaml.Unmarshal([]byte(m[5]), &value) != nil || value == nil {
			continue
		}
		for _, key := range slices.Backward(path) {
			value = map[string]any{key: value}
		}
		documents[strings.Join(path, ".")] = value.(map[string]any)
	}
	return documents
}

// withStorage completes a document with the required keys, unless it is in the format of
// docker-registry 0.9.
func withStorage(t *testing.T, document map[string]any) string {
	if _, isOldFormat := document["storage"].(string); !isOldFormat {
		document["version"] = 0.1
		elliptics := sectionOf(sectionOf(document, "storage"), "elliptics")
		if elliptics["nodes"] == nil {
			elliptics["embedded"] = "data"
		}
	}
	text, err := yaml.Marshal(document)
	require.NoError(t, err)
	return string(text)
}

// sectionOf returns a section, which it adds if it is missing.
func sectionOf(parent map[string]any, key string) map[string]any {
	section, ok := parent[key].(map[string]any)
	if !ok {
		section = make(map[string]any)
		parent[key] = section
	}
	return section
}

// permissionLine matches a line in the table of check-access.
var permissionLine = regexp.MustCompile(`(?m)^(pull|push|delete|admin) +(yes|no)`)

// addPermissions records what check-access says about some users and repositories.
func (b behavior) addPermissions(t *testing.T, name string, r release, dir string, users ...string) {
	for _, user := range users {
		for _, repository := range []string{"shop/app", "secret/app"} {
			out, _ := r.run(t, dir, "check-access", user, repository, "--config", "config.yml")
			var granted []string
			lines := permissionLine.FindAllSubmatch(out, -1)
			for _, m := range lines {
				if string(m[2]) == "yes" {
					granted = append(granted, string(m[1]))
				}
			}
			key := fmt.Sprintf("%s: %s in %s", name, user, repository)
			b[key] = fmt.Sprint(granted)
			if len(lines) == 0 {
				b[key] = "unknown"
			}
		}
	}
}

// chartObject holds the compared fields of a Kubernetes object.
type chartObject struct {
	Kind       string
	Metadata   struct{ Name string }
	Data       map[string]string
	StringData map[string]string `yaml:"stringData"`
}

// compareCharts renders each release's chart with the values in values.txt. It compares the names
// of the objects, and the logins and permissions of the rendered configuration.
func compareCharts(t *testing.T, _ release) observer {
	return func(t *testing.T, r release) behavior {
		b := make(behavior)
		for _, line := range inputLines(t, "values.txt") {
			name, values, _ := strings.Cut(line, ": ")
			file := filetest.Temp(t, "values.yaml", values)
			rendered, err := command(t, []string{"KUBECONFIG=" + filepath.Join(t.TempDir(), "none")},
				"helm", "template", "registry", filepath.Join(r.source, "deploy", "helm"), "--kube-version", "1.31.0", "--values", file,
				"--set", "generateSecrets=true")
			b[name+": renders"] = fmt.Sprint(err == nil)
			if err != nil {
				t.Log(err)
				continue
			}
			config := b.addObjects(t, name, rendered)
			var parsed struct{ Auth map[string]any }
			require.NoError(t, yaml.Unmarshal([]byte(config), &parsed))
			for _, login := range []string{"htpasswd", "token", "oidc"} {
				b[name+": login by "+login] = fmt.Sprint(parsed.Auth[login] != nil)
			}
			b.addPermissions(t, name, r, configDir(t, config), "anonymous", "admin", "bob", "company:ann")
		}
		require.Equal(t, "[pull push]", b["url: bob in shop/app"])
		return b
	}
}

// addObjects records the objects of a rendered chart, and returns the registry's configuration.
func (b behavior) addObjects(t *testing.T, name, rendered string) (config string) {
	_, rendered, _ = strings.Cut(rendered, "---\n") // Helm prints its warnings first.
	for objects := yaml.NewDecoder(strings.NewReader(rendered)); ; {
		var o chartObject
		err := objects.Decode(&o)
		if errors.Is(err, io.EOF) {
			require.NotEmpty(t, config, "%s has no config.yml", name)
			return config
		}
		require.NoError(t, err, name)
		if o.Kind == "Job" { // A Job is immutable, so its name ends with a hash of its specification.
			o.Metadata.Name = regexp.MustCompile(`-[0-9a-f]{8}$`).ReplaceAllString(o.Metadata.Name, "-HASH")
		}
		if o.Kind != "" {
			b[fmt.Sprintf("%s: %s %s", name, o.Kind, o.Metadata.Name)] = "exists"
		}
		if config == "" {
			config = o.StringData["config.yml"] + o.Data["config.yml"]
		}
	}
}
