package web

import (
	"bytes"
	"encoding/json"

	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/images/db"
	"github.com/elliptics-registry/elliptics-registry/internal/server/web/inspect"
)

// rawManifest is a manifest whose JSON a page shows.
type rawManifest struct {
	*images.Manifest
	Title string
}

func rawManifests(t *inspect.Target) []rawManifest {
	list := []rawManifest{{t.Manifest, "Raw manifest"}}
	if db.IsIndex(t.Manifest.MediaType) {
		list[0].Title = "Raw index"
	}
	if t.Child != nil {
		list = append(list, rawManifest{t.Child, "Raw manifest of " + inspect.SelectedName(t.Platforms)})
	}
	return list
}

const (
	maxRawManifest = 64 << 10 // in bytes
	maxIndented    = 4 << 20  // limits the product of a manifest's size and its possible depth
)

// Text returns the manifest's JSON, or "" if it is too large for a page.
func (m rawManifest) Text() string {
	if len(m.Content) > maxRawManifest {
		return ""
	}
	// Indentation multiplies the size of deeply nested JSON.
	possibleDepth := bytes.Count(m.Content, []byte("{")) + bytes.Count(m.Content, []byte("["))
	var indented bytes.Buffer
	if possibleDepth > maxIndented/max(len(m.Content), 1) || json.Indent(&indented, m.Content, "", "  ") != nil {
		return string(m.Content)
	}
	return indented.String()
}
