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
	"github.com/elliptics-registry/elliptics-registry/internal/store"
	"github.com/elliptics-registry/elliptics-registry/internal/store/format"
)

// Undelete is a request to restore a tag, a manifest, or a repository.
type Undelete struct {
	Repository string
	// Tag names the tag to restore. The tag is set back to the manifest that it pointed to before
	// it was deleted or last moved. An index and the parts that were pushed to the tag just before
	// it count as one move.
	Tag string
	// Digest is a manifest to restore, together with the tags that were deleted with it. If Tag is
	// also set, Digest instead selects which of the tag's earlier manifests the tag will point to.
	// If Tag and Digest are both empty, the whole repository is restored to its state before its
	// last removal.
	Digest digest.Digest
	// IfDeleted allows the request to restore only a deleted tag. If Tag exists, the request fails
	// with ErrNotDeleted.
	IfDeleted bool
	// IfMatch, if not empty, is the manifest that Tag must currently point to. If the tag points
	// elsewhere, the undelete fails with ErrPrecondition.
	IfMatch digest.Digest
	By      string // the user name to record for the change; default: db.ByUndelete
	// DryRun makes the undelete change nothing. A dry run only checks that the content still
	// exists, and ignores quotas and immutable tags. To predict the result exactly, run a real
	// undelete inside Store.WithScratch, which discards all changes.
	DryRun bool
}

func (u *Undelete) String() string { return Name(u.Repository, u.Tag, u.Digest) }

// Undeleted lists the manifests and tags that an undelete has restored. After a dry run, it lists
// those that a real run would restore.
type Undeleted struct {
	Manifests []digest.Digest // the restored manifests, including children and referrers
	Tags      []string
	// Until is the earliest of the deadlines for restoring these manifests. It is zero if no
	// manifest was restored.
	Until time.Time
}

// undeletion holds the state of a running Undelete.
type undeletion struct {
	*Store
	request Undelete
	result  Undeleted
	removal *db.Removal // the last removal of the repository, or nil
	blocks  []Block
	seen    map[digest.Digest]bool
	// restored and tagged hold the manifests and the tags of result.
	restored map[digest.Digest]bool
	tagged   map[string]bool
}

// restoration holds the extra state that makes a put restore a deleted manifest instead of pushing
// a new one.
type restoration struct {
	by     string                 // the user name to record in tag histories
	pushed time.Time              // when the manifest was first pushed
	wanted func(now *db.Tag) bool // reports whether to set a tag, given its current state
	// tagPushed holds the time of each tag's last push. An undelete keeps these times, so that the
	// restored tags do not count as newly pushed.
	tagPushed map[string]time.Time
	// requested is true if a user has asked for an undelete. It is false if a push or a pull
	// restores the manifest because it raced with a deletion.
	//
	// A requested undelete gives the manifest's record a new timestamp, as a push does. The record
	// must not be older than the back-references that the undelete adds; put.nextVersion explains
	// why.
	requested bool
}

// listedTime returns the time for the list entry of the deleted tag t, which is restored with the
// manifest d. A copied or returning tag was set after its last push, and ranks by that push.
func (r *restoration) listedTime(t *db.Tag, d digest.Digest) time.Time {
	set := t.SetBefore(d)
	if pushed := r.tagPushed[t.Name]; !pushed.IsZero() && pushed.Before(set) {
		return pushed
	}
	return set
}

// tagger returns the user name that the histories of the request's tags record for this change.
func (p *put) tagger() string {
	if p.restore != nil {
		return p.restore.by
	}
	return p.By
}

