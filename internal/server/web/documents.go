package web

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"strings"

	"github.com/opencontainers/go-digest"

	"github.com/elliptics-registry/elliptics-registry/internal/formats/sbom"
	"github.com/elliptics-registry/elliptics-registry/internal/images"
)

// Document is an SBOM, or says how an image was built.
type Document struct {
	Kind   string        `json:"kind"`   // "SBOM" or "provenance"
	Digest digest.Digest `json:"digest"` // of the file
	Bytes  int64         `json:"bytes"`
	Format string        `json:"format,omitempty"` // of an SBOM: "SPDX" or "CycloneDX"; "" if its types do not say it
}

// maxDocuments bounds the documents of an artifact that are remembered.
const maxDocuments = 8

// documents lists the documents of an artifact. BuildKit, cosign, and oras say in
// different places what they are.
func documents(m *manifest) (list []Document) {
	for i := range m.Layers {
		l := &m.Layers[i]
		said := strings.ToLower(cmp.Or(l.Annotations["in-toto.io/predicate-type"], l.Annotations["predicateType"], m.Annotations["dev.sigstore.bundle.predicateType"], l.MediaType))
		kind := ""
		switch {
		case strings.Contains(said, "slsa.dev/provenance"):
			kind = kindProvenance
		case kindOf(said) == kindSBOM, i == 0 && m.ArtifactType != "" && kindOf(m.ArtifactType) == kindSBOM:
			kind = kindSBOM
		}
		if kind != "" && len(list) < maxDocuments {
			d := Document{Kind: kind, Digest: l.Digest, Bytes: l.Size}
			for _, format := range []string{"SPDX", "CycloneDX"} {
				if kind == kindSBOM && strings.Contains(said+m.ArtifactType, strings.ToLower(format)) {
					d.Format = format
				}
			}
			list = append(list, d)
		}
	}
	return list
}

// Provenance is where and how an image was built, as whoever pushed it says.
type Provenance struct {
	sbom.Provenance
	// Link and BuilderLink say that the source and the builder are addresses of pages.
	Link, BuilderLink bool `json:"-"`
}

// provenance reads where an image comes from; nil if nothing says so.
func (h *Handler) provenance(ctx context.Context, repository string, attached []Attached) *Provenance {
	for _, a := range attached {
		for _, d := range a.Documents {
			if d.Kind != kindProvenance {
				continue
			}
			doc, err := h.readDocument(ctx, repository, d.Digest)
			if err == nil && doc.Provenance != (sbom.Provenance{}) {
				return &Provenance{doc.Provenance, isPage(doc.Source), isPage(doc.Builder)}
			}
			return nil
		}
	}
	return nil
}

// readDocument reads an SBOM or provenance. Few are read at a time, since they may be
// large.
func (h *Handler) readDocument(ctx context.Context, repository string, d digest.Digest) (*sbom.Document, error) {
	select {
	case h.reading <- struct{}{}:
		defer func() { <-h.reading }()
	case <-ctx.Done():
		return nil, ctx.Err()
	}
	blob, err := h.opt.Images.Blob(ctx, repository, d)
	if err != nil {
		return nil, err
	}
	content := blob.Reader(ctx, 0, -1)
	doc, err := sbom.Read(content)
	return doc, errors.Join(err, content.Close())
}

// isUnreadable reports whether it is the document's fault that it cannot be read.
func isUnreadable(err error) bool {
	return errors.Is(err, sbom.ErrInvalid) || errors.Is(err, sbom.ErrTooLarge) || errors.Is(err, images.ErrBlobUnknown)
}

// Packages lists what is in an image, according to an SBOM.
type Packages struct {
	Repository string        `json:"repository"`
	Tag        string        `json:"tag,omitempty"`
	Digest     digest.Digest `json:"digest"`             // of the image, also if the tag points to an index
	Platform   string        `json:"platform,omitempty"` // of the image
	Platforms  []Platform    `json:"platforms,omitempty"`
	// SBOMs are those of the image; Selected is the one that is shown.
	SBOMs    []Document    `json:"sboms"`
	Selected digest.Digest `json:"selected,omitempty"`
	Format   string        `json:"format,omitempty"` // as in "SPDX 2.3"
	Search   string        `json:"search,omitempty"`
	// Packages are those that match, by name.
	Packages []sbom.Package `json:"packages"`
	Problem  string         `json:"problem,omitempty"` // why the SBOM could not be read
}

// shownPackages bounds the lines of the page.
const shownPackages = 1000

// Reference names the image in addresses of pages.
func (p *Packages) Reference() string {
	return (&target{repository: p.Repository, tag: p.Tag, digest: p.Digest}).reference()
}

// Shown are the packages on the page.
func (p *Packages) Shown() []sbom.Package { return p.Packages[:min(len(p.Packages), shownPackages)] }

func (h *Handler) packages(r *request) (*page, error) {
	t, err := h.target(r, r.PathValue("reference"), r.query("platform"))
	if err != nil {
		return nil, err
	}
	v := &Packages{
		Repository: t.repository, Tag: t.tag, Digest: cmp.Or(t.shown, t.digest), Platforms: t.platforms,
		Search: strings.ToLower(strings.TrimSpace(r.query("q"))), SBOMs: []Document{}, Packages: []sbom.Package{},
	}
	v.Platform = selectedName(t.platforms)
	if v.SBOMs, err = h.sboms(r.Context(), t); err != nil {
		return nil, err
	}
	for _, d := range v.SBOMs {
		if v.Selected == "" || string(d.Digest) == r.query("sbom") {
			v.Selected = d.Digest
		}
	}
	if v.Selected != "" {
		doc, err := h.readDocument(r.Context(), t.repository, v.Selected)
		switch {
		case isUnreadable(err):
			v.Problem = err.Error()
		case err != nil:
			return nil, err
		default:
			words := strings.Fields(v.Search)
			v.Format, v.Packages = doc.Format, slices.DeleteFunc(doc.Packages, func(p sbom.Package) bool {
				line := strings.ToLower(strings.Join([]string{p.Name, p.Version, p.Type, p.License}, " "))
				return slices.ContainsFunc(words, func(w string) bool { return !strings.Contains(line, w) })
			})
		}
	}
	return &page{Title: "Packages of " + t.reference(), Section: "repositories", template: "packages.html", view: v}, nil
}

// sboms lists the SBOMs of an image; an SBOM has itself.
func (h *Handler) sboms(ctx context.Context, t *target) ([]Document, error) {
	attached, err := h.attachments(ctx, t)
	list := documents(t.image)
	for _, a := range attached {
		list = append(list, a.Documents...)
	}
	return slices.DeleteFunc(list, func(d Document) bool { return d.Kind != kindSBOM }), err
}
