//go:build full

package web

import (
	"cmp"
	"encoding"
	"encoding/json"
	"maps"
	"path"
	"reflect"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/invopop/jsonschema"
	"github.com/stretchr/testify/require"
	"go.yaml.in/yaml/v3"

	"github.com/elliptics-registry/elliptics-registry/internal/base/apicode"
	"github.com/elliptics-registry/elliptics-registry/internal/formats/scan"
	"github.com/elliptics-registry/elliptics-registry/internal/server/web/route"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/filetest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/goldentest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/longtest"
)

const (
	// generatedMarker ends the handwritten part of openapi.yaml.
	generatedMarker = "    # \"make generate\" writes the remaining schemas from the Go types and their comments.\n"
	schemaPrefix    = "#/components/schemas/"
)

// schemaNames holds the names that differ from those of their Go types.
var schemaNames = map[string]string{
	"blockadmin.Entry":    "RegistryWideBlock",
	"blockadmin.Image":    "CoveredImage",
	"blockadmin.Layer":    "BlockedLayer",
	"blockadmin.Lifted":   "LiftedBlocks",
	"blockadmin.Plan":     "BlockPlan",
	"bucket.Difference":   "BucketDifference",
	"bucket.Sample":       "BucketSample",
	"bucket.Status":       "Bucket",
	"delay.Image":         "WaitingImage",
	"exceptions.Listed":   "ListedException",
	"follow.Detail":       "FollowingDetail",
	"follow.Status":       "Following",
	"images.Problem":      "BucketProblem",
	"plan.Change":         "PlanChange",
	"plan.Item":           "PlanItem",
	"problem.Machine":     "StatusMachine",
	"problem.Problem":     "StatusProblem",
	"pullrules.Exception": "RuleException",
	"running.Missing":     "MissingImage",
	"scan.Counts":         "FindingCounts",
	"scan.Finding":        "ScannedFinding",
	"scan.Package":        "ScannedPackage",
	"scan.Report":         "ScanReport",
	"search.Coverage":     "SearchCoverage",
	"search.Example":      "VulnerabilityExample",
	"search.Fix":          "VulnerabilityFix",
	"search.Match":        "SearchMatch",
	"task.Status":         "Task",
	"untagged.Amount":     "UntaggedAmount",
	"untagged.Image":      "UntaggedImage",
	"untagged.Part":       "UntaggedPart",
	"usage.Space":         "MeasuredSpace",
}

func TestOpenAPISchemasAreCurrent(t *testing.T) {
	longtest.Skip(t)
	c, g := newAPIClient(t), newSchemaGenerator(t)
	for _, view := range documentTypes {
		maps.Copy(g.schemas, g.Reflect(view).Definitions)
	}
	maps.Copy(g.schemas, g.Reflect(AuditSearch{}).Definitions)
	g.addScanReport()
	for pattern, accepted := range c.handler.router.Routes {
		method, address, _ := strings.Cut(operationName(pattern), " ")
		name := path.Base(c.file.Paths[address]["post"].RequestBody.Content[route.JSONType].Schema.Ref)
		if method == "POST" && name != "StoreScanRequest" {
			g.addRequest(name, accepted)
		}
	}
	handwritten, _, found := strings.Cut(filetest.Read(t, "openapi.yaml"), generatedMarker)
	require.True(t, found)
	goldentest.Check(t, "openapi.yaml", handwritten+generatedMarker+g.render(t))
}

type schemaGenerator struct {
	jsonschema.Reflector
	schemas jsonschema.Definitions
}

func newSchemaGenerator(t *testing.T) *schemaGenerator {
	g := &schemaGenerator{schemas: make(jsonschema.Definitions)}
	g.AllowAdditionalProperties = true // Later versions may add fields to a response.
	g.Mapper = scalarSchema
	named := make(map[string]reflect.Type)
	g.Namer = func(goType reflect.Type) string {
		name := cmp.Or(schemaNames[goType.String()], goType.Name())
		if goType.Kind() == reflect.Struct && g.AllowAdditionalProperties {
			require.Equal(t, cmp.Or(named[name], goType), goType, "two types are named %s; add one to schemaNames", name)
			named[name] = goType
		}
		return name
	}
	var source jsonschema.Reflector
	require.NoError(t, source.AddGoComments(reflect.TypeFor[Handler]().PkgPath(), "../..", jsonschema.WithFullComment()))
	g.LookupComment = func(goType reflect.Type, field string) string {
		key := strings.TrimSuffix(goType.PkgPath()+"."+goType.Name()+"."+field, ".")
		return descriptionOf(source.CommentMap[key], cmp.Or(field, goType.Name()))
	}
	return g
}

