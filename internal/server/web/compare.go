package web

import (
	"cmp"
	"context"
	"errors"
	"net/url"
	"slices"
	"strings"
	"time"

	"github.com/opencontainers/go-digest"
	v1 "github.com/opencontainers/image-spec/specs-go/v1"
	"golang.org/x/sync/errgroup"

	"github.com/elliptics-registry/elliptics-registry/internal/formats/sbom"
	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/server/web/display"
	"github.com/elliptics-registry/elliptics-registry/internal/server/web/inspect"
	"github.com/elliptics-registry/elliptics-registry/internal/server/web/route"
)

// Comparison is the page with the differences between two images.
type Comparison struct {
	From Compared `json:"from"`
	To   Compared `json:"to"`
	// Platforms lists the platforms of To, if To is an index.
	Platforms []inspect.Platform `json:"platforms,omitempty"`
	// New is the number of bytes that a client must download to pull the image To if it already has
	// the image From.
	New int64 `json:"new"`
	// SameLayers is the number of layers that the two images have in common at the start and at the
	// end of their layer lists. Layers lists the remaining layers in pairs.
	SameLayers int          `json:"same_layers"`
	Layers     []LayerPair  `json:"layers"`
	Packages   []Difference `json:"packages"`
	Config     []Difference `json:"config"` // the differences in the configurations, labels, and annotations
	// Findings holds the differences between the vulnerabilities of the two images. It is nil if
	// either side is an artifact, or if the registry has never scanned any image.
	Findings *FindingChanges `json:"findings,omitempty"`
	// These flags tell whether the layers, the packages, and the configurations were compared. A
	// flag is false if that data could not be read completely for one of the images. If a flag is
	// false, an empty list of differences does not mean that the images are equal.
	LayersCompared   bool            `json:"layers_compared"`
	PackagesCompared bool            `json:"packages_compared"`
	ConfigCompared   bool            `json:"config_compared"`
	Notices          display.Notices `json:"notices,omitempty"`
}

// Compared is one image of a comparison.
type Compared struct {
	Repository string        `json:"repository"`
	Tag        string        `json:"tag,omitempty"`
	Digest     digest.Digest `json:"digest"`
	Platform   string        `json:"platform,omitempty"`
	Bytes      int64         `json:"bytes"`
	Pushed     time.Time     `json:"pushed"`
	SBOM       digest.Digest `json:"sbom,omitempty"` // "" if no SBOM was read completely
	Packages   int           `json:"-"`              // the number of packages that the image's SBOM lists
}

// Reference returns the image's name for use in links.
func (c *Compared) Reference() string {
	return (&inspect.Target{Repository: c.Repository, Tag: c.Tag, Digest: c.Digest}).Reference()
}

// LayerPair contains the layers that the two compared images have at the same position. Either
// layer may be nil.
type LayerPair struct {
	From *inspect.Layer `json:"from,omitempty"`
	To   *inspect.Layer `json:"to,omitempty"`
}

// Difference describes a package or a configuration field whose value differs between the two
// compared images. From or To is "" if the corresponding image lacks the package or field.
type Difference struct {
	Name string `json:"name"`
	From string `json:"from,omitempty"`
	To   string `json:"to,omitempty"`
}

// side is the data of one image in a comparison.
type side struct {
	*inspect.Target
	view   Compared
	layers []inspect.Layer
	// fields maps the names of the image's configuration fields, labels, and annotations to their
	// values. packages maps the names of its packages to their versions. Each map is nil if its
	// data could not be read.
	fields, packages map[string][]string
}

