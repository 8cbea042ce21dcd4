package web

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"strings"
	"time"

	"github.com/opencontainers/go-digest"
	"golang.org/x/sync/errgroup"

	"github.com/elliptics-registry/elliptics-registry/internal/images"
)

// Comparison says what is different in two images.
type Comparison struct {
	From Compared `json:"from"`
	To   Compared `json:"to"`
	// Platforms are those of To, if it is an index.
	Platforms []Platform `json:"platforms,omitempty"`
	// New are the bytes of To that a pull transfers where From is already.
	New int64 `json:"new"`
	// Both begin or end with SameLayers layers. Layers are those between, side by side.
	SameLayers int          `json:"same_layers"`
	Layers     []LayerPair  `json:"layers"`
	Packages   []Difference `json:"packages"`
	Config     []Difference `json:"config"` // and labels and annotations
}

// Compared is one of two images.
type Compared struct {
	Repository string        `json:"repository"`
	Tag        string        `json:"tag,omitempty"`
	Digest     digest.Digest `json:"digest"`
	Platform   string        `json:"platform,omitempty"`
	Bytes      int64         `json:"bytes"`
	Pushed     time.Time     `json:"pushed"`
	SBOM       digest.Digest `json:"sbom,omitempty"` // "": the packages are unknown
}

// Reference names the image in addresses of pages.
func (c *Compared) Reference() string {
	return (&target{repository: c.Repository, tag: c.Tag, digest: c.Digest}).reference()
}

// LayerPair are the layers of two images at the same place. One of them may have none.
type LayerPair struct {
	From *Layer `json:"from,omitempty"`
	To   *Layer `json:"to,omitempty"`
}

// Difference is something with different values in two images; "" if one has none.
type Difference struct {
	Name string `json:"name"`
	From string `json:"from,omitempty"`
	To   string `json:"to,omitempty"`
}

// side is what is read of one of two images.
type side struct {
	Compared
	*target
	layers   []Layer
	fields   map[string]string
	packages map[string]string
}

func (h *Handler) compare(r *request) (*page, error) {
	var sides [2]side
	g, ctx := errgroup.WithContext(r.Context())
	for i, reference := range []string{r.query("from"), r.query("to")} {
		t, err := h.target(r, r.completed(reference), r.query("platform"))
		switch {
		case errors.Is(err, images.ErrTagUnknown), errors.Is(err, images.ErrManifestUnknown):
			return nil, notFound("There is no image " + reference + " to compare with.")
		case err != nil:
			return nil, err
		}
		g.Go(func() (err error) { sides[i], err = h.side(ctx, t); return err })
	}
	if err := g.Wait(); err != nil {
		return nil, err
	}
	from, to := &sides[0], &sides[1]
	v := &Comparison{
		From: from.Compared, To: to.Compared, Platforms: to.platforms,
		Packages: []Difference{}, Config: differences(from.fields, to.fields),
	}
	v.SameLayers, v.Layers = pairs(from.layers, to.layers)
	for _, l := range to.layers {
		if !slices.ContainsFunc(from.layers, func(o Layer) bool { return o.Digest == l.Digest }) {
			v.New += l.Bytes
		}
	}
	if from.SBOM != "" && to.SBOM != "" {
		v.Packages = differences(from.packages, to.packages)
	}
	return &page{Title: "Compare " + from.reference() + " and " + to.reference(), Section: "repositories", template: "compare.html", view: v}, nil
}

// completed adds the repository of a form to a tag or a digest.
func (r *request) completed(reference string) string {
	reference = strings.TrimSpace(reference)
	switch repository := r.query("repository"); {
	case repository == "" || reference == "":
		return reference
	case digest.Digest(reference).Validate() == nil:
		return repository + "@" + reference
	case !strings.ContainsAny(reference, ":@"):
		return repository + ":" + reference
	}
	return reference
}

// side reads an image to compare.
func (h *Handler) side(ctx context.Context, t *target) (s side, err error) {
	config, _ := h.readConfig(ctx, t.repository, t.image)
	s = side{
		Compared: Compared{Repository: t.repository, Tag: t.tag, Digest: t.digest, Platform: platformName(&config.Platform), Bytes: t.image.size(), Pushed: t.manifest.Pushed},
		target:   t, layers: layersOf(t.image, config), fields: make(map[string]string), packages: make(map[string]string),
	}
	for _, f := range slices.Concat(annotate(t.parsed.Annotations, t.image.Annotations, config.Config.Labels), fields(config)) {
		s.fields[f.Name] = f.Value
	}
	sboms, err := h.sboms(ctx, t)
	if err != nil || len(sboms) == 0 {
		return s, err
	}
	doc, err := h.readDocument(ctx, t.repository, sboms[0].Digest)
	if isUnreadable(err) {
		return s, nil
	}
	if err != nil {
		return s, err
	}
	s.SBOM = sboms[0].Digest
	for _, p := range doc.Packages { // by name, then by version
		name := p.Name
		if p.Type != "" {
			name += " (" + p.Type + ")"
		}
		if s.packages[name] != "" {
			s.packages[name] += ", "
		}
		s.packages[name] += cmp.Or(p.Version, "no version")
	}
	return s, nil
}

// pairs puts the layers of two images side by side, without those that both begin or end
// with.
func pairs(from, to []Layer) (same int, list []LayerPair) {
	list = []LayerPair{}
	for len(from) > 0 && len(to) > 0 && from[0].Digest == to[0].Digest {
		from, to, same = from[1:], to[1:], same+1
	}
	for len(from) > 0 && len(to) > 0 && from[len(from)-1].Digest == to[len(to)-1].Digest {
		from, to, same = from[:len(from)-1], to[:len(to)-1], same+1
	}
	for i := range max(len(from), len(to)) {
		var pair LayerPair
		if i < len(from) {
			pair.From = &from[i]
		}
		if i < len(to) {
			pair.To = &to[i]
		}
		list = append(list, pair)
	}
	return same, list
}

// differences lists the names that do not have the same value in both.
func differences(from, to map[string]string) []Difference {
	list := []Difference{}
	for name, value := range from {
		if to[name] != value {
			list = append(list, Difference{name, value, to[name]})
		}
	}
	for name, value := range to {
		if _, known := from[name]; !known {
			list = append(list, Difference{Name: name, To: value})
		}
	}
	slices.SortFunc(list, func(a, b Difference) int { return strings.Compare(a.Name, b.Name) })
	return list
}
