package compat

import (
	"context"
	"errors"
	"maps"
	"slices"
	"sync"

	"github.com/opencontainers/go-digest"
	"golang.org/x/sync/errgroup"

	"github.com/elliptics-registry/elliptics-registry/internal/distribution/distfs"
	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/images/db"
	"github.com/elliptics-registry/elliptics-registry/internal/images/permit"
	"github.com/elliptics-registry/elliptics-registry/internal/replication/importer"
	"github.com/elliptics-registry/elliptics-registry/internal/replication/transfer"
	"github.com/elliptics-registry/elliptics-registry/internal/store/format"
)

// atOnce is the number of repositories, and of links in each, that are imported concurrently.
// Concurrent writes share an fsync.
const atOnce = 6

// blobsAtOnce limits the memory of an import, because each blob can buffer 20 MiB.
const blobsAtOnce = 2

// pass copies pending links once or, in a dry run, measures them.
type pass struct {
	target *images.Store
	audit  func(repository, tag string, d digest.Digest)
	copier *transfer.Copier
	dryRun bool

	mu           sync.Mutex
	refused      map[images.ImageRef]error
	links, bytes int64 // the amounts copied
}

func newPass(source transfer.Source, t Target, opt transfer.Options) *pass {
	opt.Jobs = blobsAtOnce
	opt.Actor = permit.Actor{Way: permit.Volume, Name: images.ByDistribution}
	return &pass{
		target: t.Images, audit: t.Audit, copier: transfer.NewCopier(source, t.Images, opt), dryRun: opt.DryRun,
		refused: make(map[images.ImageRef]error),
	}
}

// run copies the changes, and calls done with the new receipt of each repository.
func (p *pass) run(ctx context.Context, changes []*change, done func(*receipt) error) error {
	return forEach(ctx, changes, func(ctx context.Context, c *change) error {
		r, err := p.copyRepository(ctx, c)
		if err != nil {
			return err
		}
		return done(r)
	})
}

func (p *pass) copyRepository(ctx context.Context, c *change) (*receipt, error) {
	r := c.receipt
	r.Links = maps.Clone(r.Links)
	repository := p.copier.Repository(c.Repository, c.Repository)
	// An index keeps its intact images. A damaged one is reported through its own link.
	repository.Salvage = func(digest.Digest, error) {}
	var tagged []digest.Digest
	err := forEach(ctx, c.pending, func(ctx context.Context, l distfs.Link) error {
		err := p.copyLink(ctx, repository, c.Repository, l)
		p.mu.Lock()
		defer p.mu.Unlock()
		if importer.IsProblem(ctx, err) {
			p.refused[imageOf(c.Repository, l)] = err
			return nil
		}
		if err != nil {
			return err
		}
		p.links++
		r.add(l)
		if l.Tag != "" && !p.dryRun {
			tagged = append(tagged, l.Digest)
		}
		return nil
	})
	if err == nil && len(tagged) > 0 {
		// Distribution records no pulls, and retention must not take its images for unused.
		err = p.target.MarkPulled(ctx, c.Repository, tagged...)
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	for _, l := range c.pending {
		image := imageOf(c.Repository, l)
		if wasReplaced := l.Tag == "" && p.refused[image] != nil && slices.Contains(tagged, l.Digest); wasReplaced {
			delete(p.refused, image)
			r.add(l)
		}
	}
	p.bytes += repository.Counts().Bytes
	return &r, err
}

func (p *pass) copyLink(ctx context.Context, to *transfer.Repository, repository string, l distfs.Link) error {
	if err := images.CheckRepository(repository); err != nil {
		return err
	}
	deleted, err := p.wasDeletedLater(ctx, repository, l)
	if err != nil {
		return err
	}
	if deleted {
		return nil
	}
	copyErr := to.Copy(ctx, l.Digest, "")
	if l.Tag == "" || p.dryRun {
		return copyErr
	}
	current, isLater, err := p.ownTag(ctx, repository, l)
	if err != nil {
		return err
	}
	if isLater {
		return nil
	}
	if copyErr != nil { // A damaged image matters only if no later push has replaced it.
		return copyErr
	}
	err = to.SetTag(ctx, l.Tag, l.Digest, current, transfer.TagTimes{Pushed: l.Pushed})
	if errors.Is(err, images.ErrPrecondition) { // A client has just changed the tag.
		return nil
	}
	if err == nil && current != l.Digest {
		p.audit(repository, l.Tag, l.Digest)
	}
	return err
}

// wasDeletedLater reports whether a link's image was deleted here after the link was written. A tag
// that this registry has not seen yet still restores the image, because its push would be lost.
func (p *pass) wasDeletedLater(ctx context.Context, repository string, l distfs.Link) (bool, error) {
	if err := images.CheckDigest(l.Digest); err != nil {
		return false, err
	}
	rec, err := p.target.Records().Read(ctx, db.ManifestKey(repository, l.Digest))
	if err != nil {
		return false, err
	}
	if rec == nil || db.Visible(rec) || !rec.Mtime.Time().After(l.Pushed) {
		return false, nil
	}
	if l.Tag == "" {
		return true, nil
	}
	_, isLater, err := p.ownTag(ctx, repository, l)
	return isLater, err
}

// ownTag returns the digest that a link's tag has in this registry, or "". isLater is true if a
// client has set the tag after the link was written, or has since deleted the same image's tag.
func (p *pass) ownTag(ctx context.Context, repository string, l distfs.Link) (current digest.Digest, isLater bool, err error) {
	tag, err := p.target.Tag(ctx, repository, l.Tag)
	if errors.Is(err, images.ErrTagUnknown) {
		history, err := historyOf(ctx, p.target, repository, l)
		return "", hasPointedTo(history, l.Digest) && history[0].Set.After(l.Pushed), err
	}
	if err != nil {
		return "", false, err
	}
	// Pushing the same image again leaves the tag unchanged, and advances only times.Pushed.
	times, err := p.target.TagTimes(ctx, repository, &tag, format.ListEntry{})
	isLater = times.Pushed.After(l.Pushed) || tag.By != images.ByDistribution && tag.Set.After(l.Pushed)
	return tag.Digest, isLater, err
}

// historyOf returns the history of a link's tag, which is empty if the tag has never existed.
func historyOf(ctx context.Context, store *images.Store, repository string, l distfs.Link) ([]images.TagVersion, error) {
	history, err := store.History(ctx, repository, l.Tag)
	if errors.Is(err, images.ErrTagUnknown) {
		return nil, nil
	}
	return history, err
}

func hasPointedTo(history []images.TagVersion, d digest.Digest) bool {
	return slices.ContainsFunc(history, func(v images.TagVersion) bool { return v.Digest == d })
}

func imageOf(repository string, l distfs.Link) images.ImageRef {
	if l.Tag != "" {
		return images.ImageRef{Repository: repository, Tag: l.Tag}
	}
	return images.ImageRef{Repository: repository, Digest: l.Digest}
}

func forEach[T any](ctx context.Context, items []T, f func(context.Context, T) error) error {
	g, ctx := errgroup.WithContext(ctx)
	g.SetLimit(atOnce)
	for _, item := range items {
		g.Go(func() error {
			if err := ctx.Err(); err != nil {
				return err
			}
			return f(ctx, item)
		})
	}
	return g.Wait()
}
