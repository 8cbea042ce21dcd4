package deploy

import (
	"encoding/json"
	"reflect"
	"strings"
	"testing"
)

func TestChartRefusesValuesThatItWouldMisread(t *testing.T) {
	for values, want := range map[string]string{
		`auth: {anonymousPull: "false"}`:    "anonymousPull",
		`auth: {enabled: "no"}`:             "enabled",
		`ingress: {enabled: "false"}`:       "enabled",
		`metrics: {serviceMonitor: "0"}`:    "serviceMonitor",
		`URL: https://registry.example.com`: "URL",
		`cluster: {replica: 3}`:             "replica",
		`cluster: {replicas: "0"}`:          "replicas",
		`cluster: {replicas: three}`:        "replicas",
		`nodes: 1.5`:                        "nodes",
		`backup: {enable: true}`:            "enable",
		`backup: true`:                      "backup",
		`replicas: 3`:                       "cluster.replicas",
		`image: {tag: 1.10}`:                "put the tag in quotes",
		`image: {tag: 1.0}`:                 "put the tag in quotes",
		`image: {tag: 20261226}`:            "put the tag in quotes",
	} {
		if _, err := template(t, values, nil); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%s: got %v, want an error with %q", values, err, want)
		}
	}
}

// These spellings had their intended effect before the chart had a schema.
func TestChartAcceptsEquivalentValues(t *testing.T) {
	for values, equivalent := range map[string]string{
		`ingress: {enabled: "true"}`:                  `ingress: {enabled: true}`,
		`ingress: {enabled: ""}`:                      ``,
		`nodes: "3"`:                                  `nodes: 3`,
		`nodes: 3, replicas: "4"`:                     `nodes: 3, replicas: 4`,
		`service: {port: "443", nodePort: ""}`:        `service: {port: 443}`,
		`backup: {enabled: 1, keep: "3"}`:             `backup: {enabled: true, keep: 3}`,
		`image: {tag: 1234}`:                          `image: {tag: "1234"}`,
		`tls: {existingSecret: null}, envFrom: null`:  ``,
		`enabled: true, global: {a: b}, x-anchors: 1`: ``,
	} {
		var rendered [2]map[string]string
		for i, v := range []string{values, equivalent} {
			var err error
			if rendered[i], err = template(t, "{url: 'https://registry.example.com', "+v+"}", nil); err != nil {
				t.Fatalf("%s: %v", v, err)
			}
			delete(rendered[i], "elliptics-registry/templates/users.yaml") // It has a random password.
		}
		if !reflect.DeepEqual(rendered[0], rendered[1]) {
			t.Errorf("%s does not render like %s", values, equivalent)
		}
	}
}

// A value that only the schema has would be accepted without any effect.
func TestSchemaHasOnlyDocumentedValues(t *testing.T) {
	type node struct{ Properties map[string]node }
	chart, err := chart()
	if err != nil {
		t.Fatal(err)
	}
	var root node
	if err := json.Unmarshal(chart.Schema, &root); err != nil {
		t.Fatal(err)
	}
	delete(root.Properties, "global") // These two belong to a parent chart.
	delete(root.Properties, "enabled")
	var check func(path string, schema node, values map[string]any)
	check = func(path string, schema node, values map[string]any) {
		for key, child := range schema.Properties {
			value, documented := values[key]
			if !documented {
				t.Errorf("values.yaml lacks %s%s", path, key)
			}
			section, _ := value.(map[string]any)
			check(path+key+".", child, section)
		}
	}
	check("", root, chart.Values)
}
