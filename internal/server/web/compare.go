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
	"golang.org/x/sync/errgroup"

	"github.com/elliptics-registry/elliptics-registry/internal/formats/sbom"
	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/server/web/display"
	"github.com/elliptics-registry/elliptics-registry/internal/server/web/inspect"
	"github.com/elliptics-registry/elliptics-registry/internal/server/web/route"
)

// ComparedPair describes the two images of a comparison.
type ComparedPair struct {
	From      Compared           `json:"from"`
	To        Compared           `json:"to"`
	Platforms []inspect.Platform `json:"platforms,omitempty"` // the platforms of the second image, if it is an index
	// The platforms of both images. Absent unless one of them is an index.
	PlatformChanges []inspect.PlatformChange `json:"platform_changes,omitempty"`
	HasFiles        bool                     `json:"-"` // both are container images
	Requested       string                   `json:"-"` // the query parameter "platform"
}

// Comparison describes the differences between two images. An empty list means no differences only
// if its flag, such as layers_compared, is true.
type Comparison struct {
	ComparedPair
	New int64 `json:"new"` // the bytes that a client with the first image must pull to get the second
	// SameLayers is the number of layers that both images have, wherever they lie. Layers lists the
	// remaining layers in pairs.
	SameLayers int          `json:"same_layers"`
	Layers     []LayerPair  `json:"layers"` // the layers that only one image has
	Steps      []Step       `json:"steps"`  // all steps of both builds
	Packages   []Difference `json:"packages"`
	Config     []Difference `json:"config"` // the differences in the configurations, labels, and annotations
	// Where the images' JSON differs, if their digests differ but their steps and config do not.
	Other []Difference `json:"other,omitempty"`
	// The differences between the vulnerabilities of the two images. They are absent if either side
	// is an artifact, or if the registry has never scanned any image.
	Findings *FindingChanges `json:"findings,omitempty"`
	// These flags tell whether the layers, the packages, and the configurations were compared. A
	// flag is false if that data could not be read completely for one of the images. If a flag is
	// false, an empty list of differences does not mean that the images are equal.
	LayersCompared   bool            `json:"layers_compared"`
	PackagesCompared bool            `json:"packages_compared"`
	ConfigCompared   bool            `json:"config_compared"`
	Notices          display.Notices `json:"notices,omitempty"` // says what was cut or could not be read
}

// Compared describes one side of a comparison.
type Compared struct {
	Repository string        `json:"repository"`
	Tag        string        `json:"tag,omitempty"`
	Digest     digest.Digest `json:"digest"`
	Platform   string        `json:"platform,omitempty"`
	Bytes      int64         `json:"bytes"`
	Pushed     time.Time     `json:"pushed"`
	SBOM       digest.Digest `json:"sbom,omitempty"` // empty if no SBOM was read completely
	Packages   int           `json:"-"`              // the number of packages that the image's SBOM lists
}

// Reference returns the image's name for use in links.
func (c Compared) Reference() string {
	return (&inspect.Target{Repository: c.Repository, Tag: c.Tag, Digest: c.Digest}).Reference()
}

// LayerPair describes the layers that the two images have in the same place.
//
// Either layer may be nil.
type LayerPair struct {
	From *inspect.Layer `json:"from,omitempty"`
	To   *inspect.Layer `json:"to,omitempty"`
}

// Difference is a row in a table of differences.
type Difference = inspect.Difference

// side is the data of one image in a comparison.
type side struct {
	*inspect.Target
	view  *Compared
	steps []inspect.Layer
	// These maps hold the values of the image's settings, those of its labels and annotations, and
	// the versions of its packages, by name. Each map is nil if its data could not be read.
	settings, labels, packages map[string][]string
}

