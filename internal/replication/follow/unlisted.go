package follow

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math"
	"strings"
	"time"

	"github.com/elliptics-registry/elliptics-registry/internal/images"
)

// unlistedFingerprint replaces the fingerprint of an unlisted repository that is still compared.
const unlistedFingerprint = "unlisted"

var errVanished = errors.New("the source no longer offers it, or it is no longer selected; nothing was deleted")

// errUnlistable marks a repository whose pattern cannot be listed. Only the pattern is reported.
var errUnlistable = errors.New("its pattern cannot be listed")

// followsEmptied reports whether the follower deletes the tags of emptied repositories. Only an
// elliptics-registry records each deletion, which distinguishes it from a loss.
func (f *Follower) followsEmptied() bool { return f.opt.Retention && f.source.extended }

// sourceName returns the source's name for a local repository, or "" if it is not selected.
func (f *Follower) sourceName(local string) string {
	name, hasPrefix := strings.CutPrefix(local, f.opt.Into+"/")
	isBelow := hasPrefix || f.opt.Into == ""
	if !isBelow || !f.selection.HasRepository(name) {
		return ""
	}
	return name
}

// planUnlisted adds a followed repository to offered if it may have been emptied, so that its tags
// are compared as usual. Otherwise, the repository has vanished, unless its pattern is unlistable.
func (f *Follower) planUnlisted(ctx context.Context, r *repository, offered map[string]images.RepositorySummary) {
	if f.source.listingError(f.sourceName(r.name)) != nil {
		r.err = errUnlistable
		r.changes = nil
		r.compared = time.Time{}
		return
	}
	err := f.noteSourceID(ctx, r)
	if name := f.sourceName(r.name); err == nil && name != "" && f.followsEmptied() {
		offered[r.name] = images.RepositorySummary{Name: name, Fingerprint: unlistedFingerprint, Age: math.MaxInt64}
		return
	}
	r.offered = images.RepositorySummary{}
	if !r.isEmptyOnBothSides() {
		r.err = cmp.Or(err, f.noteVanished(ctx, r))
	}
	r.compared = time.Time{}
}

// hasVanished interprets the error, if any, from reading the inventory of a followed repository.
func (f *Follower) hasVanished(r *repository, owner *images.Owner, inventoryErr error) bool {
	if !errors.Is(inventoryErr, images.ErrNameUnknown) {
		return r.offered.Fingerprint == unlistedFingerprint
	}
	isSameSource := len(owner.Via) > 0 && owner.Via[len(owner.Via)-1] == f.source.id
	return !f.followsEmptied() || !isSameSource
}

// noteVanished discards the last comparison. It returns errVanished if any local tags are left.
func (f *Follower) noteVanished(ctx context.Context, r *repository) error {
	r.examples = nil
	r.setResult(f.now(), result{vanished: true, tags: r.tags, arrived: r.arrived})
	switch tags, err := f.store.TagList(ctx, r.name); {
	case err != nil && !errors.Is(err, images.ErrNameUnknown):
		return err
	case len(tags) > 0:
		remedy := "check that the login may still pull it there"
		if f.source.extended {
			remedy += "; if it has expired there, set followretention"
		}
		return fmt.Errorf(`%w; %s; otherwise, "follow promote %s %s" makes it an ordinary repository`, errVanished, remedy, f.opt.Name, r.name)
	}
	r.tags = 0
	return nil
}

func (r *repository) isEmptyOnBothSides() bool {
	isUnlisted := r.vanished || r.offered.Fingerprint == unlistedFingerprint
	return isUnlisted && r.err == nil && r.tags+len(r.kept) == 0
}