// descriptionOf turns the first paragraph of a comment into sentences without the Go name.
func descriptionOf(comment, name string) string {
	text, _, _ := strings.Cut(comment, "\n\n")
	text = strings.ReplaceAll(text, "\n", " ")
	subject := regexp.MustCompile("^" + name + " (is|are|has|holds|lists|describes|reports|says) ").FindString(text)
	isSentence := subject == "" && strings.HasSuffix(text, ".")
	if text == "" || isSentence {
		return text
	}
	text = strings.TrimSuffix(text[len(subject):], ".")
	return strings.ToUpper(text[:1]) + text[1:] + "."
}

// scalarSchema describes the types whose JSON does not follow from their kind.
func scalarSchema(goType reflect.Type) *jsonschema.Schema {
	switch {
	case goType == reflect.TypeFor[apicode.Code]():
		return &jsonschema.Schema{Ref: schemaPrefix + "ErrorCode"}
	case goType == reflect.TypeFor[json.Number]():
		return &jsonschema.Schema{Type: "integer"}
	case goType != reflect.TypeFor[time.Time]() && goType.Implements(reflect.TypeFor[encoding.TextMarshaler]()):
		return &jsonschema.Schema{Type: "string"}
	case goType.Kind() == reflect.Slice && goType.Name() != "" && goType.Elem().Kind() == reflect.String:
		return &jsonschema.Schema{Type: "array", Items: &jsonschema.Schema{Type: "string"}}
	}
	return nil
}

// strict returns a generator for requests, which may have no unknown fields.
func (g *schemaGenerator) strict() *jsonschema.Reflector {
	r := g.Reflector
	r.AllowAdditionalProperties = false
	r.Namer = func(goType reflect.Type) string { return schemaNames[goType.String()] }
	return &r
}

// addRequest describes a body as route.Request.ParseBody accepts it.
func (g *schemaGenerator) addRequest(name string, accepted route.Parameters) {
	s := &jsonschema.Schema{Type: "object", AdditionalProperties: jsonschema.FalseSchema}
	if names := accepted.Names(); len(names) > 0 {
		r := g.strict()
		r.ExpandedStruct = true
		s = r.ReflectFromType(accepted[names[0]].Request)
		s.Version, s.ID, s.Definitions = "", "", nil
		s.Description = "" // The operation has the description.
		s.Required = slices.DeleteFunc(names, func(name string) bool { return !accepted[name].InEveryJSON })
	}
	for field, property := range s.Properties.FromOldest() {
		switch {
		case accepted[field].List:
			*property = jsonschema.Schema{Ref: schemaPrefix + "Strings", Description: property.Description}
		case property.Type == "string" && property.Enum == nil && property.Format == "":
			property.MinLength = new(uint64(1))
		}
	}
	g.schemas[name] = s
}

// addScanReport describes the upload of a scan, in which null stands for an absent field.
func (g *schemaGenerator) addScanReport() {
	for name, s := range g.strict().Reflect(scan.Report{}).Definitions {
		for field, property := range s.Properties.FromOldest() {
			if !slices.Contains(s.Required, field) && property.Ref == "" { // A reference has no type to extend.
				allowNull(property)
			}
		}
		g.schemas[name] = s
	}
}

// allowNull uses a list of types, from which generators make better clients than from "oneOf".
func allowNull(s *jsonschema.Schema) {
	s.Extras = map[string]any{"type": []string{s.Type, "null"}}
	s.Type = ""
}

// render returns the schemas as YAML, with one line for each property.
func (g *schemaGenerator) render(t *testing.T) string {
	for _, s := range g.schemas {
		for _, property := range s.Properties.FromOldest() {
			if isNullable := len(property.OneOf) > 0; isNullable {
				*property = *property.OneOf[0]
				allowNull(property)
			}
		}
	}
	encoded, err := json.Marshal(g.schemas)
	require.NoError(t, err)
	var document yaml.Node
	require.NoError(t, yaml.Unmarshal([]byte(strings.ReplaceAll(string(encoded), "#/$defs/", schemaPrefix)), &document))
	var setStyle func(n *yaml.Node, depth int)
	setStyle = func(n *yaml.Node, depth int) {
		n.Style = 0
		if n.Kind == yaml.SequenceNode || (n.Kind == yaml.MappingNode && depth > 3) {
			n.Style = yaml.FlowStyle
		}
		for _, child := range n.Content {
			setStyle(child, depth+1)
		}
	}
	setStyle(&document, 0)
	var text strings.Builder
	encoder := yaml.NewEncoder(&text)
	encoder.SetIndent(2)
	require.NoError(t, encoder.Encode(&document))
	return regexp.MustCompile("(?m)^.").ReplaceAllString(text.String(), "    $0")
}
