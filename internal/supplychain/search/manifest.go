package search

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"unique"

	"github.com/opencontainers/go-digest"

	"github.com/elliptics-registry/elliptics-registry/internal/formats/ociindex"
	"github.com/elliptics-registry/elliptics-registry/internal/formats/sbom"
	"github.com/elliptics-registry/elliptics-registry/internal/formats/scan"
	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/images/db"
	"github.com/elliptics-registry/elliptics-registry/internal/images/denylist"
	"github.com/elliptics-registry/elliptics-registry/internal/images/scans"
	"github.com/elliptics-registry/elliptics-registry/internal/store"
	"github.com/elliptics-registry/elliptics-registry/internal/store/format"
	"github.com/elliptics-registry/elliptics-registry/internal/store/quorum"
	"github.com/elliptics-registry/elliptics-registry/internal/supplychain/signatures"
)

// manifest is the search index's entry for a container image, an image index, or an artifact.
type manifest struct {
	digest digest.Digest
	content
	scan scanState

	// The fields below connect the manifest to its tags, its parent indexes, and its SBOMs in the
	// same repository. The method repository.link sets them.
	tags    []*tag
	parents []*manifest // the image indexes that list the manifest
	sboms   []*attachedSBOM
}

// content holds the indexed data that comes from reading a manifest, as opposed to the data that
// comes from its tags and scan results.
type content struct {
	// version is the timestamp of the manifest's entry in the repository's list of manifests. It is
	// 0 if the manifest does not exist.
	version format.Timestamp
	pushed  format.Timestamp
	isImage bool // the manifest is a container image, not an index or an artifact
	// retry is true if the next update of the search index must read the manifest again, because
	// its configuration or the blob of an SBOM was missing. A pull-through cache, for example,
	// lacks a blob until a client pulls it.
	retry    bool
	layers   []digestKey
	config   digestKey // abbreviates configDigest; 0 for an index
	artifact digestKey // abbreviates denylist.ArtifactFingerprint; 0 if there is none
	lineage  lineage
	children []child
	sbom     *attachedSBOM // nil unless the manifest contains an SBOM

	configDigest digest.Digest // complete, because blocks match it
}

// child is an entry of an image index.
type child struct {
	digest   digest.Digest
	platform string
	subject  digest.Digest // if the child is a BuildKit attestation, the image that it describes
}

// packageList holds a set of terms of the search index. The terms are either the packages and
// findings from one scan, or the packages from all SBOMs in one manifest.
type packageList struct {
	terms    termList
	complete bool // the list has packages, and none were left out
	omitted  bool // the terms were left out, because the search index was full
}

type attachedSBOM struct {
	packageList
	subject digest.Digest // "" unless the manifest is a referrer
}

type scanState struct {
	packageList
	isUnchecked bool                  // the scanner has left out the system's packages
	attempted   format.Timestamp      // 0 if no scan was attempted
	succeeded   format.Timestamp      // 0 if there is no result
	failed      bool                  // the last attempt failed
	vex         unique.Handle[string] // the result's scan.Report.VEX, which most images share
}

// isIndexed reports whether the image has a scan result, and that result was not left out of the
// search index for lack of memory.
func (s *scanState) isIndexed() bool { return s.succeeded != 0 && !s.omitted }

// These constants limit the work for one manifest, because anyone who may push can make a manifest
// arbitrarily complex.
const (
	maxChildren = 1000
	maxSBOMs    = 8
)

// readManifest brings m, the search index's data about one manifest, up to date. It reads from the
// storage only what has changed since m was filled:
//
//   - It reads the manifest if version differs from m.version, or if m.retry is set. version is the
//     timestamp of the manifest's entry in the repository's list of manifests.
//   - It reads the scan result if a new scan was attempted. attempt is the manifest's entry in
//     db.ScansList, which records the last attempt.
func (u *update) readManifest(ctx context.Context, repository string, m *manifest, version format.Timestamp, attempt format.ListEntry) (err error) {
	if m.version != version || m.retry {
		if m.content, err = u.readContent(ctx, repository, m.digest); isMissing(err) {
			m.content = content{}
			return nil
		} else if err != nil {
			return err
		}
		m.version = version
	}
	if m.scan.attempted != attempt.Timestamp {
		m.scan, err = u.readScan(ctx, repository, m, attempt)
	}
	return err
}

// isMissing reports whether an error means that content does not exist or was lost.
func isMissing(err error) bool {
	return errors.Is(err, images.ErrManifestUnknown) || errors.Is(err, images.ErrBlobUnknown) || quorum.LostEverywhere(err)
}

func (u *update) readContent(ctx context.Context, repository string, d digest.Digest) (c content, err error) {
	ctx, release := store.AsWorker(ctx)
	defer release()
	m, err := u.images.Manifest(ctx, repository, d)
	if err != nil {
		return c, err
	}
	doc := m.Document()
	c = contentOf(doc)
	c.pushed = format.Timestamp(m.Pushed.UnixNano())
	if c.isImage {
		if err := u.readLayers(ctx, repository, doc, &c); err != nil {
			return c, err
		}
	}
	return c, u.readSBOMs(ctx, repository, doc, &c)
}

