package images

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"slices"

	"github.com/opencontainers/go-digest"
	v1 "github.com/opencontainers/image-spec/specs-go/v1"

	"github.com/elliptics-registry/elliptics-registry/internal/images/db"
	"github.com/elliptics-registry/elliptics-registry/internal/images/permit"
)

// checkImmutable refuses to change an immutable tag. There is one exception: a tag that holds
// signatures or attestations, such as sha256-HEX.sig, may move to a manifest that only adds
// entries. That is needed because cosign adds a signature by replacing the manifest with one that
// has an additional layer.
func (p *put) checkImmutable(ctx context.Context, tags []*db.Tag) error {
	for _, t := range tags {
		if t.Digest == p.Digest {
			continue
		}
		if err := p.checkSignatureCount(ctx, t.Name); err != nil {
			return err
		}
		rule, isImmutable, err := p.gate().immutableRule(ctx, p.repository, t.Name, t.Digest)
		if err != nil {
			return err
		}
		if !isImmutable {
			if err := p.checkKeepsSignatures(ctx, t); err != nil {
				return err
			}
			continue
		}
		if t.Digest == "" {
			if err := p.checkFirstTarget(rule, t.Name); err != nil {
				return err
			}
			continue
		}
		refusal := p.overwriteError(rule, t.Name, t.Digest)
		if !appendOnly(t.Name, p.Digest, p.doc) {
			return refusal
		}
		if extends, err := p.store.extends(ctx, p.repository, t.Name, t.Digest, p.Content, p.doc); err != nil {
			return err
		} else if !extends {
			refusal.Message += `; signatures and attestations can be added, but to replace them the rule needs except: ["sha256-*"]`
			return refusal
		}
	}
	return nil
}

// partsAdvice is for the users of the clients that isPartOf describes.
const partsAdvice = "some clients, such as Docker 26 and buildx 0.13, push each part of an index to its tag, " +
	"so upgrade the client, or push to a mutable tag and retag within the repository"

// checkFirstTarget keeps a client from locking a new immutable tag to an attestation, which nobody
// can run. A platform cannot be refused likewise, because it looks like an ordinary image.
func (p *put) checkFirstTarget(rule, tag string) error {
	if !p.isStrayAttestation(tag) {
		return nil
	}
	message := fmt.Sprintf("rule %q: tag %s:%s is immutable and cannot be set to a BuildKit attestation; %s", rule, p.repository, tag, partsAdvice)
	return &db.PolicyError{Rule: rule, Message: message}
}

// isStrayAttestation reports whether a client pushes a BuildKit attestation to an image's tag.
func (p *put) isStrayAttestation(tag string) bool {
	return p.Way == permit.Client && AttachedTo(tag) == "" && IsBuildKitAttestation(p.doc)
}

// overwriteError refuses the push because an immutable tag points to the manifest current.
func (p *put) overwriteError(rule, tag string, current digest.Digest) *db.PolicyError {
	refusal := &db.PolicyError{Rule: rule, Message: fmt.Sprintf("rule %q: tag %s:%s is immutable and points to %s", rule, p.repository, tag, current)}
	switch {
	case isPartOf(p.doc, current):
		refusal.Message += ", which is a part of this index; " + partsAdvice +
			"; to repair this tag, lift the rule and push again without deleting the tag"
	case p.isStrayAttestation(tag):
		refusal.Message += "; " + partsAdvice
	}
	return refusal
}

// appendOnly reports whether a tag holds the attachments of another manifest, such as its
// signatures. Even if such a tag is immutable, it may move to a manifest that only adds entries. d
// and doc describe the manifest that the tag points to.
//
// appendOnly checks the manifest as well as the tag's name, because some tools publish runnable
// images under tags such as sha256-HEX. Adding a layer or a platform to such an image would change
// the code that runs.
func appendOnly(tag string, d digest.Digest, doc *db.Document) bool {
	subject := AttachedTo(tag)
	if subject == "" || subject == d {
		return false
	}
	if tag != DigestTag(subject) {
		return !doc.IsIndex()
	}
	return doc.IsIndex() && !slices.ContainsFunc(doc.Manifests, func(x v1.Descriptor) bool { return x.Platform != nil })
}

// ExtendsAttachments reports whether an attached tag, which points to the manifest current, could
// move to the manifest next even if it were immutable, because it would only gain entries.
func (s *Store) ExtendsAttachments(ctx context.Context, repository, tag string, current digest.Digest, next *db.Manifest) (bool, error) {
	doc := next.Document()
	if !appendOnly(tag, next.Digest, doc) {
		return false, nil
	}
	return s.extends(ctx, repository, tag, current, next.Content, doc)
}

