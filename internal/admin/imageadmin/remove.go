package imageadmin

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/opencontainers/go-digest"

	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/images/running"
)

// ImageRemoval is what "rm" reports in JSON for each image.
type ImageRemoval struct {
	DryRun    bool          `json:"dry_run"`
	Reference string        `json:"reference"`
	Complete  bool          `json:"complete"`
	Digest    digest.Digest `json:"digest"` // the image's digest
	// The image itself was removed, not only a tag.
	Removed  bool     `json:"removed"`             // whether the image itself was removed, not just a tag
	NeededBy string   `json:"needed_by,omitempty"` // the tag or index that keeps the image
	Tags     []string `json:"tags"`                // removed tags
	// The end of the restore period.
	Until *time.Time `json:"until,omitempty"` // the deadline for restoring the image
	// The environments that run it.
	Running    []string `json:"running,omitempty"` // environments, such as Kubernetes clusters, that still run the removed tag or image
	RunningErr error    `json:"-"`                 // why Running is unknown, or nil
}

// Removals describes the outcome of removing images.
type Removals struct {
	// Images has the requested images in order, up to the error that has stopped the removal.
	Images         []ImageRemoval `json:"images"`
	RunningUnknown bool           `json:"running_unknown,omitempty"` // the lists of running images are unreadable
	// An image may be running, so the removal needs yes, and this is only its preview.
	NeedsYes bool `json:"needs_yes,omitempty"`
}

// RemoveOptions apply to Remove and RemoveRepository.
type RemoveOptions struct {
	DryRun bool
	Yes    bool // also remove running images
}

// Remove removes images. It continues after an unknown or protected image, and joins those errors.
// It stops at any other error, which would probably affect the remaining images too.
//
// If an image is running and opt.Yes is not set, Remove only previews the removal. Unless that was
// requested, it then fails with images.ErrRunning.
func (o Operator) Remove(ctx context.Context, wanted []images.ImageRef, opt RemoveOptions) (*Removals, error) {
	o.Consents = opt.Yes
	var removals []images.RemoveImage
	for _, image := range wanted {
		if d, err := o.expandFromRepository(ctx, image); err == nil { // addRemoval reports the error.
			removals = append(removals, images.RemoveImage{Repository: image.Repository, Tag: image.Tag, Digest: d})
		}
	}
	refusal := o.CheckConsent(ctx, removals)
	if refusal == nil {
		return o.removeAll(ctx, wanted, opt.DryRun)
	}
	if !errors.Is(refusal, images.ErrRunning) {
		return &Removals{Images: []ImageRemoval{}}, refusal
	}
	o.Consents = true
	preview, err := o.removeAll(ctx, wanted, true)
	preview.NeedsYes = true
	if opt.DryRun {
		return preview, err
	}
	return preview, refusal
}

func (o Operator) removeAll(ctx context.Context, wanted []images.ImageRef, dryRun bool) (*Removals, error) {
	result := &Removals{Images: []ImageRemoval{}}
	return result, o.WithDryRun(dryRun, func(o Operator) error {
		var failures []error
		for _, image := range wanted {
			err := o.addRemoval(ctx, image, dryRun, result)
			if err == nil {
				continue
			}
			failures = append(failures, o.explainAddress(err, image))
			if kind := KindOf(err); kind == Failed || kind == Invalid {
				return Error{kind, errors.Join(failures...)}
			}
		}
		return errors.Join(failures...)
	})
}

// addRemoval removes one image, and adds it to the result unless it cannot be identified.
func (o Operator) addRemoval(ctx context.Context, image images.ImageRef, dryRun bool, result *Removals) (err error) {
	if image.Digest, err = o.expandFromRepository(ctx, image); err != nil {
		return err
	}
	report, err := o.RemoveImage(ctx, images.RemoveImage{Repository: image.Repository, Tag: image.Tag, Digest: image.Digest})
	report.DryRun = dryRun
	result.RunningUnknown = result.RunningUnknown || report.RunningErr != nil
	result.Images = append(result.Images, report)
	return err
}

