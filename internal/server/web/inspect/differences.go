package inspect

import (
	"context"
	"encoding/json"
	"fmt"
	"maps"
	"reflect"
	"slices"
	"strings"

	"github.com/elliptics-registry/elliptics-registry/internal/images"
)

// Difference describes a name whose values differ. A value is absent if that image lacks the name.
//
// It describes a package or a field whose value differs between two images. From or To is "" if the
// corresponding image lacks it.
type Difference struct {
	Name string `json:"name"`
	From string `json:"from,omitempty"`
	To   string `json:"to,omitempty"`
}

// DocumentDifferences says where the JSON of two images differs, whose digests must not be equal.
// It examines the configurations, the manifests, and the indexes, and stops at the first that
// differ, because each contains the digest of the previous one.
func (in *Inspector) DocumentDifferences(ctx context.Context, from, to *Target) ([]Difference, error) {
	var documents [2]map[string]any
	for i, t := range []*Target{from, to} {
		var config any
		if t.Image.HasImageConfig() {
			if err := in.decodeBlob(ctx, t.Repository, t.Image.Config.Digest, &config); err != nil {
				return nil, err
			}
		}
		documents[i] = map[string]any{"configuration": config, "manifest": decoded(t.Manifest)}
		if t.Child != nil {
			documents[i]["index"] = documents[i]["manifest"]
			documents[i]["manifest"] = decoded(t.Child)
		}
	}
	for _, name := range []string{"configuration", "manifest", "index"} {
		if list := differingValues(name, documents[0][name], documents[1][name], maxDepth); len(list) > 0 {
			return list, nil
		}
	}
	return []Difference{{Name: "formatting of the manifest", From: string(from.Digest), To: string(to.Digest)}}, nil
}

// decoded returns nil for a manifest that exceeds the limits.
func decoded(m *images.Manifest) (document any) {
	_ = decodeJSON(m.Content, &document, MaxManifestEntries)
	return document
}

// maxDepth limits the length of the names, which repeat their parents' names.
const maxDepth = 4

// differingValues names the members of two decoded JSON values that differ.
func differingValues(name string, from, to any, depth int) (list []Difference) {
	if reflect.DeepEqual(from, to) {
		return nil
	}
	before, after := members(from), members(to)
	if depth > 0 && before != nil && after != nil {
		keys := slices.AppendSeq(slices.Collect(maps.Keys(before)), maps.Keys(after))
		slices.Sort(keys)
		for _, key := range slices.Compact(keys) {
			list = append(list, differingValues(fmt.Sprintf("%s%.100s", name, key), before[key], after[key], depth-1)...)
		}
	}
	if len(list) == 0 {
		return []Difference{{Name: name, From: fmt.Sprintf("%.1000s", jsonText(from)), To: fmt.Sprintf("%.1000s", jsonText(to))}}
	}
	return list
}

// members returns the members of an object or an array by their selectors, such as ".os" or "[0]".
func members(value any) map[string]any {
	all := make(map[string]any)
	switch value := value.(type) {
	case map[string]any:
		for key, member := range value {
			all["."+key] = member
		}
	case []any:
		for i, member := range value {
			all[fmt.Sprintf("[%d]", i)] = member
		}
	default:
		return nil
	}
	return all
}

// jsonText encodes a decoded JSON value again, with sorted keys. It returns "" for null.
func jsonText(value any) string {
	if value == nil {
		return ""
	}
	var text strings.Builder
	e := json.NewEncoder(&text)
	e.SetEscapeHTML(false)
	_ = e.Encode(value) // cannot fail for a decoded value
	return strings.TrimSpace(text.String())
}
