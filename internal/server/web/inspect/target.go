package inspect

import (
	"context"
	"errors"
	"slices"
	"strings"

	"github.com/opencontainers/go-digest"
	v1 "github.com/opencontainers/image-spec/specs-go/v1"

	"github.com/elliptics-registry/elliptics-registry/internal/formats/ociindex"
	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/server/web/display"
)

// Target is the image or artifact that a page shows.
type Target struct {
	Repository, Tag string
	Digest          digest.Digest // the digest of the requested manifest, which may be an index
	Manifest        *images.Manifest
	Parsed          *Manifest
	Platforms       []Platform // an index's platforms, with the selected one marked
	// Image is the manifest whose layers the page shows. If the target is an index, image is the
	// selected platform's manifest. Otherwise it equals the field parsed.
	Image *Manifest
	// Shown is the digest of the manifest in the field image. It is "" if the index lists no
	// platform, or if the selected platform's manifest was never pushed.
	Shown digest.Digest
	// Child is the stored manifest of the selected platform, or nil if there is none.
	Child *images.Manifest
	// LacksPlatform is true if another platform than the requested one is shown.
	LacksPlatform bool
	Notices       display.Notices
}

// Reference returns REPOSITORY:TAG or REPOSITORY@DIGEST.
func (t *Target) Reference() string {
	if t.Tag != "" {
		return t.Repository + ":" + t.Tag
	}
	return t.Repository + "@" + string(t.Digest)
}

// SplitReference splits REPOSITORY:TAG and REPOSITORY@DIGEST.
func SplitReference(s string) (repository, tag string, d digest.Digest) {
	if name, hash, ok := strings.Cut(s, "@"); ok {
		return name, "", digest.Digest(hash)
	}
	repository, tag, _ = strings.Cut(s, ":")
	return repository, tag, ""
}

// Resolve reads REPOSITORY:TAG or REPOSITORY@DIGEST, and selects a platform's image in an index.
// Even after an error, t holds the parsed reference, so that the caller can look for a deletion.
func (in *Inspector) Resolve(ctx context.Context, reference, platform string) (t *Target, err error) {
	t = new(Target)
	t.Repository, t.Tag, t.Digest = SplitReference(reference)
	if t.Tag != "" {
		now, err := in.opt.Images.Tag(ctx, t.Repository, t.Tag)
		if err != nil {
			return t, err
		}
		t.Digest = now.Digest
	}
	if t.Manifest, t.Parsed, err = in.readManifest(ctx, t.Repository, t.Digest); err != nil {
		return t, err
	}
	t.Image, t.Shown = t.Parsed, t.Digest
	if t.Parsed.Problem != nil {
		t.Notices.Add(unreadManifest, display.Short(t.Digest), t.Parsed.Problem)
	}
	if t.Parsed.isIndex {
		err = in.selectImage(ctx, t, platform)
	} else if platform != "" && platform != string(t.Digest) {
		if has := in.PlatformOf(ctx, t); has.Name != "" && !has.matches(platform) {
			t.LacksPlatform = true
			t.Notices.Add(otherPlatform, t.Reference(), has.Name)
		}
	}
	return t, err
}

const otherPlatform = "%s has no image for the requested platform, so %s is shown."

// PlatformOf returns the platform of the image that t shows. Its name is "" if it is unknown.
func (in *Inspector) PlatformOf(ctx context.Context, t *Target) Platform {
	if i := slices.IndexFunc(t.Platforms, func(p Platform) bool { return p.Selected }); i >= 0 {
		return t.Platforms[i]
	}
	config, _ := in.ReadConfig(ctx, t.Repository, t.Image) // The pages report the error elsewhere.
	return Platform{Name: PlatformName(&config.Platform), Digest: t.Shown, spec: config.Platform}
}

// ImageWasRead reports whether t.image is an image manifest that was read completely.
func (t *Target) ImageWasRead() bool {
	return t.Shown != "" && !t.Image.isIndex && t.Image.Problem == nil
}

// MaxPlatforms limits how many images of an index a page links to.
const MaxPlatforms = 100

