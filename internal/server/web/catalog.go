package web

import (
	"context"
	"errors"
	"sync"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/elliptics-registry/elliptics-registry/internal/images"
)

// catalogStore is the part of images.Store that the catalog uses.
type catalogStore interface {
	Repositories(ctx context.Context, after string, n int) (page []string, more bool, err error)
	Overview(ctx context.Context, repository string) (images.Overview, error)
	Usage(ctx context.Context, repository string, limit int) (images.Usage, error)
}

// catalog caches a summary of each repository, so that a page can sort repositories by time and
// show their sizes without reading all of them. Changes made by this process appear immediately,
// and changes made by other registry processes appear within catalogAge.
type catalog struct {
	images catalogStore
	names  *snapshot[[]string]

	mu    sync.Mutex
	lines map[string]*line
}

// line is one repository's row in the list of repositories.
type line struct {
	images.Overview
	bytes   int64 // -1 if not computed yet
	partial bool  // bytes is a lower bound, because the repository has too many manifests to read
	changed bool  // the repository has changed, so the line must be read again
}

const (
	catalogAge = time.Minute
	// maxLines limits the number of rows that are cached in memory. Further repositories are shown
	// with only their names.
	maxLines = 200_000
	// maxSized limits how many manifests of a repository are read to compute its size.
	maxSized = 2000
	// readsAtOnce is how many repositories are read at the same time.
	readsAtOnce = 8
)

func newCatalog(store catalogStore, now func() time.Time) *catalog {
	c := &catalog{images: store, lines: make(map[string]*line)}
	c.names = newSnapshot(now, catalogAge, c.refresh)
	return c
}

func (c *catalog) close() { c.names.close() }

// changed marks the cached row of a repository as outdated, so that the row is read again before it
// is shown.
func (c *catalog) changed(repository string) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if l := c.lines[repository]; l != nil {
		l.changed = true
	}
}

// all returns the names of all repositories.
func (c *catalog) all(ctx context.Context) (names []string, err error) {
	const page = 10_000
	for after, more := "", true; more; after = names[len(names)-1] {
		var next []string
		if next, more, err = c.images.Repositories(ctx, after, page); err != nil {
			return nil, err
		}
		names = append(names, next...)
		if len(next) == 0 {
			break
		}
	}
	return names, nil
}

// refresh updates the cached rows of all repositories, and returns their names. It computes a
// repository's size only if no size is cached, or if the repository has changed.
func (c *catalog) refresh(ctx context.Context) ([]string, error) {
	names, err := c.all(ctx)
	if err != nil {
		return nil, err
	}
	there := make(map[string]bool, len(names))
	g, gctx := errgroup.WithContext(ctx)
	g.SetLimit(readsAtOnce)
	for _, name := range names {
		there[name] = true
		g.Go(func() error { return c.read(gctx, name, true) })
	}
	if err := g.Wait(); err != nil {
		return nil, err
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	for name := range c.lines {
		if !there[name] {
			delete(c.lines, name)
		}
	}
	return names, nil
}

// read updates the cached row of a repository. It keeps the cached size if the repository has not
// changed, and computes a missing size only if withSize is true.
func (c *catalog) read(ctx context.Context, name string, withSize bool) error {
	o, err := c.images.Overview(ctx, name)
	if errors.Is(err, images.ErrNameUnknown) {
		return nil
	}
	if err != nil {
		return err
	}
	now := &line{Overview: o, bytes: -1}
	if old, ok := c.line(name); ok && old.Tags == o.Tags && old.Manifests == o.Manifests && old.Pushed.Equal(o.Pushed) {
		now.bytes, now.partial = old.bytes, old.partial
	}
	if withSize && now.bytes < 0 {
		usage, err := c.images.Usage(ctx, name, maxSized)
		if err != nil {
			return err
		}
		now.bytes, now.partial = usage.Bytes, usage.Partial
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	if _, known := c.lines[name]; known || len(c.lines) < maxLines {
		c.lines[name] = now
	}
	return nil
}

// line returns the cached row of a repository, and reports whether the row was in the cache.
func (c *catalog) line(name string) (line, bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if l := c.lines[name]; l != nil {
		return *l, true
	}
	return line{bytes: -1}, false
}

// current returns the rows of the given repositories. It first reads the rows that are missing from
// the cache or outdated, so it is meant for only a few repositories at a time.
func (c *catalog) current(ctx context.Context, names []string) ([]line, error) {
	lines := make([]line, len(names))
	g, gctx := errgroup.WithContext(ctx)
	g.SetLimit(readsAtOnce)
	for i, name := range names {
		l, known := c.line(name)
		lines[i] = l
		if known && !l.changed {
			continue
		}
		g.Go(func() error {
			if err := c.read(gctx, name, false); err != nil {
				return err
			}
			lines[i], _ = c.line(name)
			return nil
		})
	}
	return lines, g.Wait()
}
