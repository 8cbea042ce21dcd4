package web

import (
	"cmp"
	"context"
	"errors"
	"net/http"
	"net/url"
	"slices"
	"strings"
	"time"

	"github.com/opencontainers/go-digest"
	v1 "github.com/opencontainers/image-spec/specs-go/v1"
	"golang.org/x/sync/errgroup"

	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/supplychain/pullrules"
	"github.com/elliptics-registry/elliptics-registry/internal/supplychain/signatures"
)

// Image is the page of one image or artifact.
type Image struct {
	Repository string        `json:"repository"`
	Tag        string        `json:"tag,omitempty"`
	Digest     digest.Digest `json:"digest"` // the digest of the image, or of the index that the tag points to
	MediaType  string        `json:"media_type"`
	Kind       string        `json:"kind"` // such as "image", "Helm chart", or "SBOM"
	// ArtifactType is the artifact type that the manifest declares, or "" for a container image.
	ArtifactType string        `json:"artifact_type,omitempty"`
	Subject      digest.Digest `json:"subject,omitempty"` // the manifest that this artifact is attached to
	Pushed       time.Time     `json:"pushed"`
	By           string        `json:"by,omitempty"`
	Pulled       time.Time     `json:"pulled,omitzero"` // the time of the last pull; zero if none is recorded
	Command      string        `json:"command"`         // the most commonly used pull command: the first entry of Commands
	Commands     []PullCommand `json:"commands"`
	// Platform is the platform of the displayed image, such as "linux/arm64", or "" if it is
	// unknown.
	Platform string `json:"platform,omitempty"`
	// Platforms are the images of an index. The page shows the selected one.
	Platforms []Platform `json:"platforms,omitempty"`
	Bytes     int64      `json:"bytes"` // the bytes that a pull of the image transfers
	Layers    []Layer    `json:"layers"`
	Config    []Field    `json:"config,omitempty"`
	// Annotations holds the annotations of the index and of the image, and the image's labels.
	Annotations []Field     `json:"annotations,omitempty"`
	Attached    []Attached  `json:"attached,omitempty"`
	Provenance  *Provenance `json:"provenance,omitempty"`
	// Signatures are the results of verifying the signatures that are attached to the page's
	// manifest (the field Digest). If the page's manifest is itself a signature or an attestation,
	// the results instead say whether it validly signs its subject (the field Subject).
	Signatures []Signature `json:"signatures,omitempty"`
	// PlatformSignatures are the results of verifying the signatures on the selected image of an
	// index. They say nothing about the index or its other images.
	PlatformSignatures []Signature  `json:"platform_signatures,omitempty"`
	History            []TagVersion `json:"history,omitempty"`
	Notices            Notices      `json:"notices,omitempty"`
	// Scan is the vulnerability scan status of the displayed image, and Findings are the image's 10
	// most severe vulnerabilities. Scan is nil if the page shows an artifact, or if the registry
	// has never scanned any image.
	Scan     *ScanStatus `json:"scan,omitempty"`
	Findings []Finding   `json:"findings,omitempty"`
	// Assessment summarizes the signatures, scans, and pull rule violations of the page's manifest.
	// For an index, it covers all platforms. It is nil if the registry has no scans, pull rules,
	// trusted keys, or reports of running images.
	Assessment *Assessment `json:"assessment,omitempty"`
	// Rules names the pull rules that cover the repository. Exceptions lists the exceptions to
	// these rules that apply to this image.
	Rules      []string              `json:"-"`
	Exceptions []pullrules.Exception `json:"exceptions,omitempty"`
	Remedies   []Remedy              `json:"-"`
	// Violations is a copy of Assessment.Violations, for compatibility with existing JSON clients.
	Violations []pullrules.Violation `json:"violations,omitempty"`
	// SignsSubject is true if the page's manifest is itself a signature or an attestation. The
	// field Signatures then says whether the manifest validly signs its subject (the field
	// Subject).
	SignsSubject bool `json:"-"`

	Immutable  bool `json:"immutable,omitempty"` // a policy rule forbids changing or deleting the tag
	MayDelete  bool `json:"may_delete"`
	MayRestore bool `json:"may_restore"`
}

