package images

import (
	"context"
	"time"

	"github.com/opencontainers/go-digest"

	"github.com/elliptics-registry/elliptics-registry/internal/images/db"
)

// TagLine holds what "ls" and the pages say about a tag, apart from its image's content.
type TagLine struct {
	Name   string
	Digest digest.Digest
	Set    time.Time // when the tag was pointed to Digest, even by an undelete
	By     string    // who did that
	// Pushed is the last push of the tag, which an undelete does not change; see Store.LastPush.
	Pushed      time.Time
	PushedBy    string
	IsImmutable bool
}

// TagLines describes those of the named tags that exist, in the same order.
func (s *Store) TagLines(ctx context.Context, repository string, names []string) ([]TagLine, error) {
	var tags []*db.Tag
	if err := s.EachTag(ctx, repository, names, func(t *db.Tag) { tags = append(tags, t) }); err != nil {
		return nil, err
	}
	pushed, err := s.LastPushes(ctx, repository, tags)
	if err != nil {
		return nil, err
	}
	lines := make([]TagLine, len(tags))
	for i, t := range tags {
		lines[i] = TagLine{
			Name: t.Name, Digest: t.Digest, Set: t.Set.UTC(), By: t.By, Pushed: pushed[i].UTC(), PushedBy: t.Pusher(),
			IsImmutable: s.Immutable(repository, t.Name),
		}
	}
	return lines, nil
}
