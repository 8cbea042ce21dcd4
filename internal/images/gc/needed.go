package gc

import (
	"context"
	"slices"

	"github.com/opencontainers/go-digest"

	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/images/db"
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
//
// After a failed read, no object counts as needed, so the reviews themselves report the error.
func (r *collection) areNeeded(ctx context.Context, reviews []db.Review) []bool {
	needed := make([]bool, len(reviews))
	users, err := r.newestUsers(ctx, reviews)
	if err != nil {
		return needed
	}
	var keys []string
	for _, user := range slices.Concat(users...) {
		keys = append(keys, user.Key)
	}
	found, err := r.records.ReadSame(ctx, keys, nil)
	if err != nil {
		return needed
	}
	targets := make(map[string]digest.Digest) // by the key of a tag, because many manifests had "latest"
	for i, review := range reviews {
		needed[i] = slices.ContainsFunc(users[i], func(user db.User) bool {
			rec := found.Records[user.Key]
			if user.Kind == db.ManifestUser {
				return db.Visible(rec)
			}
			if _, isParsed := targets[user.Key]; !isParsed {
				if t, err := db.ParseTag(review.Repository, user.Name, rec); err == nil {
					targets[user.Key] = t.Digest
				}
			}
			return targets[user.Key] == review.Digest
		})
	}
	return needed
}

// newestUsers returns, for each review of a live link or manifest, the newest users that can prove
// that it is needed.
func (r *collection) newestUsers(ctx context.Context, reviews []db.Review) ([][]db.User, error) {
	var records, lists []string
	for _, review := range reviews {
		if review.Kind == db.ReviewLink || review.Kind == db.ReviewManifest {
			records = append(records, recordKey(review))
			lists = append(lists, db.BackrefList(review.Repository, review.Digest))
		}
	}
	found, err := r.records.ReadSame(ctx, records, lists)
	if err != nil {
		return nil, err
	}
	users := make([][]db.User, len(reviews))
	for i, review := range reviews {
		rec := found.Records[recordKey(review)]
		if rec == nil || rec.State != format.StateLive {
			continue
		}
		r.noteBlobs(ctx, review, rec)
		for user := range objectOf(review).UsersIn(found.Lists[db.BackrefList(review.Repository, review.Digest)]) {
			// A tag that is named after the manifest's digest is usually deleted with the manifest.
			isOrdinaryTag := user.Kind == db.TagUser && review.Kind == db.ReviewManifest && user.Name != images.DigestTag(review.Digest)
			if isOrdinaryTag || user.Kind == db.ManifestUser {
				users[i] = append(users[i], user)
			}
			if len(users[i]) == maxBackrefsRead {
				break
			}
		}
	}
	return users, nil
}