func (h *Handler) compare(r *route.Request) (*route.Page, error) {
	var sides [2]side
	g, ctx := errgroup.WithContext(r.Context())
	if r.Query("repository") != "" { // Only the form on an image's page sends this parameter.
		r.Origin = route.Origin{Page: link("image/", r.Query("to")) + "?platform=" + url.QueryEscape(r.Query("platform")), Form: "compare"}
	}
	for i, field := range []string{"from", "to"} {
		reference := r.Query(field)
		t, err := h.target(r, completed(r, reference), r.Query("platform"))
		switch {
		case errors.Is(err, images.ErrTagUnknown), errors.Is(err, images.ErrManifestUnknown):
			return nil, route.InField(field, route.NotFound("There is no image "+reference+" to compare with."))
		case err != nil:
			return nil, route.InField(field, err)
		}
		g.Go(func() (err error) { sides[i], err = h.side(ctx, t); return err })
	}
	if err := g.Wait(); err != nil {
		return nil, err
	}
	from, to := &sides[0], &sides[1]
	if from.packages == nil || to.packages == nil {
		if err := h.useScannedPackages(r.Context(), from, to); err != nil {
			return nil, err
		}
	}
	v := &Comparison{
		From: from.view, To: to.view, Platforms: to.Platforms, Layers: []LayerPair{}, Packages: []Difference{}, Config: []Difference{},
		LayersCompared:   from.ImageWasRead() && to.ImageWasRead(),
		PackagesCompared: from.packages != nil && to.packages != nil,
		ConfigCompared:   from.fields != nil && to.fields != nil,
	}
	v.Notices.Merge(slices.Concat(from.Notices, to.Notices))
	if from.Digest != to.Digest && max(len(from.Platforms), len(to.Platforms)) > 1 {
		v.Notices.Add("Only one platform is compared at a time. The others may differ.")
	}
	if v.LayersCompared {
		v.SameLayers, v.Layers = pairs(from.layers, to.layers)
		v.Layers = display.FirstRows(v.Layers, maxRows, "differing layers", &v.Notices)
		v.New = missingBytes(from.layers, to.layers)
	}
	if v.ConfigCompared {
		v.Config = display.FirstRows(differences(from.fields, to.fields), maxRows, "configuration differences", &v.Notices)
	}
	if v.PackagesCompared {
		v.Packages = differences(from.packages, to.packages)
		if !r.WantsJSON() {
			v.Packages = display.FirstRows(v.Packages, maxRows, "package differences", &v.Notices)
		}
	}
	if err := h.compareFindings(r, v, from.Target, to.Target); err != nil {
		return nil, err
	}
	return &route.Page{Title: "Compare " + from.Reference() + " and " + to.Reference(), Section: "repositories", Template: "compare.html", View: v}, nil
}

// completed turns a bare tag or digest into a full reference, by prefixing it with the query
// parameter "repository". It returns any other reference as it is.
func completed(r *route.Request, reference string) string {
	reference = strings.TrimSpace(reference)
	switch repository := r.Query("repository"); {
	case repository == "" || reference == "":
		return reference
	case digest.Digest(reference).Validate() == nil:
		return repository + "@" + reference
	case !strings.ContainsAny(reference, ":@"):
		return repository + ":" + reference
	}
	return reference
}

// side reads the layers, configuration, and packages of t, which is one of the two compared images.
// For anything that it cannot read, it adds a message for the viewer to t.notices.
func (h *Handler) side(ctx context.Context, t *inspect.Target) (s side, err error) {
	config, err := h.inspector.ReadConfig(ctx, t.Repository, t.Image)
	s = side{
		view:   Compared{Repository: t.Repository, Tag: t.Tag, Digest: t.Digest, Platform: inspect.PlatformName(&config.Platform), Bytes: t.Image.Size(), Pushed: t.Manifest.Pushed},
		Target: t, layers: inspect.LayersOf(t.Image, config),
	}
	if err != nil {
		t.Notices.Add("The configuration of %s was not read, because %s.", t.Reference(), inspect.WhyUnreadable(err))
	} else if t.ImageWasRead() && t.Parsed.Problem == nil {
		s.fields = comparableFields(t, config)
	}
	return s, h.readPackages(ctx, &s)
}

// comparableFields returns the configuration fields, the labels, and the annotations of an image,
// by name. A name can have several values, for example as a label and as an annotation. All
// distinct values are kept, so that the comparison notices a change in any of them.
func comparableFields(t *inspect.Target, config *v1.Image) map[string][]string {
	list := slices.Concat(inspect.Annotate(t.Parsed.Annotations), inspect.Annotate(t.Image.Annotations), inspect.Annotate(config.Config.Labels), inspect.ConfigFields(config))
	if t.Image.Config != nil && !t.Image.HasImageConfig() {
		list = append(list, inspect.Field{Name: "Configuration digest", Value: string(t.Image.Config.Digest)})
	}
	values := make(map[string][]string)
	for _, f := range list {
		values[f.Name] = append(values[f.Name], cmp.Or(f.Value, `""`))
	}
	for name := range values {
		values[name] = slices.Compact(values[name])
	}
	return values
}