// contentOf returns the fields that need only the manifest's text.
func contentOf(doc *db.Document) content {
	c := content{isImage: scans.Scannable(doc), children: childrenOf(doc), artifact: keyOf(denylist.ArtifactFingerprint(doc))}
	if doc.Config != nil {
		c.config, c.configDigest = keyOf(doc.Config.Digest), doc.Config.Digest
	}
	return c
}

func childrenOf(doc *db.Document) (children []child) {
	for _, e := range doc.Manifests[:min(len(doc.Manifests), maxChildren)] {
		listed := child{digest: e.Digest}
		if subject := ociindex.Subject(e); db.ValidateDigest(subject) == nil {
			listed.subject = subject
		}
		if p := e.Platform; p != nil {
			listed.platform = scan.CleanText(images.PlatformWithBuild(p))
		}
		children = append(children, listed)
	}
	return children
}

// readSBOMs reads the layers of a manifest that are declared to be SBOMs. If they list any
// packages, it stores these packages in c.sbom.
func (u *update) readSBOMs(ctx context.Context, repository string, doc *db.Document, c *content) error {
	var terms []term
	complete, read := false, 0
	// At most maxSBOMs layers are read. Start with the last layer, because cosign appends new
	// attestations at the end.
	for i, layer := range slices.Backward(doc.Layers) {
		declared := sbom.IsType(cmp.Or(signatures.PredicateType(doc.Annotations, &layer), layer.MediaType)) || i == 0 && sbom.IsType(doc.ArtifactType)
		if !declared || read == maxSBOMs {
			continue
		}
		read++
		switch parsed, err := u.readSBOM(ctx, repository, layer.Digest); {
		case isMissing(err):
			c.retry = true
		case errors.Is(err, sbom.ErrInvalid), errors.Is(err, sbom.ErrTooLarge), errors.Is(err, sbom.ErrUnsupported):
		case err != nil:
			return err
		default:
			complete = complete || len(parsed.Packages) > 0 && parsed.Incomplete == ""
			for _, p := range parsed.Packages {
				clean := scan.Package{Name: p.Name, Version: p.Version, Type: p.Type, SourcePackage: p.SourcePackage, SourceVersion: p.SourceVersion}.Clean()
				if clean.Name != "" {
					terms = append(terms, packageTerm(clean))
				}
			}
		}
	}
	if len(terms) > 0 {
		list, fits := u.dictionary.encode(terms, nil)
		c.sbom = &attachedSBOM{packageList{terms: list, complete: complete && fits, omitted: !fits}, doc.Subject}
	}
	return nil
}

func (u *update) readSBOM(ctx context.Context, repository string, d digest.Digest) (*sbom.Document, error) {
	blob, err := u.images.Blob(ctx, repository, d)
	if err != nil {
		return nil, err
	}
	if blob.Size > sbom.MaxBytes {
		return nil, sbom.ErrTooLarge
	}
	r := blob.Reader(ctx, 0, -1)
	doc, err := sbom.Read(r)
	return doc, errors.Join(err, r.Close())
}

func (u *update) readScan(ctx context.Context, repository string, m *manifest, attempt format.ListEntry) (scanState, error) {
	state := scanState{attempted: attempt.Timestamp, failed: len(attempt.Value) > 0}
	report, scanned, err := u.scans.LastReport(ctx, repository, m.digest)
	if isMissing(err) {
		return state, nil
	}
	if err != nil {
		return state, err
	}
	if report == nil {
		return state, nil
	}
	terms := make([]term, 0, len(report.Packages)+len(report.Findings))
	for _, p := range report.Packages {
		terms = append(terms, packageTerm(p))
	}
	for i := range report.Findings {
		terms = append(terms, findingTerm(&report.Findings[i]))
	}
	list, fits := u.dictionary.encode(terms, m.scan.terms)
	// Trivy lists no packages of a system that it does not support.
	isComplete := len(report.Packages) > 0 && report.System.Support != scan.Unsupported
	state.packageList = packageList{terms: list, complete: fits && isComplete, omitted: !fits}
	state.isUnchecked = report.System.IsUnchecked()
	state.vex = unique.Make(report.VEX)
	state.succeeded = format.Timestamp(scanned.UnixNano())
	return state, nil
}

// eachList calls f with each package list that describes the image m: the list from its scan, the
// lists from its own SBOMs, and the lists from the SBOMs of its parent indexes. An index's SBOM
// counts for every image in the index, because it does not say which platform it describes.
func (m *manifest) eachList(f func(list *packageList, source string)) {
	f(&m.scan.packageList, SourceScan)
	for _, s := range m.sboms {
		f(&s.packageList, SourceSBOM)
	}
	for _, index := range m.parents {
		for _, s := range index.sboms {
			f(&s.packageList, SourceSBOM)
		}
	}
}

// platform returns the platform under which an image index lists the manifest, or "".
func (m *manifest) platform() string {
	for _, index := range m.parents {
		if i := slices.IndexFunc(index.children, func(c child) bool { return c.digest == m.digest }); i >= 0 {
			return index.children[i].platform
		}
	}
	return ""
}
