package gc

import (
	"context"
	"encoding/json/v2"
	"slices"

	"github.com/opencontainers/go-digest"

	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/images/db"
	"github.com/elliptics-registry/elliptics-registry/internal/images/denylist"
	"github.com/elliptics-registry/elliptics-registry/internal/store/format"
)

// Parts lists what a manifest refers to. A purge stores the parts in the manifest's tombstone.
type Parts struct {
	Blobs    []digest.Digest `json:"blobs,omitempty"`
	Children []digest.Digest `json:"children,omitempty"` // manifests or, in a BuildKit cache, blobs
	// DiffIDs has the diff_id that the configuration claims for each layer.
	DiffIDs map[digest.Digest]digest.Digest `json:"diff_ids,omitempty"`
	// Fingerprints identify the copies and descendants, as the parts of a block do.
	Fingerprints []digest.Digest `json:"fingerprints,omitempty"`
	// Block names the block that covered the manifest, if PurgeBlock has erased it.
	Block digest.Digest `json:"block,omitempty"`
	// Spared lists the entries of an index that PurgeBlock has left out of Children.
	Spared []digest.Digest `json:"spared,omitempty"`
}

// identify adds what finds the image's copies once its configuration is gone.
func (p *purge) identify(ctx context.Context, doc *db.Document, parts *Parts) error {
	build, err := p.images.StoredBuild(ctx, p.repository, doc)
	if err != nil {
		return err
	}
	parts.DiffIDs = make(map[digest.Digest]digest.Digest)
	for i, id := range build.DiffIDs[:min(len(build.DiffIDs), len(doc.Layers))] {
		if db.ValidateDigest(id) == nil {
			parts.DiffIDs[doc.Layers[i].Digest] = id
		}
	}
	all := []digest.Digest{denylist.ArtifactFingerprint(doc), build.CopyFingerprint(), build.BaseFingerprint()}
	parts.Fingerprints = slices.DeleteFunc(all, func(f digest.Digest) bool { return f == "" })
	return nil
}

func partsOf(references []db.Reference) *Parts {
	var parts Parts
	for _, r := range references {
		if r.Child {
			parts.Children = append(parts.Children, r.Digest)
		} else {
			parts.Blobs = append(parts.Blobs, r.Digest)
		}
	}
	return &parts
}

// encode returns the value of db.AttrParts.
func (p *Parts) encode() []byte {
	encoded, _ := json.Marshal(p) // Valid digests always encode.
	return encoded
}

// An imagePurge is an operator's purge, which follows a manifest to its platforms and attachments.
type imagePurge struct {
	*purge
	erased map[digest.Digest]Parts // see Purge.Erased

	purged      map[digest.Digest]bool
	ignoredTags map[string]bool // the attached tags of the purged manifests
	found       []dependent     // in the order of their discovery
	layers      []digest.Digest // the blobs of the purged manifests
}

func (c *Collector) newImagePurge(repository string, gate *images.Gate) *imagePurge {
	p := &imagePurge{
		purge:  &purge{collection: c.newCollection(purging), repository: repository},
		purged: make(map[digest.Digest]bool), ignoredTags: make(map[string]bool),
	}
	p.gate = gate
	return p
}

// A dependent is a platform or an attachment of a purged manifest.
type dependent struct {
	digest     digest.Digest
	isPlatform bool
	// kept says why the manifest stays. It is "" if nothing of the purged image stays with it.
	kept string
}

func (p *imagePurge) manifestOrBlob(ctx context.Context, d digest.Digest) error {
	parts, err := p.manifest(ctx, d, p.deleteRequested)
	if err != nil {
		p.result = Purged{}
		return err
	}
	if parts != nil {
		return p.image(ctx, d, parts)
	}
	link, err := p.records.ReadEverywhere(ctx, db.LinkKey(p.repository, d))
	if err != nil {
		return err
	}
	if link != nil { // Even if the link is a tombstone, an interrupted purge may have left the blob.
		keeper, err := p.blob(ctx, d)
		if err == nil && keeper != "" {
			return &images.InUseError{Digest: d, User: keeper}
		}
		return err
	}
	rec, err := p.records.ReadEverywhere(ctx, db.ManifestKey(p.repository, d))
	if err != nil {
		return err
	}
	parts = p.partsOfErased(d, rec)
	if parts == nil {
		return p.absentManifest(ctx, d)
	}
	return p.image(ctx, d, parts)
}

