package web

import (
	"context"
	"errors"
	"net/http"
	"slices"
	"time"

	"github.com/opencontainers/go-digest"
	"golang.org/x/sync/errgroup"

	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/images/label"
	"github.com/elliptics-registry/elliptics-registry/internal/server/access"
	"github.com/elliptics-registry/elliptics-registry/internal/server/web/display"
	"github.com/elliptics-registry/elliptics-registry/internal/server/web/inspect"
	"github.com/elliptics-registry/elliptics-registry/internal/server/web/route"
	"github.com/elliptics-registry/elliptics-registry/internal/supplychain/pullrules"
	"github.com/elliptics-registry/elliptics-registry/internal/supplychain/search"
	"github.com/elliptics-registry/elliptics-registry/internal/supplychain/signatures"
)

// Image describes an image or an artifact. For an index, the details are those of the selected
// platform.
type Image struct {
	Repository string        `json:"repository"`
	Tag        string        `json:"tag,omitempty"`
	Digest     digest.Digest `json:"digest"` // for a multi-platform image, the digest of the index
	MediaType  string        `json:"media_type"`
	Kind       string        `json:"kind"` // such as "image", "Helm chart", or "SBOM"
	// ArtifactType is the artifact type that the manifest declares, or "" for a container image.
	ArtifactType string        `json:"artifact_type,omitempty"`
	Subject      digest.Digest `json:"subject,omitempty"` // the manifest that this artifact is attached to
	Pushed       time.Time     `json:"pushed"`
	By           string        `json:"by,omitempty"`
	// The last pull of the image or of one of its platforms, up to a day too early. Absent if no
	// pull was recorded.
	Pulled time.Time `json:"pulled,omitzero"`
	// The first entry of commands.
	Command  string                `json:"command"` // the most commonly used pull command: the first entry of Commands
	Commands []inspect.PullCommand `json:"commands" jsonschema:"nullable"`
	// Platform is the platform of the displayed image, such as "linux/arm64", or "" if it is
	// unknown.
	Platform string `json:"platform,omitempty"`
	// Platforms are the images of an index. The page shows the selected one.
	Platforms []inspect.Platform `json:"platforms,omitempty"`
	Bytes     int64              `json:"bytes"` // the size of a pull
	Layers    []inspect.Layer    `json:"layers" jsonschema:"nullable"`
	Config    []inspect.Field    `json:"config,omitempty"`
	// The stored images that this image extends and that the user may pull, the nearest first.
	Bases       []search.Base `json:"bases,omitempty"`
	Base        *search.Base  `json:"base,omitempty"`         // the first entry of bases
	BasePending bool          `json:"base_pending,omitempty"` // bases may be missing, because the search index is being updated
	// The other platforms of the index that have a base with a lost tag.
	OutdatedPlatforms []string            `json:"outdated_platforms,omitempty"`
	MovedTags         [][]search.MovedTag `json:"-"` // of all bases, grouped by their move
	HasFiles          bool                `json:"-"` // the page shows a container image
	// Annotations holds the annotations of the index and of the image, and the image's labels.
	Annotations []inspect.Field     `json:"annotations,omitempty"`
	Attached    []inspect.Attached  `json:"attached,omitempty"`
	Provenance  *inspect.Provenance `json:"provenance,omitempty"`
	// The verdicts for digest. For a signature or an attestation, its own verdicts for subject.
	Signatures []inspect.Signature `json:"signatures,omitempty"`
	// The verdicts for the selected platform. They do not cover the index.
	PlatformSignatures []inspect.Signature `json:"platform_signatures,omitempty"`
	History            []TagVersion        `json:"history,omitempty"`
	Notices            display.Notices     `json:"notices,omitempty"` // says what was cut or could not be read
	// The scan status of the displayed image. It is absent for an artifact, and if the registry has
	// never scanned any image.
	//
	// Findings are the image's 10 most severe vulnerabilities.
	Scan     *inspect.ScanStatus `json:"scan,omitempty"`
	Findings []Finding           `json:"findings,omitempty"` // the 10 most severe findings
	// The signatures, scans, and pull rule violations of the page's manifest. For an index, it
	// covers all platforms. It is absent if the registry has no scans, pull rules, trusted keys, or
	// reports of running images.
	Assessment *Assessment `json:"assessment,omitempty"`
	// Rules names the pull rules that cover the repository. Exceptions lists the exceptions to
	// these rules that apply to this image.
	Rules      []string              `json:"-"`
	Exceptions []pullrules.Exception `json:"exceptions,omitempty"` // the exceptions for the whole image
	Remedies   []Remedy              `json:"-"`
	// PlatformPasses is true if the cache serves the selected platform, and refuses another.
	PlatformPasses bool `json:"-"`
	// A copy of the assessment's violations, for existing clients.
	Violations []pullrules.Violation `json:"violations,omitempty"`
	// Manifests holds the page's manifest and, for an index, that of the selected platform.
	Manifests []rawManifest `json:"-"`
	// Download is nil if the image cannot be downloaded as a file.
	Download *downloadOffer `json:"-"`
	// SignsSubject is true if the page's manifest is itself a signature or an attestation. The
	// field Signatures then says whether the manifest validly signs its subject (the field
	// Subject).
	SignsSubject bool `json:"-"`

	// A rule protects the tag.
	Immutable  bool `json:"immutable,omitempty"`
	MayDelete  bool `json:"may_delete"`
	MayRestore bool `json:"may_restore"`

	OtherTags
}