// Undelete restores content that was deleted or overwritten within the grace period. It restores
// manifests byte for byte, with their children and the attachments that were deleted with them. It
// works as a push of the retained content, so it is idempotent and safe during concurrent pushes,
// pulls, and deletions. It fails with ErrTooLate or ErrNotDeleted, or with ErrManifestUnknown or
// ErrTagUnknown if the target never existed.
//
// An image is restored completely or not at all; a repository is restored as far as possible. The
// requested manifest and its tags are written last, and repeating an interrupted undelete completes
// it.
func (s *Store) Undelete(ctx context.Context, request Undelete) (Undeleted, error) {
	if err := CheckRepository(request.Repository); err != nil {
		return Undeleted{}, err
	}
	if request.Tag != "" || request.Digest != "" {
		rehearsal := request
		rehearsal.DryRun = true
		if done, err := s.undelete(ctx, rehearsal); err != nil {
			return Undeleted{}, err
		} else if request.DryRun {
			return done, nil
		}
	}
	done, err := s.undelete(ctx, request)
	if len(done.Tags) > 0 && !request.DryRun {
		// If the repository follows another registry, ask the follower to check it soon. The
		// follower would notice the restored tag anyway, but would report it only hours later.
		if o, err := s.Owner(ctx, request.Repository); err == nil && o.Followed() {
			_, _ = s.Recheck(ctx, request.Repository)
		}
	}
	return done, err
}

func (s *Store) undelete(ctx context.Context, request Undelete) (Undeleted, error) {
	request.By = cmp.Or(request.By, db.ByUndelete)
	u := &undeletion{Store: s, request: request, seen: make(map[digest.Digest]bool), restored: make(map[digest.Digest]bool), tagged: make(map[string]bool)}
	var err error
	if u.removal, err = s.db.ReadRemoval(ctx, u.request.Repository); err != nil {
		return Undeleted{}, err
	}
	// The restore period keeps running, and the mirror serves nothing while the blocks are damaged.
	if u.blocks, err = s.Blocks(store.IgnoreGaps(ctx)); err != nil {
		return Undeleted{}, err
	}
	if err := u.checkBlocked(u.request.Tag, "", false); err != nil {
		return Undeleted{}, err
	}
	switch {
	case u.request.Tag != "":
		if err = CheckTag(u.request.Tag); err == nil {
			err = u.restoreTag(ctx)
		}
	case u.request.Digest != "":
		if err = CheckDigest(u.request.Digest); err == nil {
			err = u.restoreManifest(ctx, u.request.Digest)
		}
		if err == nil && len(u.result.Manifests)+len(u.result.Tags) == 0 {
			err = fmt.Errorf("%s: %w: it still exists", &request, ErrNotDeleted)
		}
	default:
		err = u.restoreRepository(ctx)
	}
	return u.result, err
}