func (p *imagePurge) deleteRequested(ctx context.Context, image *images.ManifestPermit, _ digest.Digest, _ *format.Record) error {
	wasPinned, err := image.DeleteDespitePushes(ctx)
	p.result.UnfinishedPush = p.result.UnfinishedPush || wasPinned
	return err
}

// partsOfErased returns the parts of an erased manifest, or nil if they are unknown. rec is the
// manifest's record, or nil.
func (p *imagePurge) partsOfErased(d digest.Digest, rec *format.Record) *Parts {
	if rec != nil && rec.State != format.StateTombstone {
		return nil
	}
	parts, isKnown := p.erased[d]
	if !isKnown && rec != nil {
		isKnown = json.Unmarshal(rec.Attrs[db.AttrParts], &parts) == nil
	}
	if !isKnown {
		return nil
	}
	return &parts
}

// image purges the dependents of the erased manifest d, and then the blobs of all these manifests.
func (p *imagePurge) image(ctx context.Context, d digest.Digest, parts *Parts) error {
	p.result.Manifest = true
	p.result.Parts = make(map[digest.Digest]Parts)
	if err := p.add(ctx, d, parts); err != nil {
		return err
	}
	return p.finish(ctx)
}

// finish purges the dependents that add has noted, and then the blobs.
func (p *imagePurge) finish(ctx context.Context) error {
	// One dependent can keep another, as a platform keeps its attestation.
	for before := 0; before < len(p.purged); {
		before = len(p.purged)
		for i := 0; i < len(p.found); i++ {
			kept, err := p.purgeDependent(ctx, p.found[i])
			if err != nil {
				return err
			}
			p.found[i].kept = kept
		}
	}
	for _, m := range p.found {
		if m.kept != "" {
			p.result.Remaining = append(p.result.Remaining, Remaining{Repository: p.repository, Digest: m.digest, Reason: m.kept})
		}
	}
	p.mode = purgingImage
	return p.blobs(ctx, p.layers)
}

// add notes the blobs and the dependents of an erased manifest, and marks it as purged.
func (p *imagePurge) add(ctx context.Context, d digest.Digest, parts *Parts) error {
	p.purged[d] = true
	p.result.Parts[d] = *parts
	for _, tag := range images.AttachedTags(d) {
		p.ignoredTags[tag] = true
	}
	p.addLayers(parts.Blobs...)
	p.addDependents(true, parts.Children...)
	attachments, err := p.dependents(ctx, p.repository, d)
	if err != nil {
		return err
	}
	p.addDependents(false, attachments...)
	referrers, err := p.records.List(ctx, db.ReferrersList(p.repository, d))
	if err != nil {
		return err
	}
	for e := range referrers.ByAge() { // Unlike dependents, this includes the deleted referrers.
		if referrer, err := db.UnpackDigest(e.Name); err == nil {
			p.addDependents(false, referrer)
		}
	}
	return p.markPurged(ctx, db.ManifestKey(p.repository, d))
}

func (p *imagePurge) addLayers(blobs ...digest.Digest) {
	for _, d := range blobs {
		if !slices.Contains(p.layers, d) {
			p.layers = append(p.layers, d)
		}
	}
}

func (p *imagePurge) addDependents(arePlatforms bool, manifests ...digest.Digest) {
	for _, d := range manifests {
		if !slices.ContainsFunc(p.found, func(m dependent) bool { return m.digest == d }) {
			p.found = append(p.found, dependent{digest: d, isPlatform: arePlatforms})
		}
	}
}

