package images

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/opencontainers/go-digest"

	"github.com/elliptics-registry/elliptics-registry/internal/images/db"
)

// restoreTag points the requested tag back to a manifest from its history. It uses the requested
// digest or, if the request has none, the manifest that the tag pointed to previously.
func (u *undeletion) restoreTag(ctx context.Context) error {
	t, err := u.db.ReadTag(ctx, u.request.Repository, u.request.Tag)
	if err != nil {
		return err
	}
	if t.Set.IsZero() {
		return fmt.Errorf("%s:%s: %w", u.request.Repository, u.request.Tag, ErrTagUnknown)
	}
	if u.request.IfDeleted && t.Digest != "" {
		return fmt.Errorf("%s: %w: the tag exists", &u.request, ErrNotDeleted)
	}
	if want := u.request.IfMatch; want != "" && want != t.Digest {
		// A tag that passes this check may still change afterwards. That is safe, because
		// undeletion.push sets the tag only if it is unchanged.
		return fmt.Errorf("%s:%s: %w: the tag points to %s", u.request.Repository, u.request.Tag, ErrPrecondition, cmp.Or(string(t.Digest), "nothing"))
	}
	d := u.request.Digest
	if d == t.Digest && d != "" {
		return fmt.Errorf("%s: %w: the tag already points to that image", &u.request, ErrNotDeleted)
	}
	i := slices.IndexFunc(t.History, func(c db.TagChange) bool { return c.Digest == d })
	if d == "" {
		if i, err = u.previousBuild(ctx, t); err != nil {
			return err
		}
	}
	wasUndeleted := t.Digest != "" && (t.Undeleted || t.By == db.ByUndelete)
	switch {
	case i >= 0 && d == "" && wasUndeleted: // Two people may respond to the same accident.
		return fmt.Errorf("%s: %w: an undelete has already pointed the tag to %s; to undo that, undelete %s",
			&u.request, ErrNotDeleted, t.Digest, Name(u.request.Repository, t.Name, t.History[i].Digest))
	case i >= 0 && d == "" && wasPushedBack(t, i): // CI may have repaired the accident.
		return fmt.Errorf("%s: %w: a push has already brought the deleted tag back; to move it to its previous image, undelete %s",
			&u.request, ErrNotDeleted, Name(u.request.Repository, t.Name, t.History[i].Digest))
	case i < 0 && d == "":
		return fmt.Errorf("%s: %w: the tag has never pointed to another image", &u.request, ErrNotDeleted)
	case i < 0:
		return fmt.Errorf("%s: %w: the tag never pointed to that image; see the tag's history", &u.request, ErrNotDeleted)
	}
	if err := u.restoreManifest(ctx, t.History[i].Digest, t); err != nil {
		return err
	}
	if !slices.Contains(u.result.Tags, t.Name) {
		return fmt.Errorf("%s:%s: %w: another request has set the tag; see its history", u.request.Repository, t.Name, ErrPrecondition)
	}
	return nil
}

// wasPushedBack reports whether a tag was deleted, and then pushed again with the same image.
// previous is the result of previousBuild.
func wasPushedBack(t *db.Tag, previous int) bool {
	for i, c := range t.History[:previous] {
		if t.Digest != "" && c.Digest == "" && t.History[i+1].Digest == t.Digest {
			return true
		}
	}
	return false
}

// maxPartLead is the longest time by which a part precedes its index within one push. An image that
// has held the tag for longer was a build of its own.
const maxPartLead = 10 * time.Minute

// previousBuild returns the position in t.History of the tag's previous manifest, or -1. It skips
// the parts that the push of the current index has set the tag to (see isPartOf), and never moves a
// tag from an index to an attestation, which a failed or concurrent push may have left there.
func (u *undeletion) previousBuild(ctx context.Context, t *db.Tag) (int, error) {
	current, err := u.documentOrEmpty(ctx, t.Digest)
	if err != nil {
		return 0, err
	}
	push := t.TagChange
	for i, c := range t.History {
		isSamePush := !push.Undeleted && c.By == push.By && push.Set.Sub(c.Set) < maxPartLead
		switch {
		case c.Digest == t.Digest:
			push = c // The index was pushed more than once.
		case c.Digest == "", isSamePush && isPartOf(current, c.Digest):
		case !current.IsIndex():
			return i, nil
		default:
			previous, err := u.documentOrEmpty(ctx, c.Digest)
			if err != nil {
				return i, err
			}
			if !IsBuildKitAttestation(previous) {
				return i, nil
			}
		}
	}
	return -1, nil
}

// documentOrEmpty returns an empty document if d is "" or unknown, because a missing manifest must
// not prevent moving a tag.
func (u *undeletion) documentOrEmpty(ctx context.Context, d digest.Digest) (*db.Document, error) {
	if d == "" {
		return new(db.Document), nil
	}
	m, err := u.Manifest(ctx, u.request.Repository, d)
	if errors.Is(err, ErrManifestUnknown) {
		return new(db.Document), nil
	}
	if err != nil {
		return nil, err
	}
	return m.Document(), nil
}