// Reference returns the image's name for use in links.
func (v *Image) Reference() string {
	return (&inspect.Target{Repository: v.Repository, Tag: v.Tag, Digest: v.Digest}).Reference()
}

// Selected returns the name of the selected platform if the page shows an index, and "" otherwise.
func (v *Image) Selected() string { return inspect.SelectedName(v.Platforms) }

// HasPackages reports whether the image has an SBOM, or a scan that recognized packages.
func (v *Image) HasPackages() bool {
	if v.Scan != nil && v.Scan.Packages > 0 {
		return true
	}
	isSBOM := func(d inspect.Document) bool { return d.Kind == label.SBOM }
	return v.Kind == label.SBOM || slices.ContainsFunc(v.Attached, func(a inspect.Attached) bool { return slices.ContainsFunc(a.Documents, isSBOM) })
}

// TagVersion describes an entry in the history of a tag.
type TagVersion struct {
	Digest     digest.Digest `json:"digest,omitempty"` // absent if the tag was deleted
	Set        time.Time     `json:"set"`
	By         string        `json:"by,omitempty"`
	Until      *time.Time    `json:"until,omitempty"` // the end of the restore period
	Current    bool          `json:"current,omitempty"`
	Restorable bool          `json:"restorable,omitempty"`
	There      bool          `json:"-"` // the image still exists, and is not the tag's current image

	OtherTags
}

// maxSharing limits how many other repositories the page lists for a shared layer.
const maxSharing = 20

// target resolves a reference. The result is nil if the viewer may not see the repository.
func (h *Handler) target(r *route.Request, reference, platform string) (*inspect.Target, error) {
	repository, _, _ := inspect.SplitReference(reference)
	if images.CheckRepository(repository) != nil || !r.Viewer.MayPull(repository) {
		return nil, route.NotFound("There is no such image, or you may not see it.")
	}
	t, err := h.inspector.Resolve(r.Context(), reference, platform)
	isGone := errors.Is(err, images.ErrTagUnknown) || errors.Is(err, images.ErrManifestUnknown)
	if isGone && !r.Viewer.MayRestore(repository) {
		if notice, _ := h.blockNotice(r, reference); notice != nil { // Without it, the image is just missing.
			return t, route.NotFound("This image is blocked, and is no longer stored here.")
		}
	}
	return t, err
}