// Reference returns the image's name for use in links.
func (v *Image) Reference() string {
	return (&target{repository: v.Repository, tag: v.Tag, digest: v.Digest}).reference()
}

// Selected returns the name of the selected platform if the page shows an index, and "" otherwise.
func (v *Image) Selected() string { return selectedName(v.Platforms) }

// HasPackages reports whether the image has an SBOM, or a scan that recognized packages.
func (v *Image) HasPackages() bool {
	if v.Scan != nil && v.Scan.Packages > 0 {
		return true
	}
	isSBOM := func(d Document) bool { return d.Kind == kindSBOM }
	return v.Kind == kindSBOM || slices.ContainsFunc(v.Attached, func(a Attached) bool { return slices.ContainsFunc(a.Documents, isSBOM) })
}

// Platform is an entry of an index: the image for one platform, such as linux/arm64.
type Platform struct {
	Name     string        `json:"name"`
	Digest   digest.Digest `json:"digest"`
	Missing  bool          `json:"missing,omitempty"` // the image was never pushed
	Selected bool          `json:"selected,omitempty"`
}

// Layer is a layer of an image, or a file of an artifact.
type Layer struct {
	Digest    digest.Digest `json:"digest"`
	MediaType string        `json:"media_type,omitempty"`
	Bytes     int64         `json:"bytes"`
	Command   string        `json:"command,omitempty"` // the layer's build command; in an artifact, the file name
	// Images is the number of other images in this repository that have the layer. Repositories
	// lists the other repositories with the layer, limited to those that the viewer may pull.
	Images       int      `json:"images"`
	Repositories []string `json:"repositories,omitempty"`
	// More is true if the count in Images or the list in Repositories was truncated, so that
	// further images or repositories may share the layer.
	More   bool  `json:"more,omitempty"`
	Share  int64 `json:"-"` // the layer's size as a percentage of the image's size
	IsFile bool  `json:"-"` // the layer can be downloaded as a file
}

// Field is a name with a value.
type Field struct {
	Name  string `json:"name"`
	Value string `json:"value"`
	Link  string `json:"-"` // the URL that the value links to, or "" if the value is shown as plain text
}

// TagVersion is an entry in the history of a tag.
type TagVersion struct {
	Digest     digest.Digest `json:"digest,omitempty"` // empty if the tag was deleted
	Set        time.Time     `json:"set"`
	By         string        `json:"by,omitempty"`
	Until      *time.Time    `json:"until,omitempty"` // if the image was deleted, the end of its restore period
	Current    bool          `json:"current,omitempty"`
	Restorable bool          `json:"restorable,omitempty"`
	There      bool          `json:"-"` // the image still exists, and is not the tag's current image
}

// maxSharing limits how many other repositories the page lists for a shared layer.
const maxSharing = 20

// target resolves a reference. The result is nil if the viewer may not see the repository.
func (h *Handler) target(r *request, reference, platform string) (*target, error) {
	repository, _, _ := splitReference(reference)
	if images.CheckRepository(repository) != nil || !r.viewer.mayPull(repository) {
		return nil, notFound("There is no such image, or you may not see it.")
	}
	return h.inspector.resolve(r.Context(), reference, platform)
}

