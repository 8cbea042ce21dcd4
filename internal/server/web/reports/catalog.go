package reports

import (
	"context"
	"errors"
	"sync"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/store/kv"
)

// Images is the part of images.Store that the catalog uses.
type Images interface {
	Repositories(ctx context.Context, after string, n int) (page []string, more bool, err error)
	Overview(ctx context.Context, repository string) (images.Overview, error)
	Usage(ctx context.Context, repository string, limit int) (images.Usage, error)
}

// Catalog caches a summary of each repository, so that a page can sort repositories by time and
// show their sizes without reading all of them. Changes made by this process appear immediately,
// and changes made by other registry processes appear within catalogAge.
type Catalog struct {
	images Images
	Names  *Snapshot[[]string]

	mu    sync.Mutex
	lines map[string]*Line
}

// Line is one repository's row in the list of repositories.
type Line struct {
	images.Overview
	Bytes   int64 // -1 if not computed yet
	Partial bool  // bytes is a lower bound, because the repository has too many manifests to read
	changed bool  // the repository has changed, so the line must be read again
}

const (
	catalogAge = time.Minute
	// maxLines limits the number of rows that are cached in memory. Further repositories are shown
	// with only their names.
	maxLines = 200_000
	// maxSized limits how many manifests of a repository are read to compute its size.
	maxSized = 2000
	// ReadsAtOnce is how many repositories are read at the same time.
	ReadsAtOnce = 8
)

func newCatalog(store Images, now func() time.Time) *Catalog {
	c := &Catalog{images: store, lines: make(map[string]*Line)}
	c.Names = newSnapshot(now, catalogAge, c.refresh)
	return c
}

func (c *Catalog) close() { c.Names.close() }

// Changed marks the cached row of a repository as outdated, so that the row is read again before it
// is shown.
func (c *Catalog) Changed(repository string) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if l := c.lines[repository]; l != nil {
		l.changed = true
	}
}

// All returns the names of all repositories.
func (c *Catalog) All(ctx context.Context) (names []string, err error) {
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
func (c *Catalog) refresh(ctx context.Context) ([]string, error) {
	names, err := c.All(ctx)
	if err != nil {
		return nil, err
	}
	there := make(map[string]bool, len(names))
	g, gctx := errgroup.WithContext(ctx)
	g.SetLimit(ReadsAtOnce)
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
func (c *Catalog) read(ctx context.Context, name string, withSize bool) error {
	o, err := c.images.Overview(ctx, name)
	if errors.Is(err, images.ErrNameUnknown) || kv.IsDamage(err) {
		return nil
	}
	if err != nil {
		return err
	}
	now := &Line{Overview: o, Bytes: -1}
	if old, ok := c.Line(name); ok && old.Tags == o.Tags && old.Manifests == o.Manifests && old.Pushed.Equal(o.Pushed) {
		now.Bytes, now.Partial = old.Bytes, old.Partial
	}
	if withSize && now.Bytes < 0 {
		usage, err := c.images.Usage(ctx, name, maxSized)
		if err != nil {
			return err
		}
		now.Bytes, now.Partial = usage.Bytes, usage.Partial
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	if _, known := c.lines[name]; known || len(c.lines) < maxLines {
		c.lines[name] = now
	}
	return nil
}

// Line returns the cached row of a repository, and reports whether the row was in the cache.
func (c *Catalog) Line(name string) (Line, bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if l := c.lines[name]; l != nil {
		return *l, true
	}
	return Line{Bytes: -1}, false
}

// Update reads the outdated rows among the given repositories, so that they can be sorted. It
// leaves those beyond maxUpdated to the next call, or to the next refresh.
func (c *Catalog) Update(ctx context.Context, names []string) error {
	const maxUpdated = 200
	var outdated []string
	for _, name := range names {
		if l, _ := c.Line(name); l.changed && len(outdated) < maxUpdated {
			outdated = append(outdated, name)
		}
	}
	_, err := c.Current(ctx, outdated)
	return err
}

// Current returns the rows of the given repositories. It first reads the rows that are missing from
// the cache or outdated, so it is meant for only a few repositories at a time.
func (c *Catalog) Current(ctx context.Context, names []string) ([]Line, error) {
	lines := make([]Line, len(names))
	g, gctx := errgroup.WithContext(ctx)
	g.SetLimit(ReadsAtOnce)
	for i, name := range names {
		l, known := c.Line(name)
		lines[i] = l
		if known && !l.changed {
			continue
		}
		g.Go(func() error {
			if err := c.read(gctx, name, false); err != nil {
				return err
			}
			lines[i], _ = c.Line(name)
			return nil
		})
	}
	return lines, g.Wait()
}