// comparedTargets resolves the two images of a comparison, for the same platform if both have it.
func (h *Handler) comparedTargets(r *route.Request) (from, to *inspect.Target, err error) {
	if r.Query("repository") != "" { // Only the form on an image's page sends this parameter.
		r.Origin = route.Origin{Page: link("image/", r.Query("to")) + "?platform=" + url.QueryEscape(r.Query("platform")), Form: "compare"}
	}
	resolve := func(field, platform string) (*inspect.Target, error) {
		t, err := h.target(r, h.completed(r, r.Query(field)), platform)
		if errors.Is(err, images.ErrTagUnknown) || errors.Is(err, images.ErrManifestUnknown) {
			err = route.NotFound("There is no image " + r.Query(field) + " to compare with.")
		}
		if err != nil {
			return nil, route.InField(field, err)
		}
		return t, nil
	}
	platform := r.Query("platform")
	if from, err = resolve("from", ""); err != nil {
		return nil, nil, err
	}
	if platform == "" {
		if to, err = resolve("to", ""); err != nil {
			return nil, nil, err
		}
		platform = inspect.CommonPlatform(h.platformChanges(r.Context(), from, to))
	}
	if to, err = resolve("to", platform); err != nil {
		return nil, nil, err
	}
	// The request may name the platform by a digest, which only one image has.
	from, err = resolve("from", h.inspector.PlatformOf(r.Context(), to).Name)
	return from, to, err
}

func (h *Handler) comparedPair(r *route.Request, from, to *inspect.Target) ComparedPair {
	describe := func(t *inspect.Target) Compared {
		platform := h.inspector.PlatformOf(r.Context(), t).Name
		return Compared{Repository: t.Repository, Tag: t.Tag, Digest: t.Digest, Platform: platform, Bytes: t.Image.Size(), Pushed: t.Manifest.Pushed}
	}
	return ComparedPair{
		From: describe(from), To: describe(to), Platforms: to.Platforms, PlatformChanges: h.platformChanges(r.Context(), from, to),
		HasFiles: from.Image.HasFiles() && to.Image.HasFiles(), Requested: r.Query("platform"),
	}
}

// platformChanges returns nil unless one of the images is an index.
func (h *Handler) platformChanges(ctx context.Context, from, to *inspect.Target) []inspect.PlatformChange {
	if len(from.Platforms)+len(to.Platforms) == 0 {
		return nil
	}
	platformsOf := func(t *inspect.Target) []inspect.Platform {
		if len(t.Platforms) > 0 {
			return t.Platforms
		}
		only := h.inspector.PlatformOf(ctx, t)
		only.Name = cmp.Or(only.Name, display.Short(t.Digest))
		return []inspect.Platform{only}
	}
	return inspect.ComparePlatforms(platformsOf(from), platformsOf(to))
}

// PlatformsThatAre returns the names of the platforms with a certain change.
func (p ComparedPair) PlatformsThatAre(change string) (names []string) {
	for _, c := range p.PlatformChanges {
		if c.Change == change {
			names = append(names, c.Name)
		}
	}
	return names
}

// ChangeOf returns the change of a platform of the second image, or "" if it is the same.
func (p ComparedPair) ChangeOf(name string) string {
	i := slices.IndexFunc(p.PlatformChanges, func(c inspect.PlatformChange) bool { return c.Name == name && c.Change != "same" })
	if i < 0 {
		return ""
	}
	return p.PlatformChanges[i].Change
}

func (p ComparedPair) platformsDiffer() bool {
	return len(p.PlatformsThatAre("same")) < len(p.PlatformChanges)
}

func comparisonNotices(from, to *inspect.Target) (notices display.Notices) {
	notices.Merge(slices.Concat(from.Notices, to.Notices))
	return notices
}