// useOriginalPush replaces the time of an image's import with its tag's earlier push to the source.
func (h *Handler) useOriginalPush(ctx context.Context, v *Image) error {
	lines, err := h.opt.Images.TagLines(ctx, v.Repository, []string{v.Tag})
	if len(lines) > 0 && lines[0].Pushed.Before(v.Pushed) {
		v.Pushed = lines[0].Pushed
	}
	return err
}

func (h *Handler) image(r *route.Request) (*route.Page, error) {
	t, err := h.target(r, r.PathValue("reference"), r.Query("platform"))
	if err != nil && t != nil && r.Viewer.MayRestore(t.Repository) {
		switch {
		case errors.Is(err, images.ErrTagUnknown):
			return h.goneTag(r, t.Repository, t.Tag, err)
		case errors.Is(err, images.ErrManifestUnknown):
			return h.goneImage(r, t.Repository, t.Digest, err)
		}
	}
	if err != nil {
		return nil, err
	}
	m, repository := t.Manifest, t.Repository
	immutable := t.Tag != "" && h.opt.Images.Immutable(repository, t.Tag)
	v := &Image{
		Repository: repository, Tag: t.Tag, Digest: t.Digest, MediaType: m.MediaType, Pushed: m.Pushed, By: m.By, Subject: m.Subject,
		Platforms: t.Platforms, Notices: t.Notices, MayDelete: r.Viewer.MayDelete(repository) && !immutable, Immutable: immutable, MayRestore: r.Viewer.MayRestore(repository),
	}
	a, err := h.inspector.Artifact(r.Context(), repository, t.Digest)
	if err != nil {
		return nil, err
	}
	v.Kind = a.Kind
	v.Manifests = rawManifests(t)
	if v.Kind != label.Image {
		v.ArtifactType = m.ArtifactType
	}
	if subject := images.AttachedTo(t.Tag); v.Subject == "" && subject != t.Digest {
		v.Subject = subject
	}
	// A legacy cosign signature has no subject field, so the signed image is normally derived from
	// the signature's tag. If the page was requested by digest, that tag is unknown, so take the
	// signed image from the signature's payload instead.
	if v.Subject == "" && len(a.Signatures) > 0 && len(a.Signatures[0].Images) > 0 {
		v.Subject = a.Signatures[0].Images[0]
	}
	v.Notices.Merge(a.Notices)
	v.Commands = inspect.PullCommands(v.Kind, t.Parsed, h.host(r.Request)+"/"+repository, t.Tag, v.Digest)
	v.Command = v.Commands[0].Command
	v.Download = h.offerDownload(r, t)
	var attachmentNotices display.Notices
	g, ctx := errgroup.WithContext(r.Context())
	g.Go(func() error { return h.contents(ctx, r.Viewer, v, t, baseWait(r)) })
	g.Go(func() error { return h.addAssessment(ctx, r.Viewer, v, t) })
	g.Go(func() (err error) {
		if v.Attached, attachmentNotices, err = h.inspector.Attachments(ctx, t); err == nil {
			v.Provenance = h.inspector.Provenance(ctx, repository, v.Attached, &attachmentNotices)
		}
		return err
	})
	g.Go(func() (err error) { v.Pulled, err = h.opt.Images.LastPull(ctx, repository, t.Digest); return err })
	g.Go(func() (err error) {
		v.OtherTags, err = h.otherTags(ctx, imageRef{repository, t.Tag, t.Digest})
		return err
	})
	if t.Tag != "" {
		g.Go(func() (err error) { v.History, err = h.history(ctx, repository, t.Tag, v.MayRestore); return err })
	}
	if t.Tag != "" && images.IsImporter(m.By) {
		g.Go(func() error { return h.useOriginalPush(ctx, v) })
	}
	if err := g.Wait(); err != nil {
		return nil, err
	}
	v.Notices.Merge(attachmentNotices)
	if len(v.History) > images.MaxHistory {
		v.Notices.Add("The history of a tag keeps only its last %d changes.", images.MaxHistory)
	}
	if err := h.addSignatures(r.Context(), v, t, &a); err != nil {
		return nil, err
	}
	return &route.Page{Title: t.Reference(), Section: "repositories", Template: "image.html", View: v}, nil
}

