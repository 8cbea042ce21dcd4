package integrity

import (
	"context"
	"slices"
	"strings"
	"time"

	"github.com/opencontainers/go-digest"

	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/images/db"
	"github.com/elliptics-registry/elliptics-registry/internal/store"
	"github.com/elliptics-registry/elliptics-registry/internal/store/format"
)

// Unlisted describes the tags and manifests that were lost together with their list entries. A
// record and its entry are written together, so one bad sector often destroys both.
type Unlisted struct {
	// Lost holds those whose names have survived elsewhere.
	Lost []images.ImageRef
	// MayLackTags maps the manifests that may have lost a tag to the times of their pushes.
	MayLackTags map[images.ImageRef]time.Time
	// IsComplete means that no further name can be lost.
	IsComplete bool
}

// FindUnlisted must follow a repair without consent, which lists all readable records again, but
// leaves the lists damaged. before is the survey from before that repair, and unreadable holds the
// IDs of the records that are still unreadable.
func (checker *Checker) FindUnlisted(ctx context.Context, before *Survey, unreadable []string) (*Unlisted, error) {
	u := &unlistedSearch{Checker: checker, hasLoss: before.hasLoss}
	u.MayLackTags = make(map[images.ImageRef]time.Time)
	catalog, err := checker.records.SalvageList(ctx, db.CatalogList)
	if err != nil {
		return nil, err
	}
	for e := range catalog.All() {
		if err := u.searchRepository(ctx, e.Name); err != nil {
			return nil, err
		}
	}
	unexplained, err := u.explain(ctx, before, slices.Clone(unreadable))
	if err != nil {
		return nil, err
	}
	hasIndex, err := checker.records.HasCompleteIndex(ctx)
	u.IsComplete = hasIndex && !u.hasLoss && len(unexplained) == 0
	if u.IsComplete {
		u.MayLackTags = nil
	}
	return &u.Unlisted, err
}

type unlistedSearch struct {
	*Checker
	Unlisted
	hasLoss bool // unknown records were lost, so even an intact list may lack entries
}

func (u *unlistedSearch) searchRepository(ctx context.Context, repository string) error {
	tags, err := u.records.SalvageList(ctx, db.TagsList(repository))
	if err != nil {
		return err
	}
	if !tags.Damaged() && !u.hasLoss {
		return nil
	}
	manifests, err := u.records.SalvageList(ctx, db.ManifestsList(repository))
	if err != nil {
		return err
	}
	for e := range manifests.All() {
		d, err := db.UnpackDigest(e.Name)
		if err == nil {
			err = u.searchManifest(ctx, images.ImageRef{Repository: repository, Digest: d}, tags)
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// searchManifest looks for lost tags among the back-references of a manifest.
func (u *unlistedSearch) searchManifest(ctx context.Context, image images.ImageRef, tags *store.List) error {
	rec, err := u.records.Read(ctx, db.ManifestKey(image.Repository, image.Digest))
	if err != nil {
		return err
	}
	if !db.Visible(rec) {
		return nil
	}
	manifest, err := db.DescribeManifest(image.Digest, rec)
	if err != nil {
		return err
	}
	backrefs, err := u.records.SalvageList(ctx, db.BackrefList(image.Repository, image.Digest))
	if err != nil {
		return err
	}
	isUnreferenced := backrefs.Len() == 0 && manifest.Subject == ""
	if backrefs.Damaged() || (u.hasLoss && isUnreferenced) {
		u.MayLackTags[image] = manifest.Pushed
	}
	for e := range backrefs.All() {
		name, isTag := strings.CutPrefix(e.Name, db.TagBackrefPrefix)
		if _, isListed := tags.Get(name); !isTag || isListed {
			continue
		}
		tag, err := u.records.Read(ctx, db.TagKey(image.Repository, name))
		if err != nil {
			return err
		}
		if tag.Unknown() || (tag == nil && u.hasLoss) {
			u.Lost = append(u.Lost, images.ImageRef{Repository: image.Repository, Tag: name})
		}
	}
	return nil
}

// explain returns the IDs of the unreadable records that may be images which no report names.
// Every failed read has left a finding with the record's name.
func (u *unlistedSearch) explain(ctx context.Context, before *Survey, unreadable []string) ([]string, error) {
	damaged, err := u.records.Damaged(ctx)
	if err != nil {
		return nil, err
	}
	isExplained := make(map[string]bool)
	for _, d := range damaged {
		image, isImage := imageOfKey(d.Name)
		id := u.records.Groups().Store.ID(format.RecordKey(d.Name))
		isExplained[id.String()] = !isImage || before.Lost[image] || slices.Contains(u.Lost, image)
	}
	return slices.DeleteFunc(unreadable, func(id string) bool { return isExplained[id] }), nil
}

// imageOfKey returns the tag or the manifest that a record holds.
func imageOfKey(key string) (image images.ImageRef, isImage bool) {
	switch kind, rest, _ := strings.Cut(key, ":"); kind {
	case "tag":
		repository, tag, _ := strings.Cut(rest, ":")
		return images.ImageRef{Repository: repository, Tag: tag}, true
	case "manifest":
		repository, d, _ := strings.Cut(rest, "@")
		return images.ImageRef{Repository: repository, Digest: digest.Digest(d)}, true
	}
	return images.ImageRef{}, false
}