// extends reports whether doc only adds signatures or other attachments to a tag. That is the case
// if it keeps every layer and child of the tag's current manifest.
//
// The descriptors must match entirely, not only in their digests. Otherwise, a push could remove a
// signature by changing the annotation in which cosign stores it, or hide an entry from verifiers
// by changing its media type or artifact type. Likewise, clients must find the same entries in
// content as doc has.
func (s *Store) extends(ctx context.Context, repository, tag string, current digest.Digest, content []byte, doc *db.Document) (bool, error) {
	if db.IsAmbiguous(content, doc) {
		return false, nil
	}
	m, err := s.Manifest(ctx, repository, current)
	if errors.Is(err, ErrManifestUnknown) {
		return false, nil
	}
	if err != nil {
		return false, err
	}
	before, err := s.db.ParseManifest(m.Content, m.MediaType)
	if err != nil || !appendOnly(tag, current, before) {
		return false, nil //nolint:nilerr // the current manifest is unreadable or not an attachment, so the tag must not move
	}
	key := func(x v1.Descriptor) string {
		encoded, _ := json.Marshal(x) // cannot fail: a descriptor has only strings and numbers
		return string(encoded)
	}
	present := make(map[string]bool)
	for _, x := range slices.Concat(doc.Layers, doc.Manifests) {
		present[key(x)] = true
	}
	return !slices.ContainsFunc(slices.Concat(before.Layers, before.Manifests), func(x v1.Descriptor) bool { return !present[key(x)] }), nil
}

// awaitsDecision reports whether t is an immutable tag that is set for the first time. Concurrent
// pushes must then agree on the tag's manifest in a Paxos vote. Tags that hold attachments (see
// appendOnly) need no vote, because they may still change.
func (p *put) awaitsDecision(t *db.Tag) bool {
	isNewImmutable := t.Digest == "" && p.store.Immutable(p.repository, t.Name) && p.gate().freezesNewTags()
	return isNewImmutable && !appendOnly(t.Name, p.Digest, p.doc)
}

// decideImmutable uses Paxos to make concurrent pushes agree on one manifest for a new immutable
// tag. The caller must already have stored its manifest, so that the winner can always be pulled.
//
// If another manifest wins, decideImmutable points the tag at the winner and then fails. It sets
// the tag because the winning request may have crashed before doing so.
func (p *put) decideImmutable(ctx context.Context, changes []tagChange) error {
	for _, c := range changes {
		if !p.awaitsDecision(c.tag) {
			continue
		}
		decided, err := p.store.records.Decide(ctx, db.BallotKey(p.repository, c.tag.Name), []byte(p.Digest))
		if err != nil {
			return err
		}
		if d := digest.Digest(decided); d != p.Digest {
			if err := p.applyDecision(ctx, c.tag.Name, d); err != nil {
				p.store.opt.Logger.Debug("cannot set an immutable tag to the decided manifest", "tag", c.tag.Name, "error", err)
			}
			rule := ""
			if now := p.store.db.Rules().ImmutableTag(p.repository, c.tag.Name); now != nil {
				rule = now.Name
			}
			return p.overwriteError(rule, c.tag.Name, d)
		}
		if err := p.store.records.Append(ctx, db.TagsList(p.repository), p.entry(c)); err != nil {
			return err
		}
	}
	return nil
}

// applyDecision points an immutable tag at the manifest d, which won the Paxos vote on the tag's
// target. It does nothing if the tag is already set, or if the manifest does not exist.
func (p *put) applyDecision(ctx context.Context, tag string, d digest.Digest) error {
	s := p.store
	t, err := s.db.ReadTag(ctx, p.repository, tag)
	if err != nil {
		return err
	}
	if t.Digest != "" {
		return nil
	}
	m, err := s.Manifest(ctx, p.repository, d)
	if errors.Is(err, ErrManifestUnknown) {
		// The manifest has been deleted since it won. That is only possible if the immutability
		// rule was lifted for a while.
		return nil
	}
	if err != nil {
		return err
	}
	doc, err := s.db.ParseManifest(m.Content, m.MediaType)
	if err != nil {
		return nil //nolint:nilerr // the current validation rules reject the manifest, so leave the tag unset
	}
	m.AllowMissing(doc)
	other := &put{
		PutManifest: PutManifest{Content: m.Content, MediaType: m.MediaType, Digest: d, Tags: []string{tag}, Origin: m.Origin, Way: p.Way},
		store:       s, repository: p.repository, doc: doc, key: db.ManifestKey(p.repository, d), client: p.client,
	}
	_, err = other.runLocked(ctx)
	return err
}
