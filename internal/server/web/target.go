package web

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"strings"

	"github.com/opencontainers/go-digest"

	"github.com/elliptics-registry/elliptics-registry/internal/images"
)

// target is the image or artifact that a page shows.
type target struct {
	repository, tag string
	digest          digest.Digest // the digest of the requested manifest, which may be an index
	manifest        *images.Manifest
	parsed          *manifest
	platforms       []Platform // an index's platforms, with the selected one marked
	// image is the manifest whose layers the page shows. If the target is an index, image is the
	// selected platform's manifest. Otherwise it equals the field parsed.
	image *manifest
	// shown is the digest of the manifest in the field image. It is "" if the index lists no
	// platform, or if the selected platform's manifest was never pushed.
	shown   digest.Digest
	notices Notices
}

// reference returns REPOSITORY:TAG or REPOSITORY@DIGEST.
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

// resolve reads REPOSITORY:TAG or REPOSITORY@DIGEST, and selects a platform's image in an index.
// Even after an error, t holds the parsed reference, so that the caller can look for a deletion.
func (in *inspector) resolve(ctx context.Context, reference, platform string) (t *target, err error) {
	t = new(target)
	t.repository, t.tag, t.digest = splitReference(reference)
	if t.tag != "" {
		now, err := in.opt.Images.Tag(ctx, t.repository, t.tag)
		if err != nil {
			return t, err
		}
		t.digest = now.Digest
	}
	if t.manifest, t.parsed, err = in.readManifest(ctx, t.repository, t.digest); err != nil {
		return t, err
	}
	t.image, t.shown = t.parsed, t.digest
	if t.parsed.problem != nil {
		t.notices.add(unreadManifest, short(t.digest), t.parsed.problem)
	}
	if t.parsed.isIndex {
		err = in.selectImage(ctx, t, platform)
	} else if platform != "" {
		t.notices.add("%s is not a multi-platform image, so the requested platform was ignored.", t.reference())
	}
	return t, err
}

// imageWasRead reports whether t.image is an image manifest that was read completely.
func (t *target) imageWasRead() bool {
	return t.shown != "" && !t.image.isIndex && t.image.problem == nil
}

// maxPlatforms limits how many images of an index a page links to.
const maxPlatforms = 100

// selectImage lists the platforms of the index t, and reads the image of one of them into t.image.
// It selects the wanted platform, which is given by name or by digest. If the index lacks that
// platform, it falls back to linux/amd64, and then to the first platform.
func (in *inspector) selectImage(ctx context.Context, t *target, wanted string) error {
	t.image, t.shown = new(manifest), ""
	var list []Platform
	isPlatform := platformTest(t.parsed.Manifests)
	for i := range t.parsed.Manifests {
		if e := &t.parsed.Manifests[i]; isPlatform(e) {
			list = append(list, Platform{Name: cmp.Or(platformName(e.Platform), short(e.Digest)), Digest: e.Digest})
		}
	}
	if len(list) == 0 {
		return nil
	}
	at := slices.IndexFunc(list, func(p Platform) bool { return p.Name == wanted || string(p.Digest) == wanted })
	if at < 0 {
		at = max(slices.IndexFunc(list, func(p Platform) bool { return p.Name == "linux/amd64" }), 0)
		if wanted != "" {
			t.notices.add("%s has no image for the requested platform, so %s is shown.", t.reference(), list[at].Name)
		}
	}
	if last := maxPlatforms - 1; at > last {
		// The list is about to be truncated, so move the selected image to the last position that
		// is kept.
		list[last], at = list[at], last
	}
	t.platforms = firstRows(list, maxPlatforms, "platforms", &t.notices)
	selected := &t.platforms[at]
	selected.Selected = true
	_, image, err := in.readManifest(ctx, t.repository, selected.Digest)
	switch {
	case errors.Is(err, images.ErrManifestUnknown):
		selected.Missing = true
		t.notices.add("The image of %s for %s was not pushed to this repository.", t.reference(), selected.Name)
		return nil
	case err != nil:
		return err
	case image.problem != nil:
		t.notices.add(unreadManifest, short(selected.Digest), image.problem)
	case image.isIndex:
		t.notices.add("The entry %s is another index, whose images were not read. Open it by its digest, %s.", selected.Name, selected.Digest)
	}
	t.image, t.shown = image, selected.Digest
	return nil
}

// selectedName returns the name of the selected platform, or "" if none is selected.
func selectedName(list []Platform) string {
	if i := slices.IndexFunc(list, func(p Platform) bool { return p.Selected }); i >= 0 {
		return list[i].Name
	}
	return ""
}
