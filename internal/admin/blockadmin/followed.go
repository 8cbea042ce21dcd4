package blockadmin

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/opencontainers/go-digest"

	"github.com/elliptics-registry/elliptics-registry/internal/images"
)

// FollowedEntry describes a manifest that one repository refuses, because its source blocks it.
type FollowedEntry struct {
	Repository string        `json:"repository"`
	Digest     digest.Digest `json:"digest"`
	Source     string        `json:"source"` // the name of the source in the configuration
	Reason     string        `json:"reason"`
	Since      time.Time     `json:"since"`
}

func followedEntryOf(b images.FollowedBlock) FollowedEntry {
	return FollowedEntry{Repository: b.Repository, Digest: b.Digest, Source: b.Source, Reason: b.Reason, Since: b.Since.UTC().Truncate(time.Second)}
}

func (e FollowedEntry) String() string { return images.Name(e.Repository, "", e.Digest) }

// liftFollowed lifts the entries of a source that cover an image, with all that they cover, except
// in the repositories that still follow the source.
func (o Operator) liftFollowed(ctx context.Context, image images.ImageRef, all []images.FollowedBlock, result *Lifted) error {
	isNamed := make(map[string]bool)
	for _, b := range all {
		if b.Digest == image.Digest {
			isNamed[b.Entry] = true
		}
	}
	var lifted []images.FollowedBlock
	for _, b := range all {
		if !isNamed[b.Entry] {
			continue
		}
		owner, err := o.Images.Store.Owner(ctx, b.Repository)
		if err != nil {
			return err
		}
		if owner.FollowedBy(b.Source) {
			result.Notices = append(result.Notices, fmt.Sprintf(`%s follows %s, which blocks the image; lift the block there, or here after "follow promote %[2]s"`, b.Repository, b.Source))
			continue
		}
		lifted = append(lifted, b)
		result.Followed = append(result.Followed, followedEntryOf(b))
	}
	result.Notices = slices.Compact(result.Notices)
	if len(lifted) == 0 {
		return nil
	}
	err := o.Images.Store.ChangeFollowedBlocks(ctx, nil, lifted)
	o.audit(ActionRemove, image, err)
	return err
}
