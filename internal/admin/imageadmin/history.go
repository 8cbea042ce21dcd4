package imageadmin

import (
	"context"
	"time"

	"github.com/opencontainers/go-digest"

	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/images/running"
)

// History lists the changes of a tag, newest first.
type History struct {
	Changes []HistoryEntry `json:"changes"` // newest first
}

// HistoryEntry is the JSON output of "history" for one version of a tag.
type HistoryEntry struct {
	Time   time.Time     `json:"time"`
	Digest digest.Digest `json:"digest,omitempty"` // absent if the change deleted the tag
	By     string        `json:"by,omitempty"`
	With   digest.Digest `json:"with,omitempty"`  // the image that was deleted with the tag
	State  string        `json:"state,omitempty"` // the state of the image: there, deleted, or gone
	Until  *time.Time    `json:"until,omitempty"` // the end of the restore period
	// The image is stored or restorable, but a block refuses it.
	Blocked bool `json:"blocked,omitempty"`
}

// These are the values of HistoryEntry.State in JSON. They say whether the image that the tag
// pointed to is still available ("there"), is deleted but restorable ("deleted"), or was removed
// permanently ("gone").
const (
	StateThere   = "there"
	StateDeleted = "deleted"
	StateGone    = "gone"
)

// History returns the history of image.Tag. With a digest, it returns only the changes that set the
// tag to that image.
func (o Operator) History(ctx context.Context, image images.ImageRef) (*History, error) {
	if image.Tag == "" {
		return nil, errorf(Invalid, "%q names no tag; expected REPOSITORY:TAG", image)
	}
	only, err := o.expandFromHistory(ctx, image)
	if err != nil {
		return nil, err
	}
	versions, err := o.Store.History(ctx, image.Repository, image.Tag)
	if err != nil {
		return nil, err
	}
	runs, err := running.Read(ctx, o.Store)
	if err != nil {
		return nil, err
	}
	if err := runs.ExtendHistory(ctx, image.Repository, versions); err != nil {
		return nil, err
	}
	blocks, err := o.denylist(ctx)
	if err != nil {
		return nil, err
	}
	history := &History{Changes: []HistoryEntry{}}
	for _, v := range versions {
		if only == "" || v.Digest == only {
			entry := describeVersion(v)
			entry.Blocked = o.isBlocked(ctx, blocks, image.Repository, image.Tag, v.Digest)
			history.Changes = append(history.Changes, entry)
		}
	}
	if only != "" && len(history.Changes) == 0 {
		return nil, errorf(Unknown, "%s:%s has not pointed to %s in its last 50 changes", image.Repository, image.Tag, only)
	}
	return history, nil
}

func describeVersion(v images.TagVersion) HistoryEntry {
	entry := HistoryEntry{Time: v.Set.UTC(), Digest: v.Digest, By: v.By, With: v.With}
	switch {
	case v.Digest == "":
	case v.There:
		entry.State = StateThere
	case v.Until.IsZero():
		entry.State = StateGone
	default:
		entry.State = StateDeleted
		entry.Until = deadline(v.Until)
	}
	return entry
}