// checkBlocked returns an error if the tag or manifest is on the denylist of upstream images (see
// Block).
func (u *undeletion) checkBlocked(tag string, d digest.Digest, mirrored bool) error {
	b := BlockOf(u.blocks, u.request.Repository, tag, d, mirrored)
	if b == nil {
		return nil
	}
	refusal := b.Refusal()
	refusal.Message += " (to allow it: mirror unblock " + b.Image + ")"
	return refusal
}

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
	switch {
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

// maxRestorations limits how often restoreManifest tries to restore a manifest whose blobs or
// children are being deleted concurrently.
const maxRestorations = 10

// restoreManifest restores a manifest, and points each of the given tags to it unless the tag has
// changed since it was read. If the manifest exists, it only sets those tags and its unfinished
// ones. It retries if a reference is deleted concurrently.
func (u *undeletion) restoreManifest(ctx context.Context, d digest.Digest, set ...*db.Tag) error {
	if u.seen[d] && len(set) == 0 {
		return nil
	}
	var missing *MissingError
	for range maxRestorations {
		u.seen[d] = true
		if err := u.restoreOnce(ctx, d, set); !errors.As(err, &missing) {
			return err
		}
		for _, reference := range missing.Digests {
			delete(u.seen, reference)
		}
	}
	return fmt.Errorf("%s@%s: %w: it refers to %s, which was removed", u.request.Repository, d, ErrTooLate, missing.Digests[0])
}

// restoreOnce makes one attempt of restoreManifest. It fails with *MissingError if a reference was
// deleted meanwhile.
func (u *undeletion) restoreOnce(ctx context.Context, d digest.Digest, set []*db.Tag) error {
	rec, err := u.records.Read(ctx, db.ManifestKey(u.request.Repository, d))
	if err != nil {
		return err
	}
	unfinished, err := u.unfinishedTags(ctx, d, rec)
	if err != nil {
		return err
	}
	set = withTags(set, unfinished)
	name := u.request.Repository + "@" + string(d)
	switch {
	case rec == nil, rec.Attrs[db.AttrRefused] != nil:
		return fmt.Errorf("%s: %w: it never existed", name, ErrManifestUnknown)
	case rec.State == format.StateTombstone:
		return tooLateError(name, rec)
	case db.Visible(rec) && len(set) == 0:
		return nil
	case !db.Visible(rec) && !db.Restorable(rec):
		return fmt.Errorf("%s: %w: its content is lost; push the image again", name, ErrManifestUnknown)
	}
	p, err := u.restoration(ctx, u.request.Repository, d, rec, u.request.By)
	if err != nil {
		return err
	}
	if err := u.checkBlocked("", d, p.Origin != ""); err != nil {
		return err
	}
	if !db.Visible(rec) {
		if until := u.db.RestorableUntil(rec); u.result.Until.IsZero() || until.Before(u.result.Until) {
			u.result.Until = until
		}
		for _, r := range p.doc.References {
			if err := u.restoreReference(ctx, name, r, rec.Mtime); err != nil {
				return err
			}
		}
		if err := u.restoreAttached(ctx, d, rec); err != nil {
			return err
		}
		gone, err := u.tagsDeletedWith(ctx, d, rec)
		if err != nil {
			return err
		}
		set = withTags(set, gone)
	}
	if u.request.DryRun {
		for _, t := range set {
			u.reportTag(t.Name)
		}
	} else if err := u.push(ctx, p, set); err != nil {
		return err
	}
	if !db.Visible(rec) && !u.restored[d] {
		u.restored[d] = true
		u.result.Manifests = append(u.result.Manifests, d)
	}
	return nil
}

// push runs p, which stores the deleted manifest again. It also points each tag in set to the
// manifest, unless the tag has changed since it was read.
func (u *undeletion) push(ctx context.Context, p *put, set []*db.Tag) error {
	p.restore.requested = true
	p.restore.wanted = func(now *db.Tag) bool {
		return slices.ContainsFunc(set, func(t *db.Tag) bool {
			return t.Name == now.Name && t.Digest == now.Digest && t.Set.Equal(now.Set)
		})
	}
	backrefs, err := u.records.List(ctx, db.BackrefList(p.repository, p.Digest))
	if err != nil {
		return err
	}
	p.restore.tagPushed = make(map[string]time.Time, len(set))
	for _, t := range set {
		p.Tags = append(p.Tags, t.Name)
		if e, ok := backrefs.Get(db.TagBackref(t.Name)); ok {
			p.restore.tagPushed[t.Name] = db.TagSet(e)
		}
	}
	slices.Sort(p.Tags)
	p.Tags = slices.Compact(p.Tags)
	if _, err := p.run(ctx); err != nil {
		return err
	}
	for _, tag := range p.Tags {
		if p.set[tag] {
			u.reportTag(tag)
		}
	}
	return nil
}

func (u *undeletion) reportTag(name string) {
	if !u.tagged[name] {
		u.tagged[name] = true
		u.result.Tags = append(u.result.Tags, name)
	}
}

// withTags adds the tags of more whose names set lacks.
func withTags(set, more []*db.Tag) []*db.Tag {
	for _, t := range more {
		if !slices.ContainsFunc(set, func(have *db.Tag) bool { return have.Name == t.Name }) {
			set = append(set, t)
		}
	}
	return set
}

// restoreReference restores one object that a deleted manifest refers to. A child manifest is
// undeleted. A blob that was deleted from the repository is linked to the repository again,
// provided that its content still exists.
func (u *undeletion) restoreReference(ctx context.Context, name string, r db.Reference, manifestDeletedAt format.Timestamp) error {
	if r.Child {
		rec, err := u.records.Read(ctx, db.ManifestKey(u.request.Repository, r.Digest))
		if err != nil {
			return err
		}
		if db.Visible(rec) {
			return u.finishTags(ctx, r.Digest, rec)
		}
		if db.Restorable(rec) {
			return u.restoreManifest(ctx, r.Digest)
		}
	}
	old, blob, err := u.db.ReadBlob(ctx, u.request.Repository, r.Digest)
	if err != nil {
		return err
	}
	there := func(rec *format.Record) bool { return db.Visible(rec) || db.Revivable(rec) }
	available := there(blob) && (there(old) || wasInRepository(r, old, manifestDeletedAt))
	switch {
	case !available && r.Optional:
		return nil
	case !available:
		return fmt.Errorf("%s: %w: it refers to %s, which was removed", name, ErrTooLate, r.Digest)
	case there(old) || u.request.DryRun:
		// There is nothing to write in a dry run, or if the repository still has its link to the
		// blob. If the link is marked for deletion, the push of the manifest clears the mark.
		return nil
	}
	// Add the repository to the blob's back-references first, and then read the blob. If garbage
	// collection is removing the blob, either it sees the back-reference, or this read sees that
	// the blob is being removed.
	ctx, cancel := u.db.Detach(ctx)
	defer cancel()
	if err := u.db.Announce(ctx, u.request.Repository, r.Digest); err != nil {
		return err
	}
	if blob, err = u.records.Read(ctx, db.BlobKey(r.Digest)); err == nil {
		blob, err = u.db.KeepBlob(ctx, blob)
	}
	if err != nil {
		return err
	}
	if !db.Visible(blob) {
		// The caller goes on to push the manifest, and that push reports the missing blob.
		return nil
	}
	claim, err := u.db.ClaimForUndo(ctx, u.request.Repository, db.QuotaItem{Kind: db.ItemBlob, Repository: u.request.Repository, Digest: r.Digest, Size: blob.Size()})
	if err != nil {
		return err
	}
	_, err = u.db.Link(ctx, u.request.Repository, r.Digest, old, claim, u.request.By)
	return err
}

// wasInRepository reports whether the blob r belonged to the repository at the time when a manifest
// that refers to it was deleted. formerLink is the repository's link record for the blob. The check
// keeps an undelete from exposing a blob that belongs only to other repositories.
func wasInRepository(r db.Reference, formerLink *format.Record, manifestDeletedAt format.Timestamp) bool {
	if formerLink == nil || formerLink.State != format.StateTombstone {
		return false
	}
	if _, purged := formerLink.Attrs[db.AttrPurged]; purged {
		return false
	}
	// A blob that a manifest requires cannot be removed from the repository while the manifest
	// exists, so it was still there when the manifest was deleted. An optional blob can be removed
	// earlier, so compare the time of its removal with the time of the manifest's deletion.
	return !r.Optional || formerLink.Mtime >= manifestDeletedAt
}

// restoreAttached restores the attachments of the deleted manifest d: its referrers, and the
// manifests of its attached tags. It skips attachments that were deleted before d. The argument
// subject is the record of d.
func (u *undeletion) restoreAttached(ctx context.Context, d digest.Digest, subject *format.Record) error {
	referrers, err := u.records.List(ctx, db.ReferrersList(u.request.Repository, d))
	if err != nil {
		return err
	}
	for e := range referrers.ByAge() {
		referrer, err := db.UnpackDigest(e.Name)
		if err != nil {
			continue // skip an entry that only a newer release can decode
		}
		rec, err := u.records.Read(ctx, db.ManifestKey(u.request.Repository, referrer))
		if err != nil {
			return err
		}
		if err := u.finishTags(ctx, referrer, rec); err != nil {
			return err
		}
		if !db.Restorable(rec) || rec.Mtime < subject.Mtime && !u.removal.Includes(rec, subject) {
			continue
		}
		if err := u.restoreManifest(ctx, referrer); err != nil {
			return err
		}
	}
	attached, err := u.ReadTags(ctx, u.request.Repository, AttachedTags(d))
	if err != nil {
		return err
	}
	for _, t := range attached {
		// Skip a tag that pointed to d itself. The caller restores such tags later, together with
		// d.
		if before, ok := t.DeletedWith(d, subject); ok && before != d {
			if err := u.restoreManifest(ctx, before, t); err != nil {
				return err
			}
		}
	}
	return nil
}

// tagsDeletedWith returns the tags that were deleted with a manifest and have not been set again
// since.
func (u *undeletion) tagsDeletedWith(ctx context.Context, d digest.Digest, rec *format.Record) (tags []*db.Tag, err error) {
	names, err := u.db.TagsEverSet(ctx, u.request.Repository, d)
	if err != nil {
		return nil, err
	}
	for _, name := range names {
		t, err := u.db.ReadTag(ctx, u.request.Repository, name)
		if err != nil {
			return nil, err
		}
		if before, ok := t.DeletedWith(d, rec); ok && before == d {
			tags = append(tags, t)
		}
	}
	return tags, nil
}

// DeletedTags returns the tags that were deleted together with the manifest d and have not been set
// again since. The result includes the manifest's attached tags.
func (s *Store) DeletedTags(ctx context.Context, repository string, d digest.Digest) (names []string, err error) {
	rec, err := s.records.Read(ctx, db.ManifestKey(repository, d))
	if err != nil {
		return nil, err
	}
	if !db.Restorable(rec) {
		return nil, nil
	}
	u := &undeletion{Store: s, request: Undelete{Repository: repository}}
	tags, err := u.tagsDeletedWith(ctx, d, rec)
	if err != nil {
		return nil, err
	}
	for _, name := range AttachedTags(d) {
		t, err := s.db.ReadTag(ctx, repository, name)
		if err != nil {
			return nil, err
		}
		if _, ok := t.DeletedWith(d, rec); ok {
			tags = append(tags, t)
		}
	}
	for _, t := range tags {
		names = append(names, t.Name)
	}
	slices.Sort(names)
	return slices.Compact(names), nil
}

// restoresPerSync is how many manifests of a repository are restored with one sync.
const restoresPerSync = 64

// restoreRepository restores everything that the last removal of the repository deleted.
func (u *undeletion) restoreRepository(ctx context.Context) error {
	if u.removal == nil {
		return fmt.Errorf("%s: %w: the repository was not removed, or was removed too long ago; specify a tag or digest", u.request.Repository, ErrNotDeleted)
	}
	list, err := u.records.List(ctx, u.removal.ManifestsList(u.request.Repository))
	if err != nil {
		return err
	}
	var late error
	lost := 0
	restore := func(ctx context.Context, batch []format.ListEntry) error {
		for _, e := range batch {
			d, err := db.UnpackDigest(e.Name)
			if err != nil {
				continue // skip an entry that only a newer release can decode
			}
			err = u.restoreManifest(ctx, d)
			if err == nil && !u.restored[d] {
				err = u.restoreRemainingTags(ctx, d)
			}
			switch {
			case errors.Is(err, ErrTooLate):
				lost++
				late = cmp.Or(late, err)
			case err != nil:
				return err
			}
		}
		return nil
	}
	for batch := range slices.Chunk(slices.Collect(list.ByAge()), restoresPerSync) {
		if err := u.records.ShareSync(ctx, func(ctx context.Context) error { return restore(ctx, batch) }); err != nil {
			return err
		}
	}
	switch {
	case late != nil:
		return fmt.Errorf("%d manifests of %s cannot be restored; the first is %w", lost, u.request.Repository, late)
	case len(u.result.Manifests)+len(u.result.Tags) == 0:
		return fmt.Errorf("%s: %w: all of its images still exist", u.request.Repository, ErrNotDeleted)
	}
	return nil
}

// restoreRemainingTags restores the tags that the removal has deleted with a manifest that exists
// again, whether an undelete or a push has brought it back.
func (u *undeletion) restoreRemainingTags(ctx context.Context, d digest.Digest) error {
	repository := u.request.Repository
	rec, err := u.records.Read(ctx, db.ManifestKey(repository, d))
	if err != nil {
		return err
	}
	if !db.Visible(rec) {
		return nil
	}
	names, err := u.db.TagsEverSet(ctx, repository, d)
	if err != nil {
		return err
	}
	tags, err := u.ReadTags(ctx, repository, names)
	if err != nil {
		return err
	}
	remaining := slices.DeleteFunc(tags, func(t *db.Tag) bool {
		return !wentWith(t, d) || !u.removal.Includes(t.Record)
	})
	return u.restoreManifest(ctx, d, remaining...)
}

func tooLateError(name string, gone *format.Record) error {
	since := gone.Mtime.Time().Format(time.RFC3339)
	if _, purged := gone.Attrs[db.AttrPurged]; purged {
		return fmt.Errorf("%s: %w: it was purged at %s", name, ErrTooLate, since)
	}
	return fmt.Errorf("%s: %w: its content was removed at %s", name, ErrTooLate, since)
}
