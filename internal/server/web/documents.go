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
	"github.com/elliptics-registry/elliptics-registry/internal/images/scans"
	"github.com/elliptics-registry/elliptics-registry/internal/supplychain/signatures"
)

// Document is a file with an SBOM or with provenance.
type Document struct {
	Kind   string        `json:"kind"`   // "SBOM" or "provenance"
	Digest digest.Digest `json:"digest"` // the file's digest
	Bytes  int64         `json:"bytes"`
	Format string        `json:"format,omitempty"` // "SPDX" or "CycloneDX", if the media types declare it
}

// maxDocuments limits the number of SBOMs and provenance documents that are listed for one
// artifact. It also limits the number of provenance documents that one page tries to read.
const maxDocuments = 8

// listDocuments finds the layers of a manifest that are declared to be SBOMs or provenance, and
// stores them in a.documents. Call it after readSignatures, because a signed attestation may
// declare its type only inside the signed statement, which readSignatures decodes.
func (a *artifact) listDocuments(m *images.Manifest, parsed *manifest) {
	for i := range parsed.Layers {
		layer := &parsed.Layers[i]
		predicate := signatures.PredicateType(parsed.Annotations, layer)
		if predicate == "" && len(a.Signatures) > 0 {
			predicate = a.Signatures[0].Statement
		}
		declared := strings.ToLower(cmp.Or(predicate, layer.MediaType))
		d := Document{Digest: layer.Digest, Bytes: layer.Size}
		switch {
		case strings.Contains(declared, "slsa.dev/provenance"):
			d.Kind = kindProvenance
		case kindOf(declared) == kindSBOM, i == 0 && kindOf(m.ArtifactType) == kindSBOM:
			d.Kind = kindSBOM
			for _, format := range []string{"SPDX", "CycloneDX"} {
				if strings.Contains(declared+m.ArtifactType, strings.ToLower(format)) {
					d.Format = format
				}
			}
		case predicate == "" && a.kind == kindAttestation:
			a.notices.add("The attestation %s was not read, because it does not declare its predicate type.", short(m.Digest))
			continue
		default:
			continue
		}
		if len(a.documents) == maxDocuments {
			a.notices.add("Only %d of the documents in %s are listed.", maxDocuments, short(m.Digest))
			return
		}
		a.documents = append(a.documents, d)
	}
}

// documentsIn returns the distinct documents of one kind in the attachments.
func documentsIn(attached []Attached, kind string) []Document {
	list := []Document{}
	for _, a := range attached {
		for _, d := range a.Documents {
			if d.Kind == kind && !slices.Contains(list, d) {
				list = append(list, d)
			}
		}
	}
	return list
}

// Provenance describes the origin of an image, according to a provenance document that a client has
// pushed. The information is not verified.
type Provenance struct {
	sbom.Provenance
	// Link is true if the field Source is a web URL that the page can link to. BuilderLink says the
	// same about the field Builder.
	Link, BuilderLink bool `json:"-"`
}

// provenance returns the newest readable provenance, or nil. It adds a notice for each document
// that it tried and could not read.
func (in *inspector) provenance(ctx context.Context, repository string, attached []Attached, notices *Notices) *Provenance {
	list := documentsIn(attached, kindProvenance)
	for _, d := range list[:min(len(list), maxDocuments)] {
		doc, err := in.readDocument(ctx, repository, d.Digest)
		if err == nil && doc.Provenance != (sbom.Provenance{}) {
			return &Provenance{doc.Provenance, isWebURL(doc.Source), isWebURL(doc.Builder)}
		}
		if err == nil {
			err = contentError("it names no source, commit, or builder in a known format")
		}
		in.logStorageFailure(err, repository, d.Digest)
		notices.add("The provenance %s cannot be shown, because %s.", short(d.Digest), whyUnreadable(err))
	}
	if len(list) > maxDocuments {
		notices.add("Only %d of the %d provenance documents were read.", maxDocuments, len(list))
	}
	return nil
}

// readDocument parses an SBOM or provenance.
func (in *inspector) readDocument(ctx context.Context, repository string, d digest.Digest) (*sbom.Document, error) {
	blob, err := in.opt.Images.Blob(ctx, repository, d)
	if err != nil {
		return nil, err
	}
	if blob.Size > sbom.MaxBytes {
		return nil, sbom.ErrTooLarge
	}
	return withReader(ctx, in.documents, 1, func() (*sbom.Document, error) {
		content := blob.Reader(ctx, 0, -1)
		doc, err := sbom.Read(content)
		return doc, errors.Join(err, content.Close())
	})
}

// readSBOM returns an SBOM, or the reason why the document cannot be read. A non-nil error means
// that the registry itself has failed, not that the document is invalid.
func (in *inspector) readSBOM(ctx context.Context, repository string, d digest.Digest) (doc *sbom.Document, problem string, err error) {
	switch doc, err = in.readDocument(ctx, repository, d); {
	case isPermanent(err), errors.Is(err, images.ErrBlobUnknown):
		return nil, whyUnreadable(err), nil
	case err != nil:
		return nil, "", err
	case doc.Format == "":
		return nil, "its format is unknown (SPDX, CycloneDX, and Syft JSON are supported)", nil
	}
	return doc, "", nil
}

