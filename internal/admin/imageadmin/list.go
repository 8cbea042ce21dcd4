package imageadmin

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/opencontainers/go-digest"

	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/images/label"
)

// ImageList is the JSON output of "ls". It lists either repositories, or the tags of one
// repository.
type ImageList struct {
	Repositories []string    `json:"repositories,omitzero"`
	Repository   string      `json:"repository,omitempty"`
	Tags         []ListedTag `json:"tags,omitzero"`
}

// ListedTag is a tag with its image.
type ListedTag struct {
	Name      string        `json:"name"`
	Digest    digest.Digest `json:"digest"`
	MediaType string        `json:"media_type"`
	Kind      string        `json:"kind,omitempty"` // such as "image" or "build cache"; see package label
	Size      int64         `json:"size"`           // the size of the image's manifests and their blobs, in bytes
	Set       time.Time     `json:"set"`
	By        string        `json:"by,omitempty"`
	// Pushed is the last push, by which retention ranks the tag. Older registries omit it.
	Pushed time.Time `json:"pushed,omitzero"`
}

// ListPage is a part of an ImageList.
type ListPage struct {
	ImageList
	Next string `json:"next,omitempty"` // the value of "after" for the next page; "" on the last one
}

// Tests lower these limits.
var (
	tagsPerPage         = 1000
	repositoriesPerPage = 10_000
)

// List returns the page that follows the name after. For a repository, it lists the tags, or only
// within.Tag. For another name, such as "team", it lists the repositories below it, and for an
// empty name, all repositories. The name need not be resolved.
func (o Operator) List(ctx context.Context, within images.ImageRef, after string) (*ListPage, error) {
	if within.Repository == "" {
		return o.listRepositories(ctx, "", after)
	}
	if stored := o.resolve(within.Repository).Repository; o.isVisible(stored) {
		page, err := o.listTags(ctx, images.ImageRef{Repository: stored, Tag: within.Tag}, after)
		if within.Tag != "" || !errors.Is(err, images.ErrNameUnknown) {
			return page, err
		}
	}
	page, err := o.listRepositories(ctx, within.Repository+"/", after)
	if err == nil && (within.Tag != "" || len(page.Repositories) == 0 && after == "") {
		return nil, fmt.Errorf("%s: %w", within.Repository, images.ErrNameUnknown)
	}
	return page, err
}

func (o Operator) isVisible(repository string) bool { return o.Visible == nil || o.Visible(repository) }

func (o Operator) listRepositories(ctx context.Context, prefix, after string) (*ListPage, error) {
	page := &ListPage{ImageList: ImageList{Repositories: []string{}}}
	after = max(after, prefix)
	for {
		names, more, err := o.Store.Repositories(ctx, after, repositoriesPerPage)
		if err != nil {
			return nil, err
		}
		for _, name := range names {
			if !strings.HasPrefix(name, prefix) {
				return page, nil // The names are sorted, so no later name has the prefix.
			}
			after = name
			if o.isVisible(name) {
				page.Repositories = append(page.Repositories, name)
			}
			if len(page.Repositories) == repositoriesPerPage {
				page.Next = name
				return page, nil
			}
		}
		if !more {
			return page, nil
		}
	}
}

func (o Operator) listTags(ctx context.Context, within images.ImageRef, after string) (page *ListPage, err error) {
	page = &ListPage{ImageList: ImageList{Repository: within.Repository, Tags: []ListedTag{}}}
	tags := make([]images.Tag, 1)
	if within.Tag != "" {
		tags[0], err = o.Store.Tag(ctx, within.Repository, within.Tag)
	} else {
		tags, page.Next, err = o.readTags(ctx, within.Repository, after)
	}
	if err != nil {
		return nil, err
	}
	for _, t := range tags {
		row, err := describeTag(ctx, o.Store, within.Repository, t)
		if err != nil {
			return nil, err
		}
		page.Tags = append(page.Tags, row)
	}
	return page, nil
}

// readTags returns a page of tags, and the value of ListPage.Next.
func (o Operator) readTags(ctx context.Context, repository, after string) (tags []images.Tag, next string, err error) {
	names, more, err := o.Store.Tags(ctx, repository, after, tagsPerPage)
	if err != nil {
		return nil, "", err
	}
	for _, name := range names {
		if more {
			next = name
		}
		t, err := o.Store.Tag(ctx, repository, name)
		if errors.Is(err, images.ErrTagUnknown) {
			continue // The tag was deleted after it was listed.
		}
		if err != nil {
			return nil, "", err
		}
		tags = append(tags, t)
	}
	return tags, next, nil
}

// describeTag returns the entry that "ls" lists for a tag, including the size of the tag's image.
func describeTag(ctx context.Context, store *images.Store, repository string, t images.Tag) (ListedTag, error) {
	pushed, err := store.LastPush(ctx, repository, &t)
	if err != nil {
		return ListedTag{}, fmt.Errorf("%s:%s: %w", repository, t.Name, err)
	}
	row := ListedTag{Name: t.Name, Digest: t.Digest, Set: t.Set.UTC(), By: t.By, Pushed: pushed.UTC()}
	m, err := store.Manifest(ctx, repository, t.Digest)
	if errors.Is(err, images.ErrManifestUnknown) {
		// The tag's manifest is missing. List the tag anyway, and leave the diagnosis to "fsck".
		return row, nil
	}
	if err == nil {
		row.MediaType = m.MediaType
		row.Kind = label.Of(m.Document())
		row.Size, err = store.ImageSize(ctx, repository, t.Digest)
	}
	if err != nil {
		return row, fmt.Errorf("%s:%s: %w", repository, t.Name, err)
	}
	return row, nil
}
