package buildtest

import (
	"slices"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/images/running"
)

// Pull is one client's attempt to pull an image.
type Pull struct {
	Time      time.Time
	User      string
	Tag       string    // "" for a pull by digest
	Requested *Manifest // an image or an index
	// Platform is the platform of an index that the client has then requested. It is nil for an
	// image, and if the client already had the platform.
	Platform  *Manifest
	IsRefused bool // the request for Platform was refused
}

// Use adds pulls to the record, and reports what each environment runs. The caller passes the new
// pulls, which Use returns, to its audit trail.
func (h *History) Use(pulls int) []Pull {
	for range pulls {
		p := Pull{Time: h.store.Now(), User: pick(h, []string{"", "ann", "bob", "robot:node"})}
		p.Requested, p.Tag = h.pickReference()
		if p.Requested.Image == nil && h.random.IntN(4) > 0 {
			p.Platform = pick(h, p.Requested.Platforms)
			p.IsRefused = h.random.IntN(4) == 0
		}
		h.Pulls = append(h.Pulls, p)
	}
	h.deployments = nil
	for _, environment := range []string{"production", "staging"} {
		report := running.Report{Environment: environment}
		for range 3 {
			m, tag := h.pickReference()
			image := running.Image{Repository: m.Repository, Reference: string(m.Digest)}
			if tag != "" {
				image.Reference = tag
			}
			report.Images = append(report.Images, image)
			h.deployments = append(h.deployments, deployment{environment, m})
		}
		h.logf("%s runs %v", environment, report.Images)
		require.NoError(h.t, running.Replace(h.t.Context(), h.store, report))
		_, err := running.Confirm(h.t.Context(), h.store, environment)
		require.NoError(h.t, err)
	}
	return h.Pulls[len(h.Pulls)-pulls:]
}

type deployment struct {
	environment string
	manifest    *Manifest
}

// pickReference returns a live manifest, often with one of its tags.
func (h *History) pickReference() (_ *Manifest, tag string) {
	if t := pick(h, h.Tags); t.Current() != nil && h.random.IntN(3) > 0 {
		return t.Current(), t.Name
	}
	return h.pickManifest(func(m *Manifest) bool { return m.State == Live }), ""
}

// EnvironmentsOf returns the sorted environments that run a manifest, an index that lists it, or
// one of its platforms. It is valid from Use until the next Play, which may move a reported tag.
func (h *History) EnvironmentsOf(m *Manifest) (names []string) {
	for _, d := range h.deployments {
		if d.manifest == m || slices.Contains(d.manifest.Platforms, m) || slices.Contains(m.Platforms, d.manifest) {
			names = append(names, d.environment)
		}
	}
	return slices.Compact(names)
}

// TagsOf returns the sorted tags that lead to a manifest, directly or through an index.
func (h *History) TagsOf(m *Manifest) (names []string) {
	for _, t := range h.Tags {
		if now := t.Current(); now != nil && (now == m || slices.Contains(now.Platforms, m)) {
			names = append(names, t.Name)
		}
	}
	slices.Sort(names)
	return names
}

// Uses returns the live and restorable copies of a manifest and of its platforms, and the images
// that continue one of them. An index counts as a copy only if it has the same digest.
func (h *History) Uses(of *Manifest) (copies, descendants []*Manifest) {
	for _, m := range h.Manifests {
		// A build from a warm cache differs only in its author and times.
		repeats := func(other *Manifest) bool { return m.Image != nil && m.Image.Stage == other.Image.Stage }
		continues := func(base *Manifest) bool { return m.Image != nil && m.Image.Continues(base.Image) }
		switch {
		case m.State == Erased:
		case m.Digest == of.Digest, slices.ContainsFunc(of.Images(), repeats):
			copies = append(copies, m)
		case slices.ContainsFunc(of.Images(), continues):
			descendants = append(descendants, m)
		}
	}
	return copies, descendants
}

// IsPastRestoring reports whether a deleted manifest's restore period has ended, so that the
// collection of its blobs may have begun.
func (h *History) IsPastRestoring(m *Manifest) bool {
	until, err := h.store.RestorableUntil(h.t.Context(), m.Repository, m.Digest)
	require.NoError(h.t, err)
	return m.State == Restorable && until.Before(h.store.Now())
}