func (h *Handler) image(r *request) (*page, error) {
	t, err := h.target(r, r.PathValue("reference"), r.query("platform"))
	if err != nil && t != nil && r.viewer.mayRestore(t.repository) {
		switch {
		case errors.Is(err, images.ErrTagUnknown):
			return h.goneTag(r, t.repository, t.tag, err)
		case errors.Is(err, images.ErrManifestUnknown):
			return h.goneImage(r, t.repository, t.digest, err)
		}
	}
	if err != nil {
		return nil, err
	}
	m, repository := t.manifest, t.repository
	immutable := t.tag != "" && h.opt.Images.Immutable(repository, t.tag)
	v := &Image{
		Repository: repository, Tag: t.tag, Digest: t.digest, MediaType: m.MediaType, Pushed: m.Pushed, By: m.By, Subject: m.Subject,
		Platforms: t.platforms, Notices: t.notices, MayDelete: r.viewer.mayDelete(repository) && !immutable, Immutable: immutable, MayRestore: r.viewer.mayRestore(repository),
	}
	a, err := h.inspector.artifact(r.Context(), repository, t.digest)
	if err != nil {
		return nil, err
	}
	v.Kind = a.kind
	if v.Kind != kindImage {
		v.ArtifactType = m.ArtifactType
	}
	if subject := images.AttachedTo(t.tag); v.Subject == "" && subject != t.digest {
		v.Subject = subject
	}
	// A legacy cosign signature has no subject field, so the signed image is normally derived from
	// the signature's tag. If the page was requested by digest, that tag is unknown, so take the
	// signed image from the signature's payload instead.
	if v.Subject == "" && len(a.Signatures) > 0 && len(a.Signatures[0].Images) > 0 {
		v.Subject = a.Signatures[0].Images[0]
	}
	v.Notices.merge(a.notices)
	v.Commands = pullCommands(v.Kind, t.parsed, h.host(r.Request)+"/"+repository, t.tag, v.Digest)
	v.Command = v.Commands[0].Command
	var attachmentNotices Notices
	g, ctx := errgroup.WithContext(r.Context())
	g.Go(func() error { return h.contents(ctx, r.viewer, v, t) })
	g.Go(func() error { return h.addAssessment(ctx, r.viewer, v, t) })
	g.Go(func() (err error) {
		if v.Attached, attachmentNotices, err = h.inspector.attachments(ctx, t); err == nil {
			v.Provenance = h.inspector.provenance(ctx, repository, v.Attached, &attachmentNotices)
		}
		return err
	})
	g.Go(func() (err error) { v.Pulled, err = h.opt.Images.LastPull(ctx, repository, t.digest); return err })
	if t.tag != "" {
		g.Go(func() (err error) { v.History, err = h.history(ctx, repository, t.tag, v.MayRestore); return err })
	}
	if err := g.Wait(); err != nil {
		return nil, err
	}
	v.Notices.merge(attachmentNotices)
	if len(v.History) > images.MaxHistory {
		v.Notices.add("The history of a tag keeps only its last %d changes.", images.MaxHistory)
	}
	if err := h.addSignatures(r.Context(), v, t, &a); err != nil {
		return nil, err
	}
	return &page{Title: t.reference(), Section: "repositories", template: "image.html", view: v}, nil
}