// addAssessment fills in v.Assessment, the pull rules with their exceptions, and the
// vulnerabilities of the image.
func (h *Handler) addAssessment(ctx context.Context, viewer *access.Viewer, v *Image, t *inspect.Target) error {
	a, err := h.newAssessor(ctx, viewer)
	if err != nil {
		return err
	}
	if !a.isNeeded() {
		return nil
	}
	assessment, err := a.assess(ctx, imageRef{t.Repository, t.Tag, t.Digest}, true)
	if err != nil {
		return err
	}
	v.Assessment = &assessment
	v.Violations = assessment.Violations
	if v.PlatformPasses, err = h.platformPasses(ctx, t, assessment); err != nil {
		return err
	}
	v.Remedies = h.remedies(viewer, t.Repository, v.Violations)
	for _, rule := range h.pullRules(t.Repository) {
		v.Rules = append(v.Rules, rule.Name)
	}
	if len(v.Rules) > 0 {
		if v.Exceptions, err = h.opt.PullRules.ImageExceptions(ctx, t.Repository, t.Digest); err != nil {
			return err
		}
	}
	if !a.hasScans {
		return nil
	}
	return h.addFindings(ctx, v, t)
}

// addSignatures sets the signature results in v for the image t, whose cached summary is a. If t is
// itself a signature or an attestation, the results say whether t validly signs its subject.
// Otherwise they describe the signatures in v.Attached.
func (h *Handler) addSignatures(ctx context.Context, v *Image, t *inspect.Target, a *inspect.Artifact) (err error) {
	v.SignsSubject = len(a.Signatures) > 0
	if v.SignsSubject {
		var where signatures.Location
		if v.Subject != "" {
			where, err = h.inspector.Verifier.Locate(ctx, t.Repository, t.Manifest, v.Subject)
		}
		v.Signatures = a.VerdictsOn(h.opt.Now(), v.Subject, where)
		return err
	}
	v.Signatures = inspect.SignaturesOn(t.Digest, v.Attached)
	if t.Shown != t.Digest {
		v.PlatformSignatures = inspect.SignaturesOn(t.Shown, v.Attached)
	}
	return nil
}

// contents fills in the layers, the bases, the configuration, and the annotations.
func (h *Handler) contents(ctx context.Context, viewer *access.Viewer, v *Image, t *inspect.Target, baseWait time.Duration) error {
	m := t.Image
	v.Bytes = m.Size()
	config, err := h.inspector.ReadConfig(ctx, v.Repository, m)
	v.Platform = inspect.PlatformName(&config.Platform)
	v.Layers = display.FirstRows(inspect.LayersOf(m, &config.Image), maxRows, "layers", &v.Notices)
	v.Annotations = display.FirstRows(inspect.Annotate(t.Parsed.Annotations, m.Annotations, config.Config.Labels), maxRows, "labels and annotations", &v.Notices)
	switch {
	case m.Config != nil && v.Kind == label.Model:
		v.Config, err = h.inspector.ModelFields(ctx, v.Repository, m.Config)
	case m.Config != nil && v.Kind == label.Chart:
		v.Config, err = h.inspector.ChartFields(ctx, v.Repository, m.Config, v.Layers)
	default:
		v.Config = display.FirstRows(inspect.ConfigFields(config), maxRows, "configuration fields", &v.Notices)
	}
	if err != nil {
		v.Notices.Add("The configuration cannot be shown completely, because %s.", inspect.WhyUnreadable(err))
	}
	v.HasFiles = t.ImageWasRead() && m.HasFiles()
	h.addBases(ctx, viewer, v, images.ImageRef{Repository: v.Repository, Digest: t.Shown}, &config.Image, baseWait)
	return h.addSharing(ctx, viewer, v)
}

