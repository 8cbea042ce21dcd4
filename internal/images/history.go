package images

import (
	"context"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/opencontainers/go-digest"

	"github.com/elliptics-registry/elliptics-registry/internal/images/db"
	"github.com/elliptics-registry/elliptics-registry/internal/store/format"
)

// Author returns a user's name as tag histories store it. It quotes a name that begins with a
// parenthesis, because such names denote internal actors such as "(undelete)".
func Author(user string) string {
	if strings.HasPrefix(user, "(") {
		return strconv.Quote(user)
	}
	return user
}

// TagVersion is one entry in a tag's history. It says when the tag was set or deleted, and whether
// the manifest is still available.
type TagVersion struct {
	Digest digest.Digest // "" if the tag was deleted
	Set    time.Time
	By     string        // who set or deleted it; "" if unknown
	With   digest.Digest // the manifest whose deletion also deleted the tag, or ""
	There  bool          // true if the manifest can be pulled
	// Until is the time until which an undelete is guaranteed to be able to restore the deleted
	// manifest. It is zero if the manifest exists or was permanently removed.
	Until time.Time
}

// MaxHistory is the number of earlier states that a tag keeps.
const MaxHistory = db.MaxHistory

// History returns the current state of a tag and up to MaxHistory earlier ones, newest first. It
// fails with ErrTagUnknown for a tag that never existed.
func (s *Store) History(ctx context.Context, repository, tag string) ([]TagVersion, error) {
	if err := CheckRepository(repository); err != nil {
		return nil, err
	}
	if err := CheckTag(tag); err != nil {
		return nil, err
	}
	t, err := s.db.ReadTag(ctx, repository, tag)
	if err != nil {
		return nil, err
	}
	if t.Set.IsZero() {
		return nil, fmt.Errorf("%s:%s: %w", repository, tag, ErrTagUnknown)
	}
	var list []TagVersion
	var digests []string
	for _, c := range append([]db.TagChange{t.TagChange}, t.History...) {
		if c.Set.IsZero() {
			continue
		}
		list = append(list, TagVersion{Digest: c.Digest, Set: c.Set, By: c.By, With: c.With})
		if c.Digest != "" && !slices.Contains(digests, string(c.Digest)) {
			digests = append(digests, string(c.Digest))
		}
	}
	key := func(d string) string { return db.ManifestKey(repository, digest.Digest(d)) }
	err = s.eachRecord(ctx, digests, key, func(d string, rec *format.Record) error {
		for i := range list {
			if string(list[i].Digest) != d {
				continue
			}
			list[i].There = db.Visible(rec)
			if db.Restorable(rec) {
				list[i].Until = s.db.RestorableUntil(rec)
			}
		}
		return nil
	})
	if err != nil {
		return nil, err
	}
	return list, nil
}
