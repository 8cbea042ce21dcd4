package gc

import (
	"context"

	"github.com/opencontainers/go-digest"

	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/images/db"
	"github.com/elliptics-registry/elliptics-registry/internal/store"
	"github.com/elliptics-registry/elliptics-registry/internal/store/format"
)

// Everything that was pushed is checked once, and nearly all of it is still needed. Finding that
// out takes a few small reads, so the reads of many checks share their requests.

const (
	// checksTogether is how many checks share requests.
	checksTogether = 128
	// maxLookedAt limits how many users of a subject are read, newest first.
	maxLookedAt = 4
)

// subject is what a check is about, and what may refer to it.
type subject struct {
	record, list string
	kind         db.CheckKind
	repository   string
	digest       digest.Digest
	users        []string // the records that may refer to it
	tags         []string // the tags among them; "" for a manifest
}

// countChecks adds the checks of an hour to the total for the progress. It ignores errors, which
// runHour will report.
func (r *collection) countChecks(ctx context.Context, hour int64) {
	for shard := range db.CheckShards {
		if list, err := r.records.ListEverywhere(ctx, db.CheckList(hour, shard)); err == nil {
			r.all += list.Len()
		}
	}
}

// checkAll executes checks that are due.
func (r *collection) checkAll(ctx context.Context, due []db.Check) error {
	needed := r.areNeeded(ctx, due)
	for i, check := range due {
		r.Checks++
		if needed[i] {
			if err := r.wait(ctx); err != nil {
				return err
			}
			continue
		}
		if err := r.check(ctx, check); err != nil {
			return err
		}
	}
	if r.progress != nil {
		r.progress(r.done, r.all)
	}
	return nil
}

// areNeeded reports which checks can be skipped because something still refers to their subject.
// The others have to run: areNeeded only decides when all groups have the same records, and none
// is marked for deletion.
func (r *collection) areNeeded(ctx context.Context, checks []db.Check) []bool {
	needed := make([]bool, len(checks))
	if r.immediate {
		return needed
	}
	subjects := make([]*subject, len(checks))
	var records, lists []string
	for i, c := range checks {
		s := &subject{kind: c.Kind, repository: c.Repository, digest: c.Digest, list: db.UsersList(c.Repository, c.Digest)}
		switch c.Kind {
		case db.CheckMember:
			s.record = db.MemberKey(c.Repository, c.Digest)
		case db.CheckManifest:
			s.record = db.ManifestKey(c.Repository, c.Digest)
		default:
			continue
		}
		subjects[i] = s
		records, lists = append(records, s.record), append(lists, s.list)
	}
	found, err := r.records.ReadSame(ctx, records, lists)
	if err != nil {
		return needed // the next request says why
	}
	records = records[:0]
	for _, s := range subjects {
		if s == nil {
			continue
		}
		if rec := found.Records[s.record]; rec != nil && rec.State == format.StateFile {
			s.findUsers(found.Lists[s.list])
			records = append(records, s.users...)
		}
	}
	if found, err = r.records.ReadSame(ctx, records, nil); err != nil {
		return needed
	}
	for i, s := range subjects {
		if s == nil {
			continue
		}
		for n, user := range s.users {
			rec := found.Records[user]
			if s.tags[n] == "" {
				needed[i] = needed[i] || db.Alive(rec)
			} else if t, err := db.ParseTag(s.repository, s.tags[n], rec); err == nil {
				needed[i] = needed[i] || t.Digest == s.digest
			}
		}
	}
	return needed
}

// findUsers sets the newest users. Tags do not need a blob.
func (s *subject) findUsers(list *store.List) {
	for e := range list.ByAge() {
		d, tag, err := db.ParseUser(e.Name)
		if err != nil || e.Dropped() || tag != "" && s.kind != db.CheckManifest {
			continue
		}
		if tag == images.DigestTag(s.digest) { // it may not keep the manifest
			continue
		}
		if len(s.users) == maxLookedAt {
			return
		}
		key := db.ManifestKey(s.repository, d)
		if tag != "" {
			key = db.TagKey(s.repository, tag)
		}
		s.users, s.tags = append(s.users, key), append(s.tags, tag)
	}
}
