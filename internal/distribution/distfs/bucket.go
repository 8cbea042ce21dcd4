package distfs

import (
	"cmp"
	"context"
	"errors"
	"io"
	"io/fs"
	"slices"
	"strings"
	"time"

	"github.com/opencontainers/go-digest"
	"golang.org/x/sync/errgroup"

	"github.com/elliptics-registry/elliptics-registry/internal/distribution/distpath"
	"github.com/elliptics-registry/elliptics-registry/internal/s3"
)

// Bucket reads the images that Distribution's s3 driver has stored. Its methods behave like those
// of Reader.
type Bucket struct{ client s3.Client }

// linksAtOnce limits how many of a repository's tag files are read from the bucket concurrently.
const linksAtOnce = 16

// OpenBucket opens the Distribution storage below the client's key prefix, which must be the
// "rootdirectory" setting of the s3 driver. It returns nil if the bucket has no such storage. It
// can fail with ErrDatabase.
func OpenBucket(ctx context.Context, client s3.Client) (*Bucket, error) {
	b := &Bucket{client}
	// Refuse the storage of a GitLab registry that keeps its tags in a database. Treat any read
	// error as a missing databaseLock file: the S3 permissions may cover only docker/registry/v2,
	// and the file is outside that prefix.
	if _, err := b.readLink(ctx, databaseLock); err == nil {
		return nil, ErrDatabase
	}
	found, err := b.has(ctx, func(distpath.Path) bool { return true })
	if err != nil {
		return nil, err
	}
	if !found {
		return nil, nil
	}
	return b, nil
}

// HasTags reports whether any repository has a tag.
func (b *Bucket) HasTags(ctx context.Context) (bool, error) {
	return b.has(ctx, func(p distpath.Path) bool { return p.Kind == distpath.Tag && p.File })
}

// has reports whether match returns true for any file below Distribution's "repositories"
// directory.
func (b *Bucket) has(ctx context.Context, match func(distpath.Path) bool) (bool, error) {
	found := errors.New("found")
	err := b.list(ctx, distpath.Repositories, func(p distpath.Path, _ s3.Object) error {
		if match(p) {
			return found
		}
		return nil
	})
	if errors.Is(err, found) {
		return true, nil
	}
	return false, err
}

// list calls f for each file below a directory.
func (b *Bucket) list(ctx context.Context, dir string, f func(distpath.Path, s3.Object) error) error {
	return b.client.List(ctx, dir[1:]+"/", func(o s3.Object) error { return f(distpath.Parse("/"+o.Key), o) })
}

// Close does nothing.
func (b *Bucket) Close() error { return nil }

// Repositories is like Reader.Repositories.
func (b *Bucket) Repositories(ctx context.Context) (names []string, err error) {
	err = b.list(ctx, distpath.Repositories, func(p distpath.Path, _ s3.Object) error {
		if (p.Kind == distpath.Manifest || p.Kind == distpath.Tag) && p.File && (len(names) == 0 || names[len(names)-1] != p.Repository) {
			names = append(names, p.Repository)
		}
		return nil
	})
	slices.Sort(names)
	return slices.Compact(names), err
}

// PushTimes is like Reader.PushTimes.
func (b *Bucket) PushTimes(ctx context.Context, repository string) (map[string]time.Time, error) {
	times := make(map[string]time.Time)
	err := b.list(ctx, distpath.Repositories+"/"+repository+"/"+distpath.Manifests, func(p distpath.Path, o s3.Object) error {
		if p.Kind == distpath.Tag && p.File {
			times[p.Tag] = o.Modified
		}
		return nil
	})
	return times, err
}

// Entries is like Reader.Entries.
func (b *Bucket) Entries(ctx context.Context, repository string, f func(d digest.Digest, mediaType, tag string) error) error {
	var manifests []digest.Digest
	var tags []Link
	err := b.list(ctx, distpath.Repositories+"/"+repository+"/"+distpath.Manifests, func(p distpath.Path, o s3.Object) error {
		switch {
		case p.Kind == distpath.Manifest && p.File:
			manifests = append(manifests, digest.Digest(p.Digest.String()))
		case p.Kind == distpath.Tag && p.File:
			tags = append(tags, Link{Tag: p.Tag, Pushed: o.Modified})
		}
		return nil
	})
	if err != nil {
		return err
	}
	slices.SortStableFunc(tags, func(a, b Link) int { return a.Pushed.Compare(b.Pushed) })
	links := make([]string, len(tags))
	g, gctx := errgroup.WithContext(ctx)
	g.SetLimit(linksAtOnce)
	for i, t := range tags {
		g.Go(func() error {
			link, err := b.readLink(gctx, distpath.TagLink(repository, t.Tag))
			if errors.Is(err, fs.ErrNotExist) { // The tag was deleted.
				return nil
			}
			links[i] = cmp.Or(link, "(empty)")
			return err
		})
	}
	err = g.Wait()
	for i := 0; i < len(manifests) && err == nil; i++ {
		err = f(manifests[i], "", "")
	}
	for i := 0; i < len(tags) && err == nil; i++ {
		if links[i] != "" {
			err = f(digest.Digest(links[i]), "", tags[i].Tag)
		}
	}
	return err
}

func (b *Bucket) readLink(ctx context.Context, path string) (string, error) {
	r, _, err := s3.Open(ctx, b.client, path[1:])
	if err != nil {
		return "", err
	}
	defer r.Close()
	link, err := io.ReadAll(io.LimitReader(r, maxLink))
	return strings.TrimSpace(string(link)), err
}

// Open is like Reader.Open.
func (b *Bucket) Open(ctx context.Context, repository string, d digest.Digest) (io.ReadCloser, int64, error) {
	path, err := resolve(repository, d, func(path string) (string, error) { return b.readLink(ctx, path) })
	if err != nil {
		return nil, 0, err
	}
	return s3.Open(ctx, b.client, path[1:])
}