// selectImage lists the platforms of the index t, and reads the image of one of them into t.image.
func (in *Inspector) selectImage(ctx context.Context, t *Target, wanted string) error {
	t.Image, t.Shown = new(Manifest), ""
	list := PlatformsOf(t.Parsed.Manifests)
	if len(list) == 0 {
		return nil
	}
	at, isWanted := SelectPlatform(list, wanted)
	if !isWanted {
		t.LacksPlatform = true
		t.Notices.Add(otherPlatform, t.Reference(), list[at].Name)
	}
	if last := MaxPlatforms - 1; at > last {
		// The list is about to be truncated, so move the selected image to the last position that
		// is kept.
		list[last], at = list[at], last
	}
	t.Platforms = display.FirstRows(list, MaxPlatforms, "platforms", &t.Notices)
	selected := &t.Platforms[at]
	selected.Selected = true
	child, image, err := in.readManifest(ctx, t.Repository, selected.Digest)
	switch {
	case errors.Is(err, images.ErrManifestUnknown):
		selected.Missing = true
		why := "was not pushed to this repository"
		if in.opt.IsCached(t.Repository) {
			why = "is not cached. The cache fetches a platform when a client pulls it"
		}
		t.Notices.Add("The image of %s for %s %s.", t.Reference(), selected.Name, why)
		return nil
	case err != nil:
		return err
	case image.Problem != nil:
		t.Notices.Add(unreadManifest, display.Short(selected.Digest), image.Problem)
	case image.isIndex:
		t.Notices.Add("The entry %s is another index, whose images were not read. Open it by its digest, %s.", selected.Name, selected.Digest)
	}
	t.Image, t.Shown = image, selected.Digest
	t.Child = child
	return nil
}

// PlatformsOf returns the platforms among the entries of an index. If several images have the same
// platform, the names of the later ones end with "@" and their short digest.
func PlatformsOf(entries []v1.Descriptor) (list []Platform) {
	isPlatform := ociindex.PlatformTest(entries)
	isTaken := make(map[string]bool)
	for i := range entries {
		e := &entries[i]
		if !isPlatform(*e) {
			continue
		}
		p := Platform{Name: display.Short(e.Digest), Digest: e.Digest}
		if name := PlatformName(e.Platform); name != "" {
			if isTaken[name] {
				name += "@" + p.Name
			}
			isTaken[name] = true
			p.Name, p.spec = name, *e.Platform
		}
		list = append(list, p)
	}
	return list
}

// SelectPlatform returns the position of the platform that best matches the wanted name or digest.
// It falls back to linux/amd64, and then to the first platform. isWanted is then false, unless
// wanted is "".
func SelectPlatform(list []Platform, wanted string) (at int, isWanted bool) {
	if at := findPlatform(list, wanted); at >= 0 {
		return at, true
	}
	return max(findPlatform(list, "linux/amd64"), 0), wanted == ""
}

func findPlatform(list []Platform, wanted string) int {
	key := images.PlatformKey(parsePlatform(wanted))
	for _, test := range []func(Platform) bool{
		func(p Platform) bool { return p.Name == wanted || string(p.Digest) == wanted },
		func(p Platform) bool { return p.spec.OS != "" && images.PlatformKey(&p.spec) == key },
		func(p Platform) bool { return p.matches(wanted) },
	} {
		if at := slices.IndexFunc(list, test); at >= 0 {
			return at
		}
	}
	return -1
}

func (p Platform) matches(wanted string) bool {
	return p.Name == wanted || (p.spec.OS != "" && images.MatchesPlatform(&p.spec, parsePlatform(wanted)))
}

// parsePlatform parses the name of a Platform. An invalid name yields a platform that no image has.
func parsePlatform(name string) *v1.Platform {
	p := new(v1.Platform)
	name, _, _ = strings.Cut(name, "@")
	name, p.OSVersion, _ = strings.Cut(name, ":")
	p.OS, name, _ = strings.Cut(name, "/")
	p.Architecture, p.Variant, _ = strings.Cut(name, "/")
	return p
}

// SelectedName returns the name of the selected platform, or "" if none is selected.
func SelectedName(list []Platform) string {
	if i := slices.IndexFunc(list, func(p Platform) bool { return p.Selected }); i >= 0 {
		return list[i].Name
	}
	return ""
}

// Platform describes an image in an index.
//
// It is an entry of an index: the image for one platform, such as linux/arm64.
type Platform struct {
	Name     string        `json:"name"`
	Digest   digest.Digest `json:"digest"`
	Missing  bool          `json:"missing,omitempty"` // the image was never pushed
	Selected bool          `json:"selected,omitempty"`

	spec v1.Platform
}
