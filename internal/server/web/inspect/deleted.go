package inspect

import (
	"context"

	"github.com/elliptics-registry/elliptics-registry/internal/server/web/display"
)

// ResolveDeleted is like Resolve, for a target whose manifest may be deleted but restorable. It
// sets only the platforms and the shown digest.
func (in *Inspector) ResolveDeleted(ctx context.Context, t *Target, platform string) error {
	m, err := in.opt.Images.ManifestEvenIfDeleted(ctx, t.Repository, t.Digest)
	if err != nil {
		return err
	}
	t.Shown = t.Digest
	t.Platforms = display.FirstRows(PlatformsOf(m.Document().Manifests), MaxPlatforms, "platforms", &t.Notices)
	if len(t.Platforms) == 0 {
		return nil
	}
	at, isWanted := SelectPlatform(t.Platforms, platform)
	if !isWanted {
		t.Notices.Add(otherPlatform, t.Reference(), t.Platforms[at].Name)
	}
	t.Platforms[at].Selected = true
	t.Shown = t.Platforms[at].Digest
	return nil
}
