package integrity

import (
	"context"
	"fmt"
	"slices"

	"github.com/opencontainers/go-digest"

	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/images/db"
	"github.com/elliptics-registry/elliptics-registry/internal/store/check"
	"github.com/elliptics-registry/elliptics-registry/internal/store/format"
)

// checkBackrefs checks the back-reference list of the digest d in a repository. The list must
// contain the names in wantBackrefs, and d must exist if anything refers to it.
//
// existsAs says how the repository has d: it contains 'b' for a blob, 'm' for a manifest, and
// neither if d is missing. referrers lists the manifests whose subject is d.
func (a *analysis) checkBackrefs(ctx context.Context, repository string, d digest.Digest, existsAs string, wantBackrefs, referrers [][]byte) error {
	blob, manifest := slices.Contains([]byte(existsAs), 'b'), slices.Contains([]byte(existsAs), 'm')
	if len(wantBackrefs) > 0 || manifest || blob {
		wasPart := false
		entries, err := a.readEntries(ctx, db.BackrefList(repository, d), wantBackrefs, func(e *format.ListEntry) {
			_, tag, err := db.ParseBackref(e.Name)
			wasPart = wasPart || err == nil && (tag == "" || images.AttachedTo(tag) != "")
		})
		if err != nil {
			return err
		}
		for i := range entries {
			if !entries[i].present() {
				if err := a.reportUnrecordedUse(ctx, repository, d, string(wantBackrefs[i]), entries[i]); err != nil {
					return err
				}
			}
		}
		if manifest && len(wantBackrefs) == 0 && wasPart {
			if err := a.suspect(ctx, db.Review{Kind: db.ReviewManifest, Repository: repository, Digest: d}); err != nil {
				return err
			}
		}
	}
	needed := false
	for _, name := range wantBackrefs {
		user, tag, err := db.ParseBackref(string(name))
		if err != nil {
			return err
		}
		needed = needed || tag == ""
		switch {
		case tag != "" && !manifest:
			err = a.reportDanglingTag(ctx, repository, tag, d)
		case tag == "" && !manifest && !blob:
			err = a.reportMissingReference(ctx, repository, user, d)
		}
		if err != nil {
			return err
		}
	}
	if blob && !needed {
		return a.suspect(ctx, db.Review{Kind: db.ReviewLink, Repository: repository, Digest: d})
	}
	if manifest {
		return nil
	}
	// The manifest d no longer exists, so its referrers may be garbage. Check that garbage
	// collection is going to examine them.
	for _, r := range referrers {
		referrer, err := db.UnpackDigest(string(r))
		if err == nil {
			err = a.suspect(ctx, db.Review{Kind: db.ReviewManifest, Repository: repository, Digest: referrer})
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// reportUnrecordedUse reports that a manifest or tag uses d, but is missing from d's back-reference
// list. Garbage collection could therefore remove d although it is in use.
//
// The repair adds the back-reference with the timestamp of that manifest or tag, rather than the
// current time. A later deletion of the manifest or tag is then sure to supersede the entry.
func (a *analysis) reportUnrecordedUse(ctx context.Context, repository string, d digest.Digest, name string, m listEntry) error {
	user, tag, err := db.ParseBackref(name)
	if err != nil {
		return err
	}
	key, path := db.ManifestKey(repository, user), repository+"@"+string(user)
	if tag != "" {
		key, path = db.TagKey(repository, tag), repository+":"+tag
	}
	rec, err := a.records.Read(ctx, key)
	if err != nil {
		return err
	}
	if !db.Visible(rec) {
		return nil
	}
	if tag != "" {
		t, err := db.ParseTag(repository, tag, rec)
		if err != nil {
			return err
		}
		if t.Digest != d {
			return nil // the tag now points to another manifest
		}
	}
	a.report(check.Finding{Problem: "unrecorded use", Path: path, Detail: "it is missing among the users of " + string(d) + ", which garbage collection could remove"}, func() error {
		return a.records.Append(ctx, db.BackrefList(repository, d), format.Add(name, max(rec.Timestamp, m.ts+1)))
	})
	return nil
}

// whileUnchanged reads the record with the given key and passes it to inspect. It returns true only
// if three conditions are met: the record exists, inspect finds a problem, and the record did not
// change during the call. The third condition prevents false findings that are caused by concurrent
// changes.
func (a *analysis) whileUnchanged(ctx context.Context, key string, inspect func(rec *format.Record) (wrong bool, err error)) (ok bool, err error) {
	before, err := a.records.Read(ctx, key)
	if err != nil {
		return false, err
	}
	if !db.Visible(before) {
		return false, nil
	}
	wrong, err := inspect(before)
	if err != nil {
		return false, err
	}
	if !wrong {
		return false, nil
	}
	after, err := a.records.Read(ctx, key)
	return err == nil && db.Visible(after) && after.Timestamp == before.Timestamp, err
}

// reportDanglingTag reports a tag whose manifest is missing.
//
// A tag can point to a deleted manifest if a push has raced with the deletion, and has failed
// before it could restore the manifest. The next pull of the tag, or garbage collection, restores
// it. Such a tag is reported only if that is impossible, because a layer or child is gone too.
func (a *analysis) reportDanglingTag(ctx context.Context, repository, tag string, d digest.Digest) error {
	wrong, err := a.whileUnchanged(ctx, db.TagKey(repository, tag), func(rec *format.Record) (bool, error) {
		t, err := db.ParseTag(repository, tag, rec)
		if err != nil {
			return false, err
		}
		if t.Digest != d {
			return false, nil
		}
		manifest, err := a.records.Read(ctx, db.ManifestKey(repository, d))
		if err == nil && db.Restorable(manifest) && a.stable(rec.Changed()) {
			return a.lacksReference(ctx, repository, d, manifest)
		}
		return !db.Visible(manifest) && !db.Restorable(manifest) && !db.Unreadable(manifest), err
	})
	if err != nil {
		return err
	}
	if !wrong {
		return nil
	}
	a.report(check.Finding{Problem: check.TagWithoutManifest, Path: repository + ":" + tag, Detail: "it points to " + string(d),
		Remedy: a.remedy(ctx, repository, "push the tag again, or delete it")}, nil)
	return nil
}

// lacksReference reports whether the repository lacks a blob or child that the manifest d requires.
// rec is the manifest's record.
func (a *analysis) lacksReference(ctx context.Context, repository string, d digest.Digest, rec *format.Record) (bool, error) {
	doc, err := a.Document(ctx, d, rec)
	if err != nil {
		return false, err
	}
	for _, r := range doc.References {
		isChild, err := a.isManifest(ctx, repository, r.Digest)
		if err != nil {
			return false, err
		}
		if isChild || r.Optional || r.RefusedURL {
			continue
		}
		link, _, err := a.ReadBlob(ctx, repository, r.Digest)
		if err != nil {
			return false, err
		}
		if !db.Visible(link) && !db.Revivable(link) {
			return true, nil
		}
	}
	return false, nil
}

// isManifest reports whether the repository has d as a manifest, so that a reference to d is not
// dangling. A manifest that is only marked for deletion counts, because it can be revived. An
// unreadable manifest counts too, because the check reports it separately. A deleted manifest does
// not count, even if it can still be restored.
func (a *analysis) isManifest(ctx context.Context, repository string, d digest.Digest) (bool, error) {
	rec, err := a.records.Read(ctx, db.ManifestKey(repository, d))
	return db.Visible(rec) || db.Revivable(rec) || db.Unreadable(rec), err
}

// reportMissingReference reports that a manifest requires the blob or child manifest d, which the
// repository lacks. user is the digest of the requiring manifest. If d is a blob that is stored but
// not linked to this repository, the repair restores the link.
func (a *analysis) reportMissingReference(ctx context.Context, repository string, user, d digest.Digest) error {
	var r *db.Reference
	var link, blob *format.Record
	wrong, err := a.whileUnchanged(ctx, db.ManifestKey(repository, user), func(rec *format.Record) (_ bool, err error) {
		child, err := a.isManifest(ctx, repository, d)
		if err != nil {
			return false, err
		}
		if child {
			return false, nil
		}
		link, blob, err = a.ReadBlob(ctx, repository, d)
		if err != nil {
			return false, err
		}
		if db.Visible(link) || db.Revivable(link) { // checkLinks reports a blob that is linked but lost
			return false, nil
		}
		r, err = a.reference(ctx, user, rec, d)
		return r != nil, err
	})
	if err != nil {
		return err
	}
	if !wrong {
		return nil
	}
	f := check.Finding{Problem: check.MissingLayer, Path: repository + "@" + string(user), Detail: "it refers to " + string(d)}
	if db.Visible(blob) || db.Revivable(blob) {
		a.mu.Lock()
		if len(a.unowned) >= maxSuspects {
			clear(a.unowned)
		}
		a.unowned[d] = true
		a.mu.Unlock()
		f.Problem, f.Detail = check.MissingLink, "the layer "+string(d)+" exists, but not in this repository"
		a.report(f, func() error { return a.restoreLink(ctx, repository, d, link, blob) })
		return nil
	}
	if r.Child {
		f.Problem = check.MissingManifest
	}
	f.Remedy = a.remedy(ctx, repository, remedyPushAgain)
	a.report(f, nil)
	return nil
}

const remedyPushAgain = "push or import the image again, or delete this manifest"

// remedy returns the advice for lost content in a repository, which is normally the text in
// ordinary. A repository that follows another registry needs different advice, because it refuses
// pushes, imports, and deletions. Its content must be fetched from that registry again.
func (a *analysis) remedy(ctx context.Context, repository, ordinary string) string {
	if owner, err := a.images.Owner(ctx, repository); err == nil && owner.Followed() {
		return fmt.Sprintf(`run "follow resume %s %s" to fetch it again; if the source no longer has it, run "follow promote", "rm", and "follow failback"`, owner.Source, repository)
	}
	return ordinary
}

// reference returns the reference to d in the given manifest, whose record is rec. It returns nil
// if that manifest does not require d.
func (a *analysis) reference(ctx context.Context, manifest digest.Digest, rec *format.Record, d digest.Digest) (*db.Reference, error) {
	doc, err := a.Document(ctx, manifest, rec)
	if err != nil {
		return nil, err
	}
	at := slices.IndexFunc(doc.References, func(r db.Reference) bool { return r.Digest == d })
	if at < 0 || doc.References[at].Optional || doc.References[at].RefusedURL {
		return nil, nil
	}
	return &doc.References[at], nil
}

// restoreLink links a blob to a repository again, in the same way as a cross-repository blob mount.
func (a *analysis) restoreLink(ctx context.Context, repository string, d digest.Digest, old, blob *format.Record) error {
	if err := a.Announce(ctx, repository, d); err != nil {
		return err
	}
	blob, err := a.KeepBlob(ctx, blob)
	if err != nil {
		return err
	}
	if !db.Visible(blob) {
		return db.ErrConflict
	}
	linked, err := a.Link(ctx, repository, d, old, nil, "")
	if err != nil {
		return err
	}
	return a.appendToLedgers(ctx, db.QuotaItem{Kind: db.ItemBlob, Repository: repository, Digest: d, Size: blob.Size()}, linked.Timestamp)
}

// checkLinks checks that the blob d has a back-reference to each repository in wantRepositories,
// which are the repositories that link to it. It also reports a blob that is linked but lost, and
// notes an unlinked blob as possible garbage.
func (a *analysis) checkLinks(ctx context.Context, d digest.Digest, blobExists bool, wantRepositories [][]byte) error {
	entries, err := a.readEntries(ctx, db.BlobBackrefList(d), wantRepositories, nil)
	if err != nil {
		return err
	}
	if len(wantRepositories) == 0 {
		a.mu.Lock()
		unowned := a.unowned[d]
		a.mu.Unlock()
		if unowned {
			return nil
		}
		return a.suspect(ctx, db.Review{Kind: db.ReviewBlob, Digest: d})
	}
	for i := range entries {
		if entries[i].present() {
			continue
		}
		repository := string(wantRepositories[i])
		rec, err := a.records.Read(ctx, db.LinkKey(repository, d))
		if err != nil {
			return err
		}
		if !db.Visible(rec) && !db.Revivable(rec) {
			continue
		}
		a.report(check.Finding{Problem: "unrecorded use", Path: repository, Detail: "it is missing among the users of " + string(d) + ", which garbage collection could remove"}, func() error {
			return a.records.Append(ctx, db.BlobBackrefList(d), format.Add(repository, max(rec.Timestamp, entries[i].ts+1)))
		})
	}
	if blobExists {
		return nil
	}
	blob, err := a.records.Read(ctx, db.BlobKey(d))
	if err != nil {
		return err
	}
	if db.Visible(blob) || db.Revivable(blob) {
		return nil
	}
	for _, name := range wantRepositories {
		if err := a.reportLostBlob(ctx, string(name), d, db.Unreadable(blob)); err != nil {
			return err
		}
	}
	return nil
}

// reportLostBlob handles a blob d whose content is lost, by reporting each manifest of the
// repository that needs the blob. If no manifest needs it, there is nothing to report, because
// garbage collection will unlink it from the repository.
//
// A blob that was linked only recently may still be being written, so it is skipped unless
// includeRecent is set.
func (a *analysis) reportLostBlob(ctx context.Context, repository string, d digest.Digest, includeRecent bool) error {
	link, err := a.records.Read(ctx, db.LinkKey(repository, d))
	if err != nil {
		return err
	}
	if !db.Visible(link) || !includeRecent && !a.stable(link.Timestamp) {
		return nil
	}
	list, err := a.records.SalvageList(ctx, db.BackrefList(repository, d))
	if err != nil {
		return err
	}
	for e := range list.All() {
		user, tag, err := db.ParseBackref(e.Name)
		if err != nil || tag != "" {
			continue
		}
		wrong, err := a.whileUnchanged(ctx, db.ManifestKey(repository, user), func(rec *format.Record) (bool, error) {
			r, err := a.reference(ctx, user, rec, d)
			if err != nil {
				return false, err
			}
			if r == nil {
				return false, nil
			}
			blob, err := a.records.Read(ctx, db.BlobKey(d))
			return !db.Visible(blob) && !db.Revivable(blob), err
		})
		if err != nil {
			return err
		}
		if wrong {
			a.report(check.Finding{
				Problem: check.MissingLayer, Path: repository + "@" + string(user), Key: db.BlobKey(d),
				Detail: "it refers to " + string(d) + ", whose content is lost",
				Remedy: a.remedy(ctx, repository, remedyPushAgain),
			}, nil)
		}
	}
	return nil
}
