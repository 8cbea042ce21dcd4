package follow

import (
	"context"
	"fmt"
	"maps"
	"math"
	"slices"

	"github.com/elliptics-registry/elliptics-registry/internal/config/policy"
	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/images/db"
)

// Selection selects the local repositories for an operator's command, such as Diff or Promote.
// Promote, Resume, and Failback return the repositories that they have changed, and can be repeated
// after an interruption.
type Selection struct {
	Repositories policy.Patterns // patterns for local repository names; empty selects all
	DryRun       bool
}

func (selected Selection) has(name string) bool {
	return len(selected.Repositories) == 0 || selected.Repositories.Match(name)
}

// Promote performs a failover: it turns repositories that follow a source into ordinary
// repositories, which accept pushes. It does not contact the source.
func Promote(ctx context.Context, s *images.Store, source string, selected Selection) ([]string, error) {
	return selected.updateFollowed(ctx, s, source, func(o *images.Owner) { o.Promoted = true })
}

// Resume lets the follower overwrite all tags that have been changed locally up to this moment. It
// also makes the follower fetch lost layers and manifests again, and search for new referrers.
func Resume(ctx context.Context, s *images.Store, source string, selected Selection) ([]string, error) {
	return selected.updateFollowed(ctx, s, source, func(o *images.Owner) { o.Since, o.Repair = s.Records().Now().Time(), true })
}

// Failback reverses a failover: it makes the selected repositories follow the source, even if they
// have local images or were promoted. It changes only the repositories that the source offers. This
// rules out a cycle, because the source never offers a repository that it copies from this
// registry.
//
// localOnly lists the selected local repositories that the source does not offer, perhaps because
// it has deleted them since the failover. They remain ordinary repositories, and do not appear in
// the follower's status.
func (f *Follower) Failback(ctx context.Context, selected Selection) (changed, localOnly []string, err error) {
	offered, _, err := f.offered(ctx)
	if err != nil {
		return nil, nil, err
	}
	if localOnly, err = f.localOnly(ctx, selected, offered); err != nil {
		return nil, nil, err
	}
	changed, err = selected.update(ctx, f.store, slices.Sorted(maps.Keys(offered)), func(name string, o *images.Owner) bool {
		if o.Followed() || images.CheckRepository(name) != nil || f.isMirrored(name) {
			return false
		}
		f.assign(o, offered[name])
		o.Since = f.store.Records().Now().Time()
		return true
	})
	return changed, localOnly, err
}

// localOnly is like unoffered, but returns only the repositories that do not follow any source. It
// fails if the source may have such a repository below an unlistable pattern.
func (f *Follower) localOnly(ctx context.Context, selected Selection, offered map[string]images.RepositorySummary) (names []string, err error) {
	unoffered, err := f.unoffered(ctx, selected, offered)
	if err != nil {
		return nil, err
	}
	for _, name := range unoffered {
		owner, err := f.store.Owner(ctx, name)
		if err != nil {
			return nil, err
		}
		if owner.Followed() {
			continue
		}
		if err := f.source.listingError(f.sourceName(name)); err != nil {
			return nil, fmt.Errorf("%s: %w", name, err)
		}
		names = append(names, name)
	}
	return names, nil
}

// unoffered returns the local repositories that the source does not offer. It includes only the
// names that match both the operator's selection and the follower's configuration.
func (f *Follower) unoffered(ctx context.Context, selected Selection, offered map[string]images.RepositorySummary) ([]string, error) {
	catalog, _, err := f.store.Repositories(ctx, "", math.MaxInt)
	return slices.DeleteFunc(catalog, func(name string) bool {
		_, isOffered := offered[name]
		return isOffered || f.sourceName(name) == "" || !selected.has(name) || f.isMirrored(name)
	}), err
}

func (selected Selection) updateFollowed(ctx context.Context, s *images.Store, source string, change func(*images.Owner)) ([]string, error) {
	list, err := s.Records().List(ctx, db.FollowedList)
	if err != nil {
		return nil, err
	}
	names, _ := list.Names("", list.Len())
	return selected.update(ctx, s, names, func(_ string, o *images.Owner) bool {
		if !o.FollowedBy(source) {
			return false
		}
		change(o)
		return true
	})
}

// update calls the given function with the owner record of each selected repository. If the
// function returns true, update stores the modified record.
func (selected Selection) update(ctx context.Context, s *images.Store, names []string, change func(string, *images.Owner) bool) (changed []string, err error) {
	for _, name := range names {
		if !selected.has(name) {
			continue
		}
		owner, err := s.Owner(ctx, name)
		if err != nil {
			return changed, err
		}
		if !change(name, &owner) {
			continue
		}
		if !selected.DryRun {
			if err := setOwner(ctx, s, name, owner); err != nil {
				return changed, fmt.Errorf("%s: %w", name, err)
			}
		}
		changed = append(changed, name)
	}
	return changed, nil
}

// setOwner stores the owner record of a repository. It also writes the repository's entry in
// db.FollowedList twice, with Recheck. The write before the record ensures that Promote finds the
// repository in that list even after a crash. The write after the record gives the entry a new
// timestamp, which makes the follower read the new record.
func setOwner(ctx context.Context, s *images.Store, repository string, owner images.Owner) error {
	if _, err := s.Recheck(ctx, repository); err != nil {
		return err
	}
	if err := s.SetOwner(ctx, repository, owner); err != nil {
		return err
	}
	_, err := s.Recheck(ctx, repository)
	return err
}