// addSharing fills in each layer's share of the size, and the other users of the layer.
func (h *Handler) addSharing(ctx context.Context, viewer *access.Viewer, v *Image) error {
	isListed, err := h.opt.Images.Listed(ctx)
	if err != nil {
		return err
	}
	hasPage := func(repository string) bool { return viewer.MayPull(repository) && isListed(repository) }
	g, ctx := errgroup.WithContext(ctx)
	g.SetLimit(16)
	for i := range v.Layers {
		l := &v.Layers[i]
		l.Share, l.IsFile = 100*l.Bytes/max(v.Bytes, 1), v.Kind != label.Image && l.Bytes <= maxFile
		g.Go(func() error {
			s, err := h.opt.Images.Sharing(ctx, v.Repository, l.Digest, 10*maxSharing, maxSharing+1, hasPage)
			if err != nil {
				return err
			}
			l.Images = max(s.Manifests-1, 0)
			l.Repositories = s.Repositories[:min(len(s.Repositories), maxSharing)]
			l.More = len(s.Repositories) > maxSharing || s.Manifests >= 10*maxSharing
			return nil
		})
	}
	return g.Wait()
}

// maxFile limits the size in bytes of a file that can be downloaded from the pages. Larger files
// need a registry client.
const maxFile = 64 << 20

// file sends a file of an artifact, such as an SBOM.
func (h *Handler) file(r *route.Request) (*route.Page, error) {
	repository, _, d := inspect.SplitReference(r.PathValue("reference"))
	unknown := route.NotFound("There is no such file, or you may not see it.")
	if images.CheckRepository(repository) != nil || images.CheckDigest(d) != nil || !r.Viewer.MayPull(repository) {
		return nil, unknown
	}
	blob, err := h.opt.Images.Blob(r.Context(), repository, d)
	if errors.Is(err, images.ErrBlobUnknown) {
		return nil, unknown
	}
	if err == nil && blob.Size > maxFile {
		return nil, route.NewProblem(http.StatusForbidden, "This file is too large for the page. Get it with the command on the page of the artifact.")
	}
	return &route.Page{File: blob}, err
}

// tagVersions returns the history of a tag, in which running images are still restorable.
func (h *Handler) tagVersions(ctx context.Context, repository, tag string) ([]images.TagVersion, error) {
	versions, err := h.opt.Images.History(ctx, repository, tag)
	if err != nil {
		return nil, err
	}
	runs, err := h.opt.ReadRunning(ctx)
	if err != nil {
		return nil, err
	}
	return versions, runs.ExtendHistory(ctx, repository, versions)
}

// history lists the versions of a tag, newest first.
func (h *Handler) history(ctx context.Context, repository, tag string, mayRestore bool) ([]TagVersion, error) {
	versions, err := h.tagVersions(ctx, repository, tag)
	if err != nil {
		return nil, err
	}
	var existing []digest.Digest
	for _, v := range versions {
		if v.There {
			existing = append(existing, v.Digest)
		}
	}
	tags, err := h.opt.Images.TagsOf(ctx, repository, maxOtherTags, existing...)
	if err != nil {
		return nil, err
	}
	list := make([]TagVersion, 0, len(versions))
	for i, v := range versions {
		now := TagVersion{Digest: v.Digest, Set: v.Set, By: v.By, Current: i == 0, There: v.There && v.Digest != versions[0].Digest}
		now.OtherTags = tagsExcept(tag, tags[v.Digest])
		if !v.Until.IsZero() {
			now.Until = &v.Until
		}
		now.Restorable = mayRestore && v.Digest != "" && v.Digest != versions[0].Digest && (v.There || v.Until.After(h.opt.Now()))
		list = append(list, now)
	}
	return list, nil
}

// imagePath returns the path of an image's page, relative to /ui/.
func imagePath(repository, tag string, d digest.Digest) string {
	if tag != "" {
		return link("image/", repository, ":"+tag)
	}
	return link("image/", repository, "@"+string(d))
}
