package main

import (
	"cmp"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
	"go.yaml.in/yaml/v3"

	"github.com/elliptics-registry/elliptics-registry/internal/cli/clitest"
	"github.com/elliptics-registry/elliptics-registry/internal/cli/local"
	"github.com/elliptics-registry/elliptics-registry/internal/formats/signature/signaturetest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/filetest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/longtest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/registrytest"
)

const (
	// otherProgram is the place of an example that does not configure the registry.
	otherProgram = "other"
	// helmValues is the place of the chart's values, whose key "config" is checked.
	helmValues = "helm"
	// wholeFile is the place of a complete configuration file.
	wholeFile = "file"
)

// examplePlaces says where an example belongs, by its first key. The example replaces the %s.
// Examples with other keys belong at the top level.
var examplePlaces = map[string]string{
	"version storage":                        wholeFile,
	"immutable":                              "policy: {%s}",
	"namespaces":                             "policy: {teams: {prefix: teams, %s}}",
	"embedded stalereads":                    "storage: {elliptics: {%s}}",
	"maintenance":                            "storage: {elliptics: {embedded: data}, %s}",
	"secret":                                 "storage: {elliptics: {cluster: [reg1, reg2, reg3], %s}}",
	"pull":                                   "policy: {access: [{name: example, repositories: [a], %s}]}",
	"audit":                                  "policy: {access: [{name: example, %s}]}",
	"mode":                                   "policy: {pull: [{name: example, repositories: [a], signers: [release], %s}]}",
	"requirescan":                            "policy: {pull: [{name: example, repositories: [a], severity: high, grace: 1d, mode: report, %s}]}",
	"id":                                     "policy: {pull: [{name: example, repositories: [a], severity: high, grace: 1d, mode: report, exceptions: [{%s}]}]}",
	"pushed except":                          "policy: {retention: [{name: example, repositories: [a], tags: ['*'], newest: 1, %s}]}",
	"prefix":                                 "policy: {quotas: [{name: example, bytes: 1GiB, %s}]}",
	"digesttagged":                           "policy: {retention: [{name: example, repositories: [a], untagged: 2d, %s}]}",
	"ca tokens":                              "follow: [{name: hq, url: 'https://hq.example.com', repositories: [a], username: a, passwordfile: hq.token, %s}]",
	"url check":                              "mirror: {registries: [{name: docker.io, %s}]}",
	"ttl":                                    "proxy: {remoteurl: 'https://registry.example.com', %s}",
	"platforms":                              "validation: {manifests: {indexes: {%s}}}",
	"format":                                 "notifications: {endpoints: [{name: example, url: 'https://example.com', %s}]}",
	"name":                                   "auth: {oidc: [{issuer: 'https://example.com', audience: a, users: false, %s}]}",
	"accounts":                               "auth: {%s}",
	"groups_direct":                          "auth: {oidc: [{name: example, issuer: 'https://gitlab.com', audience: a, claims: {%s}}]}",
	"signin scopes user groups claims users": "auth: {oidc: [{name: example, issuer: 'https://example.com', audience: a, users: false, %s}]}",
	"config parallelPods auth.teams":         helmValues,
	"fullnameOverride envFrom extraVolumes admins scanner scanner.with cluster cluster.replicas persistence secretHooks scanner.with": helmValues,
	"apiVersion imagePullPolicy serializeImagePulls on mirrors id_tokens teams registry.example.com":                                  otherProgram,
}

// pagePrerequisites holds the settings that a page expects besides those of the guide.
var pagePrerequisites = map[string]string{
	"homes.md":       "auth: {oidc: [{name: company, issuer: 'https://example.com', audience: a, users: false}]}",
	"harbor.md":      readyForTeams,
	"webhooks.md":    readyForTeams,
	"access.md":      readyForTeams,
	"teams.md":       readyForTeams,
	"kubernetes.md":  clusterSettings,
	"lost-quorum.md": clusterSettings,
}

// readyForTeams limits the rule of "init" that would let every login push to every team.
const readyForTeams = "policy: {access: [{name: everyone with a login, repositories: ['existing/**'], push: [users]}]}"

const clusterSettings = "storage: {elliptics: {cluster: [reg1, reg2, reg3], secret: cluster.secret}}"

var (
	codeSample = regexp.MustCompile("(?s)```(\\w*)\n(.*?)```|`([^`\n]+)`")
	firstKey   = regexp.MustCompile(`^\s*\{?([a-z][\w.]*):\s`)
)

type yamlMap = map[string]any

func parseYAML(t *testing.T, text string) (m yamlMap) {
	t.Helper()
	require.NoError(t, yaml.Unmarshal([]byte(text), &m), text)
	return m
}