// findEnvironments sets r.Running.
func (o Operator) findEnvironments(ctx context.Context, repository string, r *ImageRemoval) error {
	list, err := running.Read(ctx, o.Store)
	if err != nil {
		return err
	}
	var removed digest.Digest
	if r.Removed {
		removed = r.Digest
	}
	r.Running, err = list.Affected(ctx, repository, r.Tags, removed)
	return err
}

// explainAddress adds advice to the error about an unknown image whose name begins like a host
// name. Such a name cannot be refused in advance, because it is a valid repository name.
func (o Operator) explainAddress(err error, image images.ImageRef) error {
	host, rest, hasPath := strings.Cut(image.Repository, "/")
	if KindOf(err) != Unknown || !hasPath || !strings.Contains(host, ".") || o.resolve(image.Repository).Mirrored {
		return err
	}
	image.Repository = rest
	return fmt.Errorf("%w; omit the registry's address: %s", err, image)
}

// RepositoryRemoval is what "repository rm" reports in JSON.
type RepositoryRemoval struct {
	DryRun     bool       `json:"dry_run"`
	Repository string     `json:"repository"`
	Complete   bool       `json:"complete"`
	Manifests  int        `json:"manifests"`
	Tags       int        `json:"tags"`
	Until      *time.Time `json:"until,omitempty"` // the end of the restore period
}

// RemovedRepository describes the outcome of removing a repository.
type RemovedRepository struct {
	RepositoryRemoval
	Items          []RemovedItem `json:"items,omitempty"`           // only in a dry run
	Running        []string      `json:"running,omitempty"`         // the environments that run any of its images
	RunningUnknown bool          `json:"running_unknown,omitempty"` // the lists of running images are unreadable
	NeedsYes       bool          `json:"needs_yes,omitempty"`       // an image may be running, so the removal needs yes
}

// RemovedItem is a tag or a manifest of a removed repository.
type RemovedItem struct {
	Tag       string        `json:"tag,omitempty"` // absent for a manifest
	Digest    digest.Digest `json:"digest"`
	MediaType string        `json:"media_type,omitempty"`
	Subject   digest.Digest `json:"subject,omitempty"`
	Size      int64         `json:"size,omitempty"` // the size of the manifest itself, in bytes
}

// RemoveRepository removes all images of a repository. The progress counts manifests. If an image
// is running and opt.Yes is not set, it fails with images.ErrRunning, except in a dry run.
func (o Operator) RemoveRepository(ctx context.Context, repository string, opt RemoveOptions, progress Progress) (*RemovedRepository, error) {
	o.Consents = opt.Yes
	result, err := o.removeRepository(ctx, repository, opt.DryRun, progress)
	needsYes := errors.Is(err, images.ErrRunning)
	if needsYes && opt.DryRun {
		o.Consents = true
		result, err = o.removeRepository(ctx, repository, true, progress)
	}
	result.NeedsYes = needsYes
	if result.Manifests > 0 || needsYes {
		list, err := running.Read(ctx, o.Store)
		result.Running = list.WhereAny(repository)
		result.RunningUnknown = err != nil
	}
	return result, err
}

func (o Operator) removeRepository(ctx context.Context, repository string, dryRun bool, progress Progress) (*RemovedRepository, error) {
	result := new(RemovedRepository)
	manifests := 0
	var lastAudited digest.Digest
	found := func(item images.RemovedItem) {
		if item.Tag == "" {
			manifests++
			progress(manifests, 0)
		}
		if dryRun {
			result.Items = append(result.Items, RemovedItem(item))
			return
		}
		// A manifest follows its tags, whose records already name it.
		if item.Tag != "" || item.Digest != lastAudited {
			o.audit(ActionDelete, images.ImageRef{Repository: repository, Tag: item.Tag, Digest: item.Digest}, nil)
			lastAudited = item.Digest
		}
	}
	done, err := o.gate().RemoveRepository(ctx, images.RemoveRepository{Repository: repository, DryRun: dryRun, Found: found})
	if !dryRun && !errors.Is(err, images.ErrRunning) {
		o.audit(ActionDelete, images.ImageRef{Repository: repository}, err)
	}
	result.RepositoryRemoval = RepositoryRemoval{
		DryRun: dryRun, Repository: repository, Complete: err == nil,
		Manifests: done.Manifests, Tags: done.Tags, Until: deadline(done.Until),
	}
	return result, err
}