// readPackages fills in s.packages from the newest of the image's SBOMs that can be read
// completely. An incomplete SBOM is skipped, because the packages that it lacks would appear as
// added or removed.
func (h *Handler) readPackages(ctx context.Context, s *side) error {
	sboms, err := h.inspector.SBOMs(ctx, s.Target, &s.Notices)
	if err != nil {
		return err
	}
	for _, d := range sboms[:min(len(sboms), maxSBOMAttempts)] {
		doc, problem, err := h.inspector.ReadSBOM(ctx, s.Repository, d.Digest)
		if err != nil {
			return err
		}
		if doc == nil || doc.Incomplete != "" {
			if doc != nil {
				problem = doc.Incomplete
			}
			s.Notices.Add("The SBOM %s of %s was not compared, because %s.", display.Short(d.Digest), s.Reference(), problem)
			continue
		}
		if len(sboms) > 1 {
			s.Notices.Add("%s has %d SBOMs. Only %s was compared.", s.Reference(), len(sboms), display.Short(d.Digest))
		}
		s.view.SBOM = d.Digest
		s.setPackages(doc)
		break
	}
	return nil
}

func (s *side) setPackages(doc *sbom.Document) {
	s.view.Packages = len(doc.Packages)
	s.packages = make(map[string][]string)
	for _, p := range doc.Packages {
		name := p.Name
		if p.Type != "" {
			name += " (" + p.Type + ")"
		}
		s.packages[name] = append(s.packages[name], cmp.Or(p.Version, "no version"))
	}
}

// useScannedPackages takes the packages of both images from their scans, if both have one. A scan
// is never compared with an SBOM, because their tools name packages differently.
func (h *Handler) useScannedPackages(ctx context.Context, from, to *side) error {
	before, oldScanner, err := h.inspector.ScannedPackages(ctx, from.Target)
	if err != nil {
		return err
	}
	if before == nil {
		return nil
	}
	after, newScanner, err := h.inspector.ScannedPackages(ctx, to.Target)
	if err != nil {
		return err
	}
	if after == nil {
		return nil
	}
	from.setPackages(before)
	to.setPackages(after)
	scanners := strings.Join(slices.Compact([]string{oldScanner, newScanner}), " and ")
	to.Notices.Add("The packages come from the scans by %s, because an image has no complete SBOM.", scanners)
	return nil
}

// missingBytes returns the total size of the distinct layers that are in the second list but not in
// the first.
func missingBytes(from, to []inspect.Layer) (bytes int64) {
	present := make(map[digest.Digest]bool, len(from))
	for _, l := range from {
		present[l.Digest] = true
	}
	for _, l := range to {
		if !present[l.Digest] {
			present[l.Digest] = true
			bytes += l.Bytes
		}
	}
	return bytes
}

// pairs lines up the layers of two images for display. It skips the common prefix and the common
// suffix of the two lists, and pairs the remaining layers by position. It also returns the combined
// length of that prefix and suffix.
func pairs(from, to []inspect.Layer) (same int, list []LayerPair) {
	list = []LayerPair{}
	for len(from) > 0 && len(to) > 0 && from[0].Digest == to[0].Digest {
		from = from[1:]
		to = to[1:]
		same = same + 1
	}
	for len(from) > 0 && len(to) > 0 && from[len(from)-1].Digest == to[len(to)-1].Digest {
		from = from[:len(from)-1]
		to = to[:len(to)-1]
		same = same + 1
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

// differences lists the names whose values differ, sorted by name.
func differences(from, to map[string][]string) []Difference {
	list := []Difference{}
	for name, values := range from {
		if !slices.Equal(values, to[name]) {
			list = append(list, Difference{name, strings.Join(values, ", "), strings.Join(to[name], ", ")})
		}
	}
	for name, values := range to {
		if from[name] == nil {
			list = append(list, Difference{Name: name, To: strings.Join(values, ", ")})
		}
	}
	slices.SortFunc(list, func(a, b Difference) int { return strings.Compare(a.Name, b.Name) })
	return list
}
