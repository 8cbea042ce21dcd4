package inspect

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"strings"

	"github.com/opencontainers/go-digest"

	"github.com/elliptics-registry/elliptics-registry/internal/formats/sbom"
	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/images/label"
	"github.com/elliptics-registry/elliptics-registry/internal/images/scans"
	"github.com/elliptics-registry/elliptics-registry/internal/server/web/display"
	"github.com/elliptics-registry/elliptics-registry/internal/server/web/route"
	"github.com/elliptics-registry/elliptics-registry/internal/supplychain/signatures"
)

// kindProvenance is a kind of document, but never of a whole manifest.
const kindProvenance = "provenance"

// Document describes a file with an SBOM or with provenance.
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
func (a *Artifact) listDocuments(m *images.Manifest, parsed *Manifest) {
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
		case label.OfType(declared) == label.SBOM, i == 0 && label.OfType(m.ArtifactType) == label.SBOM:
			d.Kind = label.SBOM
			for _, format := range []string{"SPDX", "CycloneDX"} {
				if strings.Contains(declared+m.ArtifactType, strings.ToLower(format)) {
					d.Format = format
				}
			}
		case predicate == "" && a.Kind == label.Attestation:
			a.Notices.Add("The attestation %s was not read, because it does not declare its predicate type.", display.Short(m.Digest))
			continue
		default:
			continue
		}
		if len(a.documents) == maxDocuments {
			a.Notices.Add("Only %d of the documents in %s are listed.", maxDocuments, display.Short(m.Digest))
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

// Provenance describes the origin of an image as it was pushed. It is not verified.
//
// It describes the origin of an image, according to a provenance document that a client has pushed.
// The information is not verified.
type Provenance struct {
	sbom.Provenance
	// Link is true if the field Source is a web URL that the page can link to. BuilderLink says the
	// same about the field Builder.
	Link, BuilderLink bool `json:"-"`
}

// Provenance returns the newest readable provenance, or nil. It adds a notice for each document
// that it tried and could not read.
func (in *Inspector) Provenance(ctx context.Context, repository string, attached []Attached, notices *display.Notices) *Provenance {
	list := documentsIn(attached, kindProvenance)
	for _, d := range list[:min(len(list), maxDocuments)] {
		doc, err := in.readDocument(ctx, repository, d.Digest)
		if err == nil && doc.Provenance != (sbom.Provenance{}) {
			return &Provenance{doc.Provenance, IsWebURL(doc.Source), IsWebURL(doc.Builder)}
		}
		if err == nil {
			err = contentError("it names no source, commit, or builder in a known format")
		}
		in.LogStorageFailure(err, repository, d.Digest)
		notices.Add("The provenance %s cannot be shown, because %s.", display.Short(d.Digest), WhyUnreadable(err))
	}
	if len(list) > maxDocuments {
		notices.Add("Only %d of the %d provenance documents were read.", maxDocuments, len(list))
	}
	return nil
}

// readDocument parses an SBOM or provenance.
func (in *Inspector) readDocument(ctx context.Context, repository string, d digest.Digest) (*sbom.Document, error) {
	blob, err := in.opt.Images.Blob(ctx, repository, d)
	if err != nil {
		return nil, err
	}
	if blob.Size > sbom.MaxBytes {
		return nil, sbom.ErrTooLarge
	}
	return route.WithSemaphore(ctx, in.documents, 1, func() (*sbom.Document, error) {
		content := blob.Reader(ctx, 0, -1)
		doc, err := sbom.Read(content)
		return doc, errors.Join(err, content.Close())
	})
}

// ReadSBOM returns an SBOM, or the reason why the document cannot be read. A non-nil error means
// that the registry itself has failed, not that the document is invalid.
func (in *Inspector) ReadSBOM(ctx context.Context, repository string, d digest.Digest) (doc *sbom.Document, problem string, err error) {
	switch doc, err = in.readDocument(ctx, repository, d); {
	case isPermanent(err), errors.Is(err, images.ErrBlobUnknown):
		return nil, WhyUnreadable(err), nil
	case err != nil:
		return nil, "", err
	case doc.Format == "":
		return nil, "its format is unknown (SPDX, CycloneDX, and Syft JSON are supported)", nil
	}
	return doc, "", nil
}

// ScannedPackages returns the packages that the last scan of an image has recognized, and the name
// of the scanner. The document is nil if there are none.
func (in *Inspector) ScannedPackages(ctx context.Context, t *Target) (doc *sbom.Document, scanner string, err error) {
	if t.Shown == "" {
		return nil, "", nil
	}
	result, err := in.opt.Scans.Result(ctx, t.Repository, t.Shown)
	if err != nil {
		return nil, "", err
	}
	if result.Summary == nil || result.Summary.Packages == 0 {
		return nil, "", nil
	}
	report, err := route.WithSemaphore(ctx, in.documents, 1, func() (*scans.Report, error) { return in.opt.Scans.Report(ctx, result) })
	if err != nil {
		return nil, "", err
	}
	doc = new(sbom.Document)
	for _, p := range report.Packages {
		doc.Packages = append(doc.Packages, sbom.Package{Name: p.Name, Version: p.Version, Type: p.Type})
	}
	return doc, result.Summary.Scanner, nil
}

// SBOMs returns the SBOMs that are attached to the image t, newest first. If t is itself an SBOM
// artifact, its own SBOMs come first.
func (in *Inspector) SBOMs(ctx context.Context, t *Target, notices *display.Notices) ([]Document, error) {
	attached, omissions, err := in.Attachments(ctx, t)
	if err != nil {
		return nil, err
	}
	notices.Merge(omissions)
	if t.Shown != "" {
		own, err := in.Artifact(ctx, t.Repository, t.Shown)
		if err != nil {
			return nil, err
		}
		notices.Merge(own.Notices)
		attached = slices.Insert(attached, 0, Attached{Documents: own.documents})
	}
	return documentsIn(attached, label.SBOM), nil
}
