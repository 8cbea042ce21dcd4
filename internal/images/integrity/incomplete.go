package integrity

import (
	"context"
	"time"

	"github.com/opencontainers/go-digest"

	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/images/db"
	"github.com/elliptics-registry/elliptics-registry/internal/store/format"
	"github.com/elliptics-registry/elliptics-registry/internal/store/quorum"
)

// Survey names the images that cannot be pulled.
type Survey struct {
	// Lost holds the listed tags and manifests whose own records are lost.
	Lost map[images.ImageRef]bool
	// Incomplete holds the tags and manifests that lack a part. It omits a manifest if it names the
	// manifest's tag or index.
	Incomplete map[images.ImageRef]bool
	// HasGaps means that the lists may have lost entries, and with them the names of images.
	HasGaps bool

	hasLoss bool
}

// Survey reads the records of all listed images and their parts, but not the layers' content.
//
// A list entry that is newer than its record usually comes from an unfinished push. It counts as
// lost only if it was written before lostAt, which is when records were last lost, or zero.
func (checker *Checker) Survey(ctx context.Context, lostAt time.Time) (*Survey, error) {
	result := &Survey{Lost: make(map[images.ImageRef]bool), Incomplete: make(map[images.ImageRef]bool)}
	catalog, err := checker.records.SalvageList(ctx, db.CatalogList)
	if err != nil {
		return nil, err
	}
	result.hasLoss = !lostAt.IsZero()
	result.HasGaps = catalog.Damaged() || result.hasLoss
	for e := range catalog.All() {
		s := &repositorySurvey{
			Checker: checker, result: result, repository: e.Name, lostAt: lostAt,
			usable: make(map[digest.Digest]bool), referenced: make(map[digest.Digest]bool),
		}
		if err := s.run(ctx); err != nil {
			return nil, err
		}
	}
	return result, checker.addUnlistedTags(ctx, result)
}

// addUnlistedTags adds the unreadable tags that clients have asked for, even if no list has them.
func (checker *Checker) addUnlistedTags(ctx context.Context, result *Survey) error {
	damaged, err := checker.records.Damaged(ctx)
	if err != nil {
		return err
	}
	for _, d := range damaged {
		image, _ := imageOfKey(d.Name)
		if image.Tag == "" {
			continue
		}
		comparison, err := checker.Compare(ctx, image, 0, "")
		if err != nil {
			return err
		}
		if comparison == LostUnconfirmed {
			result.Lost[image] = true
		}
	}
	return nil
}

type repositorySurvey struct {
	*Checker
	result     *Survey
	repository string
	lostAt     time.Time
	usable     map[digest.Digest]bool // caches the results of isUsable
	referenced map[digest.Digest]bool // the unusable objects that a tag or a manifest refers to
}

func (s *repositorySurvey) run(ctx context.Context) error {
	manifests, err := s.records.SalvageList(ctx, db.ManifestsList(s.repository))
	if err != nil {
		return err
	}
	tags, err := s.records.SalvageList(ctx, db.TagsList(s.repository))
	if err != nil {
		return err
	}
	s.result.HasGaps = s.result.HasGaps || manifests.Damaged() || tags.Damaged()
	for e := range manifests.All() {
		d, err := db.UnpackDigest(e.Name)
		if err == nil {
			err = s.examine(ctx, images.ImageRef{Repository: s.repository, Digest: d}, e)
		}
		if err != nil {
			return err
		}
	}
	for e := range tags.All() {
		if err := s.examine(ctx, images.ImageRef{Repository: s.repository, Tag: e.Name}, e); err != nil {
			return err
		}
	}
	for d := range s.referenced {
		delete(s.result.Incomplete, images.ImageRef{Repository: s.repository, Digest: d})
	}
	return nil
}

// examine adds a tag or a manifest to the result if it cannot be pulled. e is its list entry.
func (s *repositorySurvey) examine(ctx context.Context, image images.ImageRef, e format.ListEntry) error {
	key, _, _ := locate(image)
	rec, err := s.records.Read(ctx, key)
	if err != nil {
		return err
	}
	hasLostChange := db.Pending(&e, rec) && db.Announced(&e).Time().Before(s.lostAt)
	if isQuarantined(rec) || hasLostChange {
		s.result.Lost[image] = true
		return nil
	}
	if !db.Visible(rec) {
		return nil
	}
	d := image.Digest
	if image.Tag != "" {
		tag, err := db.ParseTag(s.repository, image.Tag, rec)
		if err != nil {
			return err
		}
		d = tag.Digest
	}
	isUsable, err := s.isUsable(ctx, d)
	if err != nil {
		return err
	}
	if isUsable {
		return nil
	}
	// The image may have been deleted and collected meanwhile.
	current, err := s.records.Read(ctx, key)
	if err != nil {
		return err
	}
	if !db.Visible(current) {
		return nil
	}
	s.result.Incomplete[image] = true
	if image.Tag != "" {
		s.referenced[d] = true
	}
	return nil
}

