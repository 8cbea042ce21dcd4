package web

import (
	"context"
	"errors"
	"slices"
	"strings"

	"github.com/opencontainers/go-digest"
	v1 "github.com/opencontainers/image-spec/specs-go/v1"

	"github.com/elliptics-registry/elliptics-registry/internal/images"
)

// target is the image or artifact that a page is about.
type target struct {
	repository, tag string
	digest          digest.Digest // of the index that the tag points to, or of the image
	manifest        *images.Manifest
	parsed          *manifest
	platforms       []Platform // of an index, the selected one marked
	// image is the selected image of an index, or the same as parsed.
	image *manifest
	shown digest.Digest // of image; "" if it was never pushed
}

// reference names the target as people do.
func (t *target) reference() string {
	if t.tag != "" {
		return t.repository + ":" + t.tag
	}
	return t.repository + "@" + string(t.digest)
}

// splitReference splits REPOSITORY:TAG and REPOSITORY@DIGEST.
func splitReference(s string) (repository, tag string, d digest.Digest) {
	if name, hash, ok := strings.Cut(s, "@"); ok {
		return name, "", digest.Digest(hash)
	}
	repository, tag, _ = strings.Cut(s, ":")
	return repository, tag, ""
}

// target finds what a reference names, and the image for a platform. If that is unknown
// in a repository that the viewer may pull, it also returns what was looked for.
func (h *Handler) target(r *request, reference, platform string) (t *target, err error) {
	t = new(target)
	if t.repository, t.tag, t.digest = splitReference(reference); images.CheckRepository(t.repository) != nil || !r.viewer.mayPull(t.repository) {
		return nil, notFound("There is no such image, or you may not see it.")
	}
	if t.tag != "" {
		now, err := h.opt.Images.Tag(r.Context(), t.repository, t.tag)
		if err != nil {
			return t, err
		}
		t.digest = now.Digest
	}
	if t.manifest, err = h.opt.Images.Manifest(r.Context(), t.repository, t.digest); err != nil {
		return t, err
	}
	t.parsed = parse(t.manifest)
	t.image, t.shown = t.parsed, t.digest
	if len(t.parsed.Manifests) > 0 {
		t.platforms = platforms(t.parsed.Manifests, platform)
		t.image, t.shown, err = h.selected(r.Context(), t.repository, t.platforms)
	}
	return t, err
}

// platforms lists the images of an index. Without a wish, the one for linux/amd64
// is selected, or the first.
func platforms(entries []v1.Descriptor, wanted string) (list []Platform) {
	for i := range entries {
		if !isPlatform(&entries[i]) {
			continue
		}
		name := platformName(entries[i].Platform)
		if name == "" {
			name = short(entries[i].Digest)
		}
		list = append(list, Platform{Name: name, Digest: entries[i].Digest})
	}
	if len(list) == 0 {
		return nil
	}
	at := slices.IndexFunc(list, func(p Platform) bool { return p.Name == wanted || string(p.Digest) == wanted })
	if at < 0 {
		at = slices.IndexFunc(list, func(p Platform) bool { return p.Name == "linux/amd64" })
	}
	list[max(at, 0)].Selected = true
	return list
}

// selected reads the selected image of an index.
func (h *Handler) selected(ctx context.Context, repository string, list []Platform) (*manifest, digest.Digest, error) {
	for i := range list {
		if !list[i].Selected {
			continue
		}
		m, err := h.opt.Images.Manifest(ctx, repository, list[i].Digest)
		if errors.Is(err, images.ErrManifestUnknown) {
			list[i].Missing = true
			break
		}
		if err != nil {
			return nil, "", err
		}
		return parse(m), m.Digest, nil
	}
	return new(manifest), "", nil
}

// selectedName returns the name of the selected platform; "" for none.
func selectedName(list []Platform) string {
	if i := slices.IndexFunc(list, func(p Platform) bool { return p.Selected }); i >= 0 {
		return list[i].Name
	}
	return ""
}