// addAssessment fills in v.Assessment, the pull rules with their exceptions, and the
// vulnerabilities of the image.
func (h *Handler) addAssessment(ctx context.Context, viewer *Viewer, v *Image, t *target) error {
	a, err := h.newAssessor(ctx, viewer)
	if err != nil || !a.isNeeded() {
		return err
	}
	assessment, err := a.assess(ctx, imageRef{t.repository, t.tag, t.digest}, true)
	if err != nil {
		return err
	}
	v.Assessment = &assessment
	v.Violations = assessment.Violations
	v.Remedies = h.remedies(viewer, t.repository, v.Violations)
	for _, rule := range h.pullRules(t.repository) {
		v.Rules = append(v.Rules, rule.Name)
	}
	if len(v.Rules) > 0 {
		if v.Exceptions, err = h.opt.PullRules.ImageExceptions(ctx, t.repository, t.digest); err != nil {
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
func (h *Handler) addSignatures(ctx context.Context, v *Image, t *target, a *artifact) (err error) {
	v.SignsSubject = len(a.Signatures) > 0
	if v.SignsSubject {
		var where signatures.Location
		if v.Subject != "" {
			where, err = h.inspector.verifier.Locate(ctx, t.repository, t.manifest, v.Subject)
		}
		v.Signatures = a.verdicts(h.opt.Now(), v.Subject, where)
		return err
	}
	v.Signatures = signaturesOn(t.digest, v.Attached)
	if t.shown != t.digest {
		v.PlatformSignatures = signaturesOn(t.shown, v.Attached)
	}
	return nil
}

// contents fills in the layers, the configuration, and the annotations.
func (h *Handler) contents(ctx context.Context, viewer *Viewer, v *Image, t *target) error {
	m := t.image
	v.Bytes = m.size()
	config, err := h.inspector.readConfig(ctx, v.Repository, m)
	v.Platform = platformName(&config.Platform)
	v.Layers = firstRows(layersOf(m, config), maxRows, "layers", &v.Notices)
	v.Annotations = firstRows(annotate(t.parsed.Annotations, m.Annotations, config.Config.Labels), maxRows, "labels and annotations", &v.Notices)
	switch {
	case m.Config != nil && v.Kind == kindModel:
		v.Config, err = h.inspector.modelFields(ctx, v.Repository, m.Config)
	case m.Config != nil && v.Kind == kindChart:
		v.Config, err = h.inspector.chartFields(ctx, v.Repository, m.Config, v.Layers)
	default:
		v.Config = firstRows(fields(config), maxRows, "configuration fields", &v.Notices)
	}
	if err != nil {
		v.Notices.add("The configuration cannot be shown completely, because %s.", whyUnreadable(err))
	}
	g, ctx := errgroup.WithContext(ctx)
	g.SetLimit(16)
	for i := range v.Layers {
		l := &v.Layers[i]
		l.Share, l.IsFile = 100*l.Bytes/max(v.Bytes, 1), v.Kind != kindImage && l.Bytes <= maxFile
		g.Go(func() error {
			s, err := h.opt.Images.Sharing(ctx, v.Repository, l.Digest, 10*maxSharing, viewer.mayPull)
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

// layersOf lists the layers of an image with their build commands, or the files of an artifact with
// their names.
func layersOf(m *manifest, config *v1.Image) []Layer {
	commands := commands(config.History, len(m.Layers))
	list := make([]Layer, len(m.Layers))
	for i, l := range m.Layers {
		list[i] = Layer{Digest: l.Digest, MediaType: l.MediaType, Bytes: l.Size, Command: cmp.Or(l.Annotations[v1.AnnotationTitle], l.Annotations["org.cncf.model.filepath"], commands[i])}
		if part, ok := strings.CutPrefix(l.MediaType, ollamaLayer); ok && list[i].Command == "" {
			list[i].Command = part
		}
	}
	return list
}

// hasImageConfig reports whether the manifest's configuration blob describes a container image.
func (m *manifest) hasImageConfig() bool {
	return m.Config != nil && kindOf(m.Config.MediaType) == kindImage && !isOllamaModel(m)
}

// readConfig reads the configuration of a container image. The result is never nil. It is empty if
// the manifest is not a container image, and it is empty or only partly filled after an error.
func (in *inspector) readConfig(ctx context.Context, repository string, m *manifest) (*v1.Image, error) {
	config := new(v1.Image)
	if !m.hasImageConfig() {
		return config, nil
	}
	return config, in.decodeBlob(ctx, repository, m.Config.Digest, config)
}

// maxFile limits the size in bytes of a file that can be downloaded from the pages. Larger files
// need a registry client.
const maxFile = 64 << 20

// file sends a file of an artifact, such as an SBOM.
func (h *Handler) file(r *request) (*page, error) {
	repository, _, d := splitReference(r.PathValue("reference"))
	unknown := notFound("There is no such file, or you may not see it.")
	if images.CheckRepository(repository) != nil || images.CheckDigest(d) != nil || !r.viewer.mayPull(repository) {
		return nil, unknown
	}
	blob, err := h.opt.Images.Blob(r.Context(), repository, d)
	if errors.Is(err, images.ErrBlobUnknown) {
		return nil, unknown
	}
	if err == nil && blob.Size > maxFile {
		return nil, newProblem(http.StatusForbidden, "This file is too large for the page. Get it with the command on the page of the artifact.")
	}
	return &page{file: blob}, err
}

// commands returns the build command of each layer, taken from the image's history. It skips the
// history entries that changed only the configuration, because they created no layer.
func commands(history []v1.History, layers int) []string {
	list := make([]string, layers)
	i := 0
	for _, step := range history {
		if step.EmptyLayer {
			continue
		}
		if i == layers {
			return make([]string, layers) // The history does not match the layers.
		}
		list[i] = dockerfileCommand(step.CreatedBy)
		i++
	}
	return list
}

// dockerfileCommand approximates the Dockerfile line of a history entry.
func dockerfileCommand(s string) string {
	s = strings.TrimSuffix(strings.TrimSpace(s), " # buildkit")
	if rest, ok := strings.CutPrefix(s, "/bin/sh -c #(nop) "); ok {
		return strings.TrimSpace(rest)
	}
	if rest, ok := strings.CutPrefix(s, "/bin/sh -c "); ok {
		return "RUN " + strings.TrimSpace(rest)
	}
	if rest, ok := strings.CutPrefix(s, "RUN /bin/sh -c "); ok {
		return "RUN " + strings.TrimSpace(rest)
	}
	return s
}

// fields lists the settings in an image's configuration for display, such as the defaults for its
// containers and its build time.
func fields(config *v1.Image) (list []Field) {
	add := func(name string, values ...string) {
		if value := strings.Join(values, " "); value != "" {
			list = append(list, Field{Name: name, Value: value})
		}
	}
	names := func(m map[string]struct{}) []string {
		keys := make([]string, 0, len(m))
		for k := range m {
			keys = append(keys, k)
		}
		slices.Sort(keys)
		return keys
	}
	c := &config.Config
	add("Entrypoint", quoted(c.Entrypoint)...)
	add("Command", quoted(c.Cmd)...)
	add("Working directory", c.WorkingDir)
	add("User", c.User)
	add("Ports", names(c.ExposedPorts)...)
	add("Volumes", names(c.Volumes)...)
	add("Stop signal", c.StopSignal)
	for _, e := range c.Env {
		name, value, _ := strings.Cut(e, "=")
		list = append(list, Field{Name: "$" + name, Value: value})
	}
	// Ignore dates before Docker existed, which are placeholders from reproducible builds.
	if config.Created != nil && config.Created.Year() >= 2013 {
		add("Built", config.Created.UTC().Format("2 January 2006, 15:04 UTC"))
	}
	return list
}

// quoted quotes the arguments that are empty or contain white space.
func quoted(args []string) []string {
	list := slices.Clone(args)
	for i, a := range list {
		if a == "" || strings.ContainsAny(a, " \t\n") {
			list[i] = `"` + a + `"`
		}
	}
	return list
}

// annotate merges maps of annotations or labels into one list, sorted by name. If several maps
// contain the same name, the value from the earliest map is used.
func annotate(maps ...map[string]string) (list []Field) {
	seen := make(map[string]bool)
	for _, m := range maps {
		for name, value := range m {
			if !seen[name] {
				seen[name] = true
				list = append(list, Field{name, value, pageLink(name, value)})
			}
		}
	}
	slices.SortFunc(list, func(a, b Field) int { return strings.Compare(a.Name, b.Name) })
	return list
}

// pageLink returns the value of an annotation as a link target. It returns "" unless the OCI
// specification defines the annotation as a URL and the value is a web URL.
func pageLink(name, value string) string {
	switch name {
	case v1.AnnotationSource, v1.AnnotationURL, v1.AnnotationDocumentation:
		if isWebURL(value) {
			return value
		}
	}
	return ""
}

// isWebURL reports whether text is an HTTP or HTTPS URL, which is safe to link to.
func isWebURL(text string) bool {
	u, err := url.Parse(text)
	return err == nil && (u.Scheme == "https" || u.Scheme == "http") && u.Host != ""
}

// history lists the versions of a tag, newest first.
func (h *Handler) history(ctx context.Context, repository, tag string, mayRestore bool) ([]TagVersion, error) {
	versions, err := h.opt.Images.History(ctx, repository, tag)
	if err != nil {
		return nil, err
	}
	list := make([]TagVersion, 0, len(versions))
	for i, v := range versions {
		now := TagVersion{Digest: v.Digest, Set: v.Set, By: v.By, Current: i == 0, There: v.There && v.Digest != versions[0].Digest}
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