// isUsable reports whether the repository has d as a blob, or as a manifest with all its parts.
func (s *repositorySurvey) isUsable(ctx context.Context, d digest.Digest) (bool, error) {
	if isUsable, isKnown := s.usable[d]; isKnown {
		return isUsable, nil
	}
	records, err := s.records.ReadAll(ctx, db.ManifestKey(s.repository, d), db.LinkKey(s.repository, d), db.BlobKey(d))
	if err != nil {
		return false, err
	}
	manifest, link, blob := records[0], records[1], records[2]
	isStored := func(rec *format.Record) bool { return db.Visible(rec) || db.Revivable(rec) }
	s.usable[d] = isStored(link) && isStored(blob)
	if isStored(manifest) || db.Restorable(manifest) {
		s.usable[d], err = s.hasAllParts(ctx, d, manifest)
	}
	return s.usable[d], err
}

func (s *repositorySurvey) hasAllParts(ctx context.Context, d digest.Digest, manifest *format.Record) (bool, error) {
	doc, err := s.Document(ctx, d, manifest)
	if quorum.LostEverywhere(err) {
		return false, nil
	}
	if err != nil {
		return false, err
	}
	hasAll := true
	for _, r := range doc.References {
		if r.Optional || r.RefusedURL {
			continue
		}
		isUsable, err := s.isUsable(ctx, r.Digest)
		if err != nil {
			return false, err
		}
		if !isUsable {
			s.referenced[r.Digest] = true
			hasAll = false
		}
	}
	return hasAll, nil
}

// Comparison says how a tag or a manifest in a backup relates to the registry.
type Comparison int

const (
	// Present means that the registry has the same version.
	Present Comparison = iota
	// Superseded means that the registry has changed or deleted it since.
	Superseded
	// LostCurrent means that its record is lost, and that an intact list or the index confirms the
	// version.
	LostCurrent
	// LostUnconfirmed means that its record is lost, and may have been a tombstone.
	LostUnconfirmed
	// Reverted means that a loss has moved a tag back to an earlier image. The lost changes may
	// include a later one than the backup's.
	Reverted
)

// Compare takes a tag or a manifest, and the timestamp of its record in a backup. For a tag, target
// is its manifest in that backup.
func (checker *Checker) Compare(ctx context.Context, image images.ImageRef, version format.Timestamp, target digest.Digest) (Comparison, error) {
	key, listKey, name := locate(image)
	rec, err := checker.records.Read(ctx, key)
	if err != nil {
		return 0, err
	}
	if rec != nil && !isQuarantined(rec) && rec.Timestamp >= version {
		if db.Visible(rec) && (image.Tag == "" || rec.Timestamp == version) {
			return Present, nil
		}
		return Superseded, nil
	}
	list, err := checker.records.SalvageList(ctx, listKey)
	if err != nil {
		return 0, err
	}
	e, _ := list.Get(name)
	isRemoved := (e.Dropped() && e.Timestamp == version) || list.Fence() > version
	switch {
	case list.Has(name) && e.Timestamp == version && !list.Damaged():
		return LostCurrent, nil
	case e.Timestamp > version:
		return Superseded, nil
	case image.Tag != "" && db.Visible(rec):
		// An import is a conditional write, whose timestamp can be far below the saved version.
		tag, err := db.ParseTag(image.Repository, image.Tag, rec)
		if err != nil {
			return Present, err
		}
		if tag.Digest == target {
			return Present, nil
		}
		return Reverted, nil
	case rec.Unknown() && !isRemoved:
		return checker.compareWithIndex(ctx, image, version, target)
	}
	return LostUnconfirmed, nil
}

// compareWithIndex is Compare for an unreadable record, whose timestamp the index still has.
func (checker *Checker) compareWithIndex(ctx context.Context, image images.ImageRef, version format.Timestamp, target digest.Digest) (Comparison, error) {
	if version == 0 || !version.IsFromClock() { // A deletion can derive the same timestamp.
		return LostUnconfirmed, nil
	}
	key, _, _ := locate(image)
	indexed, err := checker.records.IndexedVersion(ctx, key)
	if err != nil {
		return LostUnconfirmed, err
	}
	if indexed != version {
		return LostUnconfirmed, nil
	}
	if image.Tag == "" {
		return LostCurrent, nil
	}
	// The deletion of a manifest skips a tag that it cannot read.
	manifest, err := checker.records.Read(ctx, db.ManifestKey(image.Repository, target))
	if err != nil {
		return LostUnconfirmed, err
	}
	if manifest == nil || manifest.State != format.StateLive {
		return LostUnconfirmed, nil
	}
	return LostCurrent, nil
}

// locate returns the key of a tag or a manifest, the key of its list, and its name in that list.
func locate(image images.ImageRef) (key, list, name string) {
	if image.Tag != "" {
		return db.TagKey(image.Repository, image.Tag), db.TagsList(image.Repository), image.Tag
	}
	return db.ManifestKey(image.Repository, image.Digest), db.ManifestsList(image.Repository), db.PackDigest(image.Digest)
}

func isQuarantined(rec *format.Record) bool { return rec.Unknown() || db.Unreadable(rec) }
