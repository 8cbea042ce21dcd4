package images

import (
	"context"
	"fmt"

	"github.com/opencontainers/go-digest"

	"github.com/elliptics-registry/elliptics-registry/internal/images/db"
	"github.com/elliptics-registry/elliptics-registry/internal/images/permit"
	"github.com/elliptics-registry/elliptics-registry/internal/store/format"
	"github.com/elliptics-registry/elliptics-registry/internal/store/kv"
)

// Gate applies the rules of package permit to the changes of one actor. It reads only the rules
// that the actor obeys, and reads them anew for each change. It is safe for concurrent use.
//
// Use one Gate for each request or each run of a job, because it remembers the manifests of running
// tags until the next report.
type Gate struct {
	store   *Store
	actor   permit.Actor
	running *runningCache
}

// Gate returns the gate for an actor. It does no I/O.
func (s *Store) Gate(actor permit.Actor) *Gate {
	return &Gate{store: s, actor: actor, running: new(runningCache)}
}

// Actor returns the actor whose changes the gate judges.
func (g *Gate) Actor() permit.Actor { return g.actor }

// As returns the gate for another actor of the same run.
func (g *Gate) As(actor permit.Actor) *Gate {
	return &Gate{store: g.store, actor: actor, running: g.running}
}

// TagPermit allows the deletion of one tag. Only a Gate makes it.
type TagPermit struct {
	gate            *Gate
	repository, tag string
}

// ManifestPermit allows the deletion of one manifest with its tags. Only a Gate makes it.
type ManifestPermit struct {
	gate     *Gate
	manifest db.Object
}

// PermitTag decides on the deletion of a tag. It fails with *PolicyError or ErrRunning. The permit
// itself refuses an immutable tag, once it has read the tag under its lock.
func (g *Gate) PermitTag(ctx context.Context, repository, tag string) (*TagPermit, error) {
	if err := CheckTag(tag); err != nil {
		return nil, err
	}
	if err := g.checkRemoval(ctx, ImageRef{Repository: repository, Tag: tag}); err != nil {
		return nil, err
	}
	return &TagPermit{g, repository, tag}, nil
}

// PermitManifest decides on the deletion of a manifest. It fails with *PolicyError or ErrRunning.
// The permit itself refuses immutable tags, once concurrent pushes can add no more of them.
func (g *Gate) PermitManifest(ctx context.Context, repository string, d digest.Digest) (*ManifestPermit, error) {
	if err := CheckDigest(d); err != nil {
		return nil, err
	}
	if err := g.checkRemoval(ctx, ImageRef{Repository: repository, Digest: d}); err != nil {
		return nil, err
	}
	return &ManifestPermit{g, db.Object{Repository: repository, Digest: d}}, nil
}

// checkRemoval applies the rules to the removal of either a tag or a digest.
func (g *Gate) checkRemoval(ctx context.Context, image ImageRef) error {
	if err := g.CheckWritable(ctx, image.Repository); err != nil {
		return err
	}
	if err := g.checkSignatureRemoval(ctx, image); err != nil {
		return err
	}
	return g.checkRunning(ctx, image)
}

// CheckWritable returns a *PolicyError if the actor may change nothing in a repository, because it
// is followed. Every change starts with it, so it also brings the rules of teams up to date.
func (g *Gate) CheckWritable(ctx context.Context, repository string) error {
	if !g.actor.Obeys(permit.Followed) {
		if !g.actor.Obeys(permit.Immutable) {
			return nil
		}
		return g.store.requireRecentTeamRules(ctx)
	}
	owner, err := g.store.records.Read(ctx, db.OwnerKey(repository))
	if err != nil {
		return err
	}
	return g.checkOwner(ctx, repository, owner)
}

// checkOwner is CheckWritable for a caller that has read the record of the repository's Owner.
func (g *Gate) checkOwner(ctx context.Context, repository string, rec *format.Record) error {
	o, err := parseOwner(rec)
	if err != nil {
		return err
	}
	if g.actor.Obeys(permit.Immutable) {
		if err := g.store.RequireTeamRules(ctx, repository, o.Followed()); err != nil {
			return err
		}
	}
	isFollower := g.actor.Way == permit.Follower
	switch {
	case !g.actor.Obeys(permit.Followed), isFollower && o.Followed() && g.actor.Name == FollowActor(o.Source):
		return nil
	case o.Followed():
		return &PolicyError{Rule: "follow", Message: fmt.Sprintf(
			"%s follows %s at %s: push or delete there, or fail over with \"follow promote %s\"", repository, o.Repository, o.URL, o.Source)}
	case isFollower:
		return &PolicyError{Rule: "follow", Message: repository + " no longer follows another registry"}
	}
	return nil
}

// checkOwnerForPush is like checkOwner, but keeps new images out of a repository whose owner is
// unreadable. The other ways may be needed to repair the damage.
func (g *Gate) checkOwnerForPush(ctx context.Context, repository string, rec *format.Record) error {
	bringsNewImages := g.actor.Way == permit.Client || g.actor.Way == permit.Import
	if rec.Unknown() && bringsNewImages {
		return fmt.Errorf(`cannot tell whether %s is followed: %w; run "repair"`, repository, kv.ErrCorrupt)
	}
	return g.checkOwner(ctx, repository, rec)
}

// immutableRule returns the name of the rule that keeps the actor from changing a tag. current is
// the tag's manifest, or "" for a new tag.
func (g *Gate) immutableRule(ctx context.Context, repository, tag string, current digest.Digest) (name string, isImmutable bool, _ error) {
	rule := g.store.Rules().ImmutableTag(repository, tag)
	if rule == nil || !g.actor.Obeys(permit.Immutable) {
		return "", false, nil
	}
	if g.freezesNewTags() {
		return rule.Name, true, nil
	}
	if current == "" {
		return "", false, nil
	}
	rec, err := g.store.records.Read(ctx, db.ManifestKey(repository, current))
	if err != nil {
		return "", false, err
	}
	return rule.Name, rec == nil || !db.WasMirrored(rec), nil
}

// freezesNewTags reports whether the actor is bound by the immutable tags that it sets itself.
func (g *Gate) freezesNewTags() bool {
	return g.actor.Obeys(permit.Immutable) && permit.Of(permit.Immutable, g.actor.Way).Effect != permit.EnforceIfPushed
}

// checkDeletable returns a *PolicyError if a tag, which points to current, is immutable.
func (g *Gate) checkDeletable(ctx context.Context, repository, tag string, current digest.Digest) error {
	rule, isImmutable, err := g.immutableRule(ctx, repository, tag, current)
	if err != nil {
		return err
	}
	if !isImmutable {
		return nil
	}
	return &PolicyError{Rule: rule, Kept: true, Message: fmt.Sprintf(
		"rule %q: tag %s:%s is immutable: neither it nor its manifest can be deleted while the rule exists", rule, repository, tag)}
}