func (h *Handler) compare(r *route.Request) (*route.Page, error) {
	before, after, err := h.comparedTargets(r)
	if err != nil {
		return nil, err
	}
	v := &Comparison{ComparedPair: h.comparedPair(r, before, after), Layers: []LayerPair{}, Steps: []Step{}, Packages: []Difference{}, Config: []Difference{}}
	from, to := &side{Target: before, view: &v.From}, &side{Target: after, view: &v.To}
	g, ctx := errgroup.WithContext(r.Context())
	g.Go(func() error { return h.readSide(ctx, from) })
	g.Go(func() error { return h.readSide(ctx, to) })
	if err := g.Wait(); err != nil {
		return nil, err
	}
	if from.packages == nil || to.packages == nil {
		if err := h.useScannedPackages(r.Context(), from, to); err != nil {
			return nil, err
		}
	}
	v.LayersCompared = from.ImageWasRead() && to.ImageWasRead()
	v.PackagesCompared = from.packages != nil && to.packages != nil
	v.ConfigCompared = from.settings != nil && to.settings != nil
	v.Notices = comparisonNotices(before, after)
	hasSameSteps := v.LayersCompared && v.compareSteps(from.steps, to.steps)
	if v.ConfigCompared {
		v.Config = append(differences(from.settings, to.settings), differences(from.labels, to.labels)...)
		v.Config = display.FirstRows(v.Config, maxRows, "configuration differences", &v.Notices)
	}
	isExplained := from.Digest == to.Digest || (from.Shown == to.Shown && v.platformsDiffer())
	if !isExplained && hasSameSteps && v.ConfigCompared && len(v.Config) == 0 {
		if v.Other, err = h.inspector.DocumentDifferences(r.Context(), before, after); err != nil {
			return nil, err
		}
		v.Other = display.FirstRows(v.Other, maxRows, "other differences", &v.Notices)
	}
	if v.PackagesCompared {
		v.Packages = differences(from.packages, to.packages)
		if !r.WantsJSON() {
			v.Packages = display.FirstRows(v.Packages, maxRows, "package differences", &v.Notices)
		}
	}
	if err := h.compareFindings(r, v, before, after); err != nil {
		return nil, err
	}
	return &route.Page{Title: "Compare " + from.Reference() + " and " + to.Reference(), Section: "repositories", Template: "compare.html", View: v}, nil
}

// compareSteps fills in the layers and the steps, and reports whether all steps are the same.
func (v *Comparison) compareSteps(from, to []inspect.Layer) (areSame bool) {
	areSame = true
	steps := alignSteps(from, to)
	for _, step := range steps {
		areSame = areSame && step.isSame()
		switch {
		case cmp.Or(step.To, step.From).Digest == "":
		case step.isShared():
			v.SameLayers++
		default:
			v.Layers = append(v.Layers, step.LayerPair)
		}
	}
	v.Layers = display.FirstRows(v.Layers, maxRows, "differing layers", &v.Notices)
	v.Steps = display.FirstRows(steps, maxRows, "build steps", &v.Notices)
	v.New = missingBytes(from, to)
	return areSame
}

// readSide reads the steps, configuration, and packages of one of the two compared images. For
// anything that it cannot read, it adds a notice.
func (h *Handler) readSide(ctx context.Context, s *side) error {
	config, err := h.inspector.ReadConfig(ctx, s.Repository, s.Image)
	s.steps = inspect.StepsOf(s.Image, &config.Image)
	if err != nil {
		s.Notices.Add("The configuration of %s was not read, because %s.", s.Reference(), inspect.WhyUnreadable(err))
	} else if s.ImageWasRead() && s.Parsed.Problem == nil {
		settings := inspect.ConfigFields(config)
		if s.Image.Config != nil && !s.Image.HasImageConfig() {
			settings = append(settings, inspect.Field{Name: "Configuration digest", Value: string(s.Image.Config.Digest)})
		}
		s.settings = valuesByName(settings)
		s.labels = valuesByName(slices.Concat(inspect.Annotate(s.Parsed.Annotations), inspect.Annotate(s.Image.Annotations), inspect.Annotate(config.Config.Labels)))
	}
	return h.readPackages(ctx, s)
}

// valuesByName keeps all distinct values of a name, such as that of a label and that of an
// annotation, so that the comparison notices a change in any of them.
func valuesByName(list []inspect.Field) map[string][]string {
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

// differences lists the names whose values differ, sorted by name.
func differences(from, to map[string][]string) []Difference {
	list := []Difference{}
	for name, values := range from {
		if !slices.Equal(values, to[name]) {
			list = append(list, Difference{Name: name, From: strings.Join(values, ", "), To: strings.Join(to[name], ", ")})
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
