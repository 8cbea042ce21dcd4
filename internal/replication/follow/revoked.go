package follow

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"

	"github.com/opencontainers/go-digest"

	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/supplychain/signatures"
)

// A signature is revoked if the source has deleted it, but still has the signed image. If this
// registry kept its copy, its pull rules would accept an image that the source refuses. The
// follower therefore deletes the copy if Options.Deletions is set, and otherwise reports it as a
// difference.

// signature is a signature that is stored locally.
type signature struct {
	reference string // the digest of a referrer, or a tag in cosign's legacy format
	subject   digest.Digest
	isTag     bool
	by        string // who stored the referrer
}

// unconfirmedSignatures returns the local signatures that are missing from the source's inventory,
// and that the source may therefore have revoked. Only an elliptics-registry lists referrers in its
// inventory. With any other source, the result includes every signature that is stored as a
// referrer.
func (f *Follower) unconfirmedSignatures(ctx context.Context, repository string, theirs images.Inventory) (list []signature, err error) {
	ours, err := f.store.OwnInventory(ctx, repository)
	if err != nil && !errors.Is(err, images.ErrNameUnknown) {
		return nil, err
	}
	manifests, err := f.store.ManifestSet(ctx, repository)
	if err != nil {
		return nil, err
	}
	listed := make(map[string]bool, len(theirs.Tags))
	for _, t := range theirs.Tags {
		listed[t.Name] = true
	}
	for _, t := range ours.Tags {
		subject := images.AttachedTo(t.Name)
		if subject != "" && signatures.LocationOfTag(t.Name) != 0 && !listed[t.Name] && manifests.Has(subject) {
			list = append(list, signature{reference: t.Name, subject: subject, isTag: true})
		}
	}
	for _, d := range slices.Sorted(maps.Keys(ours.Subjects)) {
		if theirs.Subjects[d] != "" || !manifests.Has(ours.Subjects[d]) {
			continue
		}
		m, err := f.store.Manifest(ctx, repository, d)
		if err != nil && !errors.Is(err, images.ErrManifestUnknown) {
			return nil, err
		}
		if err == nil && images.IsSignatureType(m.ArtifactType) {
			list = append(list, signature{reference: string(d), subject: m.Subject, by: m.By})
		}
	}
	return list, nil
}

// findRevoked finds the local signatures that the source has revoked, and records them in
// c.r.revoked. If Options.Deletions is set, it also plans the deletion of the signatures that are
// stored as referrers. Signatures in cosign's legacy format are tags, and are deleted like any
// other tag.
func (c *comparison) findRevoked(ctx context.Context, theirs images.Inventory) error {
	mayAnyBeDue := c.checksReferrers() || len(c.kept) > 0 || len(c.r.revoked) > 0
	if !mayAnyBeDue {
		return nil
	}
	candidates, err := c.unconfirmedSignatures(ctx, c.r.name, theirs)
	if err != nil {
		return err
	}
	for _, t := range theirs.Tags {
		delete(c.r.deletedImages, t.Digest) // The source has this image again.
	}
	revoked := make(map[string]bool)
	for _, s := range candidates {
		if !c.isDue(s) {
			continue
		}
		isRevoked, err := c.isRevoked(ctx, s)
		if err != nil {
			return err
		}
		if !isRevoked {
			continue
		}
		revoked[s.reference] = true
		if c.opt.Deletions {
			c.changes = append(c.changes, &change{signature: digest.Digest(s.reference), suspicion: c.suspectRevocation(s)})
		}
	}
	c.r.revoked = revoked
	return nil
}

// checksReferrers reports whether this comparison looks for newly revoked referrers. If the
// source's inventory omits referrers, each one costs a request, so only the hourly search does.
func (c *comparison) checksReferrers() bool { return c.source.extended || c.search }

// isDue reports whether this comparison asks the source about an unconfirmed signature.
func (c *comparison) isDue(s signature) bool {
	switch {
	case s.isTag:
		return c.kept[s.reference] // Any other missing tag is deleted here too.
	case c.r.revoked[s.reference]:
		return true // The source may have restored it.
	case c.r.searchedImages[digest.Digest(s.reference)]:
		return false // An earlier pass of the current search has found it at the source.
	}
	return c.checksReferrers()
}

// isRevoked reports whether the source has deleted a signature but still has the signed image. It
// remembers the answers that later passes need not request again.
func (c *comparison) isRevoked(ctx context.Context, s signature) (bool, error) {
	if c.r.deletedImages[s.subject] {
		return false, nil
	}
	isDeleted, err := c.source.isDeleted(ctx, c.r.offered.Name, s.reference)
	if err != nil {
		return false, err
	}
	if !isDeleted {
		if c.search && !c.source.extended && !s.isTag {
			c.noteSearched(digest.Digest(s.reference))
		}
		return false, nil
	}
	isImageDeleted, err := c.source.isDeleted(ctx, c.r.offered.Name, string(s.subject))
	if err != nil {
		return false, err
	}
	if isImageDeleted {
		c.r.noteDeletedImage(s.subject)
	}
	return !isImageDeleted, nil
}

func (r *repository) noteDeletedImage(d digest.Digest) {
	if r.deletedImages == nil {
		r.deletedImages = make(map[digest.Digest]bool)
	}
	r.deletedImages[d] = true
}

// suspectRevocation returns a reason to suspect that the source has lost a signature rather than
// revoked it, or "" if there is no such reason. A suspicious deletion waits for an operator's
// confirmation.
func (c *comparison) suspectRevocation(s signature) string {
	switch {
	case c.replaced:
		return newID
	case s.by != c.actor:
		return localSignature
	case slices.ContainsFunc(c.changes, func(ch *change) bool { return ch.suspicion == olderImage || ch.suspicion == lostTag }):
		return lostTag
	}
	return ""
}

// deleteSignature deletes the local copy of a revoked signature, which must be a referrer. It first
// asks the source again, and does nothing unless the source confirms that the signature is gone.
func (f *Follower) deleteSignature(ctx context.Context, gate *images.Gate, r *repository, d digest.Digest) error {
	manifest, err := gate.PermitManifest(ctx, r.name, d)
	if err != nil {
		return err
	}
	var revoked bool
	deleted, err := manifest.DeleteIfUntagged(ctx, func() (_ bool, err error) {
		revoked, err = f.source.isDeleted(ctx, r.offered.Name, string(d))
		return revoked, err
	})
	if revoked && err != nil {
		return fmt.Errorf(`the source has revoked it, and it cannot be deleted here: %w; remove it with "purge"`, err)
	}
	if err != nil {
		return err
	}
	if !deleted {
		return nil
	}
	f.opt.Logger.Info("deleted a revoked signature", "name", images.Name(r.name, "", d))
	if f.opt.Changed != nil {
		f.opt.Changed(r.name, "", d, true)
	}
	return nil
}
