package gc

import (
	"context"

	"github.com/opencontainers/go-digest"

	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/images/db"
	"github.com/elliptics-registry/elliptics-registry/internal/store"
	"github.com/elliptics-registry/elliptics-registry/internal/store/format"
)

// This file is the fast path for reviews. Every pushed object is reviewed once, and nearly all
// reviews find that the object is still in use. Such a review takes only a few small reads, so this
// file batches the reads of many reviews.

const (
	// reviewBatch is the number of reviews whose records are read together.
	reviewBatch = 128
	// maxBackrefsRead limits how many back-references areNeeded examines to confirm that an object
	// is still in use. It examines the newest back-references first.
	maxBackrefsRead = 4
)

// subject is the blob or manifest that garbage collection is checking, together with its
// back-references. The name is unrelated to the subject of an OCI referrer.
type subject struct {
	record, list string
	kind         db.ReviewKind
	repository   string
	digest       digest.Digest
	// backrefs holds the keys of the manifests and tags that may refer to this object.
	backrefs []string
	// tags[i] is the tag's name if backrefs[i] is the key of a tag, and "" if it is the key of a
	// manifest.
	tags []string
}

// countReviews adds the number of reviews of the given hour to the total that the progress report
// shows. It ignores errors, because runHour will report them.
func (r *collection) countReviews(ctx context.Context, hour int64) {
	for shard := range db.ReviewShards {
		if list, err := r.records.ListEverywhere(ctx, db.ReviewList(hour, shard)); err == nil {
			r.all += list.Len()
		}
	}
}

// reviewAll executes the given reviews, which must be due.
func (r *collection) reviewAll(ctx context.Context, due []db.Review) error {
	needed := r.areNeeded(ctx, due)
	for i, review := range due {
		r.Reviews++
		if needed[i] {
			if err := r.wait(ctx); err != nil {
				return err
			}
			continue
		}
		if err := r.review(ctx, review); err != nil {
			return err
		}
	}
	if r.progress != nil {
		r.progress(r.done, r.all)
	}
	return nil
}

// areNeeded reports, for each review, whether its blob or manifest is certainly still referenced,
// so that the review can be skipped. It is conservative: it reports true only if all groups have
// the same records and none of these records is marked for deletion.
func (r *collection) areNeeded(ctx context.Context, reviews []db.Review) []bool {
	needed := make([]bool, len(reviews))
	subjects := make([]*subject, len(reviews))
	var records, lists []string
	for i, c := range reviews {
		s := &subject{kind: c.Kind, repository: c.Repository, digest: c.Digest, list: db.BackrefList(c.Repository, c.Digest)}
		switch c.Kind {
		case db.ReviewLink:
			s.record = db.LinkKey(c.Repository, c.Digest)
		case db.ReviewManifest:
			s.record = db.ManifestKey(c.Repository, c.Digest)
		default:
			continue
		}
		subjects[i] = s
		records, lists = append(records, s.record), append(lists, s.list)
	}
	found, err := r.records.ReadSame(ctx, records, lists)
	if err != nil {
		// After a failed read, report no object as needed. The caller then executes each review
		// individually, and so encounters and reports the error.
		return needed
	}
	records = records[:0]
	for _, s := range subjects {
		if s == nil {
			continue
		}
		if rec := found.Records[s.record]; rec != nil && rec.State == format.StateLive {
			s.findBackrefs(found.Lists[s.list])
			records = append(records, s.backrefs...)
			if s.kind == db.ReviewManifest {
				r.noteBlobs(ctx, s, rec)
			}
		}
	}
	if found, err = r.records.ReadSame(ctx, records, nil); err != nil {
		return needed
	}
	targets := make(map[string]digest.Digest) // by the key of a tag, because many manifests had "latest"
	for i, s := range subjects {
		if s == nil {
			continue
		}
		for n, user := range s.backrefs {
			rec := found.Records[user]
			if s.tags[n] == "" {
				needed[i] = needed[i] || db.Visible(rec)
				continue
			}
			if _, isParsed := targets[user]; !isParsed {
				if t, err := db.ParseTag(s.repository, s.tags[n], rec); err == nil {
					targets[user] = t.Digest
				}
			}
			needed[i] = needed[i] || targets[user] == s.digest
		}
	}
	return needed
}

// findBackrefs fills s.backrefs and s.tags with the newest back-references in list. If the object
// is a blob, it ignores back-references from tags, because a tag cannot refer to a blob.
func (s *subject) findBackrefs(list *store.List) {
	for e := range list.ByAge() {
		d, tag, err := db.ParseBackref(e.Name)
		if err != nil || e.Dropped() || tag != "" && s.kind != db.ReviewManifest {
			continue
		}
		if tag == images.DigestTag(s.digest) {
			// A tag that is named after the manifest's digest (sha256-DIGEST) is usually deleted
			// with the manifest, so it does not prove that the manifest is needed.
			continue
		}
		if len(s.backrefs) == maxBackrefsRead {
			return
		}
		key := db.ManifestKey(s.repository, d)
		if tag != "" {
			key = db.TagKey(s.repository, tag)
		}
		s.backrefs, s.tags = append(s.backrefs, key), append(s.tags, tag)
	}
}
