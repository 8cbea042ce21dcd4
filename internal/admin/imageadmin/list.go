package imageadmin

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/opencontainers/go-digest"

	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/images/db"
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
	Kind      string        `json:"kind,omitempty"` // what the manifest declares itself to be, such as image or build cache
	// The bytes of all platforms.
	Size   int64     `json:"size"` // the size of the image's manifests and their blobs, in bytes
	Set    time.Time `json:"set"`
	By     string    `json:"by,omitempty"`
	Pushed time.Time `json:"pushed,omitzero"` // the last push, by which retention ranks the tag
	// The tag is sha256-HEX and keeps the image with that digest, which no other tag or tagged
	// index does.
	OnlyName bool `json:"only_name,omitempty"`
	Blocked  bool `json:"blocked,omitempty"` // a block refuses the tag or its image
}

// ListPage describes one page of a listing of repositories or tags.
type ListPage struct {
	ImageList
	Next string `json:"next,omitempty"` // absent on the last page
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
	page = &ListPage{ImageList: ImageList{Repository: within.Repository}}
	names := []string{within.Tag}
	if within.Tag != "" {
		_, err = o.Store.Tag(ctx, within.Repository, within.Tag)
	} else {
		var more bool
		if names, more, err = o.Store.Tags(ctx, within.Repository, after, tagsPerPage); more {
			page.Next = names[len(names)-1]
		}
	}
	if err != nil {
		return nil, err
	}
	page.Tags, err = describeTags(ctx, o.Store, within.Repository, names)
	if err != nil {
		return nil, fmt.Errorf("%s: %w", within, err)
	}
	blocks, err := o.denylist(ctx)
	if err != nil {
		return nil, err
	}
	for i, t := range page.Tags {
		page.Tags[i].Blocked = o.isBlocked(ctx, blocks, within.Repository, t.Name, t.Digest)
	}
	return page, nil
}

// describeTags returns the entries that "ls" lists for tags. It also lists a tag whose manifest is
// missing, and leaves the diagnosis to "fsck".
func describeTags(ctx context.Context, store *images.Store, repository string, names []string) ([]ListedTag, error) {
	tags, err := store.TagLines(ctx, repository, names)
	if err != nil {
		return nil, err
	}
	only, err := store.OnlyNames(ctx, repository, names)
	if err != nil {
		return nil, err
	}
	rows := make([]ListedTag, len(tags))
	digests := make([]digest.Digest, len(tags))
	for i, t := range tags {
		rows[i] = ListedTag{Name: t.Name, Digest: t.Digest, Set: t.Set, By: t.By, Pushed: t.Pushed, OnlyName: only[t.Name]}
		digests[i] = t.Digest
	}
	return rows, store.EachImage(ctx, repository, digests, func(i int, doc *db.Document, size int64) {
		rows[i].MediaType = doc.MediaType
		rows[i].Kind = label.Of(doc)
		rows[i].Size = size
	})
}