// purgeDependent erases a dependent, or returns the value for its field kept.
func (p *imagePurge) purgeDependent(ctx context.Context, m dependent) (kept string, err error) {
	if p.purged[m.digest] {
		return "", nil
	}
	rec, err := p.records.ReadEverywhere(ctx, db.ManifestKey(p.repository, m.digest))
	if err != nil {
		return "", err
	}
	if db.Damaged(rec) {
		return `its manifest is damaged, so its layers are unknown; run "repair"`, nil
	}
	parts := p.partsOfErased(m.digest, rec)
	switch {
	case rec == nil && parts == nil:
		return "", p.addIfBlob(ctx, m.digest)
	case hasContent(rec):
		holder, err := p.holderOf(ctx, m.digest, rec)
		if err != nil {
			return "", err
		}
		if holder != "" {
			return p.explainHolder(m, rec, holder), nil
		}
		if m.isPlatform {
			kept, err := p.keptByDeletedIndex(ctx, m.digest)
			if err != nil {
				return "", err
			}
			if kept != "" {
				return kept, nil
			}
		}
		parts, err = p.manifest(ctx, m.digest, p.deleteDependent)
		if isRefusal(err) {
			return err.Error(), nil
		}
		if err != nil {
			return "", err
		}
	}
	switch {
	case parts == nil: // Garbage collection has erased the manifest, and removes its blobs too.
		parts = new(Parts)
	case m.isPlatform:
		p.result.Children = append(p.result.Children, m.digest)
	default:
		p.result.Attachments = append(p.result.Attachments, m.digest)
	}
	return "", p.add(ctx, m.digest, parts)
}

// keptByDeletedIndex returns the value for the field kept if an undelete needs a platform.
func (p *imagePurge) keptByDeletedIndex(ctx context.Context, d digest.Digest) (string, error) {
	users, err := p.db.Users(ctx, db.AllGroups, db.Object{Repository: p.repository, Digest: d})
	if err != nil {
		return "", err
	}
	for user, err := range users.Read(ctx, p.purged) {
		if err != nil {
			return "", err
		}
		if user.Kind == db.ManifestUser && user.IsDeleted() {
			return "the deleted index " + user.Name + " lists it", nil
		}
	}
	return "", nil
}

// addIfBlob handles an index's entry that is not a stored manifest. BuildKit lists blobs there.
func (p *imagePurge) addIfBlob(ctx context.Context, d digest.Digest) error {
	link, err := p.records.ReadEverywhere(ctx, db.LinkKey(p.repository, d))
	if link != nil {
		p.addLayers(d)
	}
	return err
}

// holderOf returns the tag, index, or subject that keeps a dependent, or "".
func (p *imagePurge) holderOf(ctx context.Context, d digest.Digest, rec *format.Record) (string, error) {
	holds, err := p.images.Holds(ctx, images.HoldQuery{Repository: p.repository, Digest: d, Record: rec, IgnoredTags: p.ignoredTags, From: db.AllGroups})
	if p.purged[digest.Digest(holds.Holder)] { // Holds counts a cached subject as existing.
		return "", err
	}
	return holds.Holder, err
}

// explainHolder returns the value for the field kept of a dependent that has a holder.
func (p *imagePurge) explainHolder(m dependent, rec *format.Record, holder string) string {
	described, err := db.DescribeManifest(m.digest, rec)
	isSubject := err == nil && string(described.Subject) == holder
	image := images.AttachedTo(holder)
	belongsToOther := isSubject || (image != "" && image != m.digest)
	switch {
	case belongsToOther && !m.isPlatform:
		return ""
	case isSubject:
		return "it is attached to the image " + holder
	case db.ValidateDigest(digest.Digest(holder)) == nil:
		return "the index " + holder + " lists it"
	}
	return "it has the tag " + holder
}

// deleteDependent refuses to delete a manifest that has just received a tag of its own.
func (p *imagePurge) deleteDependent(ctx context.Context, image *images.ManifestPermit, d digest.Digest, rec *format.Record) error {
	return image.DeleteUnless(ctx, rec, func(tag string) error {
		if p.ignoredTags[tag] || tag == images.DigestTag(d) {
			return nil
		}
		return &images.InUseError{Digest: d, User: tag}
	})
}
