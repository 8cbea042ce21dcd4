package images

import (
	"context"
	"fmt"
	"strconv"
	"strings"
	"time"

	"github.com/opencontainers/go-digest"

	"github.com/elliptics-registry/elliptics-registry/internal/images/db"
)

// Author returns the name of a user for histories. It quotes a name in
// parentheses, which would look like one of this program's own.
func Author(user string) string {
	if strings.HasPrefix(user, "(") {
		return strconv.Quote(user)
	}
	return user
}

// TagVersion is a state of a tag in its history.
type TagVersion struct {
	Digest digest.Digest // "" if the tag was deleted
	Set    time.Time
	By     string        // who set or deleted it; "" if unknown
	With   digest.Digest // the manifest whose deletion deleted the tag
	There  bool          // the manifest can be pulled
	// Until is when the deleted manifest can no longer be restored, at the
	// earliest. It is zero if the manifest exists or is gone.
	Until time.Time
}

// History lists about 50 states of a tag, newest first. It fails with
// ErrTagUnknown for a tag that never existed.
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
	seen := make(map[digest.Digest]TagVersion)
	var list []TagVersion
	for _, c := range append([]db.TagChange{t.TagChange}, t.History...) {
		if c.Set.IsZero() {
			continue
		}
		now, ok := seen[c.Digest]
		if !ok && c.Digest != "" {
			rec, err := s.records.Read(ctx, db.ManifestKey(repository, c.Digest))
			if err != nil {
				return nil, err
			}
			now.There = db.Visible(rec)
			if db.Restorable(rec) {
				now.Until = s.db.RestorableUntil(rec)
			}
			seen[c.Digest] = now
		}
		list = append(list, TagVersion{Digest: c.Digest, Set: c.Set, By: c.By, With: c.With, There: now.There, Until: now.Until})
	}
	return list, nil
}