// Packages is the page that lists the packages in an SBOM of an image or, without one, in its scan.
type Packages struct {
	Repository string        `json:"repository"`
	Tag        string        `json:"tag,omitempty"`
	Digest     digest.Digest `json:"digest"`             // for an index, the digest of the selected platform's image
	Platform   string        `json:"platform,omitempty"` // the selected platform of an index, or ""
	Platforms  []Platform    `json:"platforms,omitempty"`
	// SBOMs are all SBOMs of the image, and Selected is the one that is shown.
	SBOMs    []Document    `json:"sboms"`
	Selected digest.Digest `json:"selected,omitempty"`
	Format   string        `json:"format,omitempty"`  // such as "SPDX 2.3"; "" if no SBOM was read
	Scanner  string        `json:"scanner,omitempty"` // set if the packages come from a scan
	Search   string        `json:"search,omitempty"`
	// Packages are the packages that match Search, sorted by name.
	Packages []sbom.Package `json:"packages"`
	// Problem is the reason why the SBOM could not be read at all, and Incomplete is the reason why
	// only a part of it was read.
	Problem    string  `json:"problem,omitempty"`
	Incomplete string  `json:"incomplete,omitempty"`
	Notices    Notices `json:"notices,omitempty"`
}

// Reference returns the image's name for use in links.
func (p *Packages) Reference() string {
	return (&target{repository: p.Repository, tag: p.Tag, digest: p.Digest}).reference()
}

// Shown returns the packages for the HTML page. The HTML page shows a limited number, whereas the
// JSON document has all packages.
func (p *Packages) Shown() []sbom.Package { return p.Packages[:min(len(p.Packages), maxRows)] }

func (h *Handler) packages(r *request) (*page, error) {
	t, err := h.target(r, r.PathValue("reference"), r.query("platform"))
	if err != nil {
		return nil, err
	}
	v := &Packages{
		Repository: t.repository, Tag: t.tag, Digest: cmp.Or(t.shown, t.digest), Platforms: t.platforms, Platform: selectedName(t.platforms),
		Search: strings.ToLower(strings.TrimSpace(r.query("q"))), Packages: []sbom.Package{}, Notices: t.notices,
	}
	words, err := searchWords(v.Search)
	if err != nil {
		return nil, err
	}
	if v.SBOMs, err = h.inspector.sboms(r.Context(), t, &v.Notices); err != nil {
		return nil, err
	}
	wanted := digest.Digest(r.query("sbom"))
	for _, d := range v.SBOMs {
		if v.Selected == "" || d.Digest == wanted {
			v.Selected = d.Digest
		}
	}
	if wanted != "" && wanted != v.Selected {
		v.Notices.add("The requested SBOM is not attached to this image.")
	}
	var doc *sbom.Document
	if v.Selected != "" {
		if doc, v.Problem, err = h.inspector.readSBOM(r.Context(), t.repository, v.Selected); err != nil {
			return nil, err
		}
	}
	if v.Selected == "" {
		if doc, v.Scanner, err = h.inspector.scannedPackages(r.Context(), t); err != nil {
			return nil, err
		}
	}
	if doc != nil {
		v.Format, v.Incomplete = doc.Format, doc.Incomplete
		for _, p := range doc.Packages {
			line := strings.ToLower(strings.Join([]string{p.Name, p.Version, p.Type, p.License}, " "))
			if !slices.ContainsFunc(words, func(w string) bool { return !strings.Contains(line, w) }) {
				v.Packages = append(v.Packages, p)
			}
		}
	}
	return &page{Title: "Packages of " + t.reference(), Section: "repositories", template: "packages.html", view: v}, nil
}

// scannedPackages returns the packages that the last scan of an image has recognized, and the name
// of the scanner. The document is nil if there are none.
func (in *inspector) scannedPackages(ctx context.Context, t *target) (doc *sbom.Document, scanner string, err error) {
	if t.shown == "" {
		return nil, "", nil
	}
	result, err := in.opt.Scans.Result(ctx, t.repository, t.shown)
	if err != nil || result.Summary == nil || result.Summary.Packages == 0 {
		return nil, "", err
	}
	report, err := withReader(ctx, in.documents, 1, func() (*scans.Report, error) { return in.opt.Scans.Report(ctx, result) })
	if err != nil {
		return nil, "", err
	}
	doc = new(sbom.Document)
	for _, p := range report.Packages {
		doc.Packages = append(doc.Packages, sbom.Package{Name: p.Name, Version: p.Version, Type: p.Type})
	}
	return doc, result.Summary.Scanner, nil
}

// sboms returns the SBOMs that are attached to the image t, newest first. If t is itself an SBOM
// artifact, its own SBOMs come first.
func (in *inspector) sboms(ctx context.Context, t *target, notices *Notices) ([]Document, error) {
	attached, omissions, err := in.attachments(ctx, t)
	if err != nil {
		return nil, err
	}
	notices.merge(omissions)
	if t.shown != "" {
		own, err := in.artifact(ctx, t.repository, t.shown)
		if err != nil {
			return nil, err
		}
		notices.merge(own.notices)
		attached = slices.Insert(attached, 0, Attached{Documents: own.documents})
	}
	return documentsIn(attached, kindSBOM), nil
}