// mergeYAML adds an example to the settings, as a reader would. A key such as "a.b" is a path, and
// an entry of a list replaces the entry with the same name.
func mergeYAML(settings, example any) any {
	switch example := example.(type) {
	case yamlMap:
		old, _ := settings.(yamlMap)
		merged := yamlMap{}
		maps.Copy(merged, old)
		for path, value := range example {
			key, rest, isPath := strings.Cut(path, ".")
			if isPath {
				value = yamlMap{rest: value}
			}
			merged[key] = mergeYAML(merged[key], value)
		}
		return merged
	case []any:
		old, _ := settings.([]any)
		kept := slices.DeleteFunc(slices.Clone(old), func(entry any) bool {
			return slices.ContainsFunc(example, func(e any) bool { return entryName(e) == entryName(entry) })
		})
		return append(kept, example...)
	}
	return example
}

func entryName(entry any) any {
	fields, _ := entry.(yamlMap)
	return fields["name"]
}

func placeOf(example string) string {
	key := firstKey.FindStringSubmatch(example)[1]
	for keys, place := range examplePlaces {
		if slices.Contains(strings.Fields(keys), key) {
			return place
		}
	}
	return ""
}

// applyExample returns the settings with an example in its place.
func applyExample(t *testing.T, settings yamlMap, example string) yamlMap {
	parsed := parseYAML(t, example)
	switch place := placeOf(example); place {
	case otherProgram:
		return settings
	case wholeFile:
		return parsed
	case helmValues:
		parsed, _ = parsed["config"].(yamlMap)
	default:
		var flow yaml.Node
		require.NoError(t, yaml.Unmarshal([]byte(example), &flow))
		flow.Content[0].Style = yaml.FlowStyle
		text, err := yaml.Marshal(flow.Content[0])
		require.NoError(t, err)
		parsed = parseYAML(t, fmt.Sprintf(cmp.Or(place, "{%s}"), "<<: "+string(text)))
	}
	if parsed["proxy"] != nil { // A proxy is a registry of its own.
		settings = yamlMap{"version": settings["version"], "storage": settings["storage"]}
	}
	return mergeYAML(settings, parsed).(yamlMap)
}

// writeExampleFiles creates the files that the examples name.
func writeExampleFiles(t *testing.T) {
	signed := signaturetest.Cases()[0].Sign(t, registrytest.Config("{}").Descriptor)
	for name, source := range map[string]string{
		"cosign.pub": signaturetest.NewSigner(t).KeyFile, "trusted_root.json": signed.TrustedRoot,
		"company-ca.pem": signed.CA, "tsa.pem": signed.TSA, "ca.crt": signed.CA, "FILE": signed.CA,
	} {
		require.NoError(t, os.Symlink(source, name))
	}
	for _, name := range []string{"cluster.secret", "hq.token", "follower.token", "harbor.secret"} {
		filetest.Write(t, name, clitest.MustRun(t, "cluster", "secret").Out)
	}
}

// Each piece of YAML in the manual, also inside a sentence, passes check-config. The guide's blocks
// build on each other, starting with the file of "init". The other examples build on the guide.
func TestConfigurationInDocuments(t *testing.T) {
	longtest.Skip(t)
	type page struct{ name, text string }
	var guide, others []page
	documents(t, func(path, text string) {
		switch p := (page{filepath.Base(path), text}); {
		case p.name == "client-errors.md": // Its messages, such as "denied: …", only look like YAML.
		case strings.Contains(path, "/guide/0"):
			guide = append(guide, p)
		case path == "../../README.md", strings.Contains(path, "/docs/") && filepath.Ext(path) == ".md":
			others = append(others, p)
		}
	})
	t.Chdir(t.TempDir())
	t.Setenv("AWS_ACCESS_KEY_ID", "id")
	t.Setenv("AWS_SECRET_ACCESS_KEY", "s3cr3t")
	writeExampleFiles(t)
	localPaths := strings.NewReplacer("/etc/elliptics-registry/", "", "/etc/kube-ca/", "", local.InstalledData, "data")
	clitest.MustRun(t, "init", "registry.example.com", "--admin", "alice", "--tls", "self-signed", "--config", local.ConfigFile)
	settings := parseYAML(t, filetest.Read(t, local.ConfigFile))

	checked := 0
	for i, p := range slices.Concat(guide, others) {
		for _, match := range codeSample.FindAllStringSubmatch(p.text, -1) {
			isBlock := match[1] == "yaml"
			if !isBlock && !firstKey.MatchString(match[3]) {
				continue
			}
			example := match[2] + match[3]
			expected := mergeYAML(settings, parseYAML(t, pagePrerequisites[p.name])).(yamlMap)
			result := applyExample(t, expected, localPaths.Replace(example))
			text, err := yaml.Marshal(result)
			require.NoError(t, err)
			filetest.Write(t, local.ConfigFile, strings.ReplaceAll(string(text), "T00:00:00Z", "")) // Marshal adds a time to dates.
			r := clitest.Run(t, "check-config", local.ConfigFile)
			// Stop at the first mistake, because it can spoil all later examples.
			require.Zero(t, r.Status, "%s: correct this example, or add its first key to examplePlaces:\n%s\n%s", p.name, example, r.ErrOut)
			checked++
			isAlternative := result["proxy"] != nil || placeOf(example) == wholeFile
			if isBlock && i < len(guide) && !isAlternative {
				settings = result
			}
		}
	}
	require.Greater(t, checked, 50, "examples were found")
}
