package importer

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"golang.org/x/sync/errgroup"

	"github.com/elliptics-registry/elliptics-registry/internal/config/policy"
	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/images/permit"
	"github.com/elliptics-registry/elliptics-registry/internal/replication/remote"
	"github.com/elliptics-registry/elliptics-registry/internal/replication/transfer"
)

// Filter narrows an import from a running registry. The zero value selects everything.
type Filter struct {
	// Tags, if not empty, selects the tags to import. Attached tags are always imported with their
	// images.
	Tags policy.Patterns
	// Exclude names repositories to skip.
	Exclude policy.Patterns
}

// NewForRegistry returns an Importer that reads from a running registry. Call its Run method
// to perform the import. Run fails with remote.ErrNoCatalog if opt.Repositories is empty and the
// registry lists no repositories.
func NewForRegistry(client *remote.Client, filter Filter, target *images.Store, opt Options) *Importer {
	source := &registryCatalog{client: client}
	source.importer = newImporter(permit.Import, source, client, target, opt)
	source.importer.list = source.entries
	source.importer.client = client
	source.importer.selection.Tags, source.importer.selection.Exclude = filter.Tags, filter.Exclude
	source.importer.coverage = source.importer.selection.Coverage()
	return source.importer
}

// registryCatalog lists the tagged images of a running registry.
type registryCatalog struct {
	client   *remote.Client
	importer *Importer
	listed   []string // the repositories that the registry lists, sorted
}

// Repositories returns the names in the registry's catalog. It adds each name in
// Options.Repositories that matches nothing in the catalog, because a catalog may omit repositories
// that can still be pulled.
func (c *registryCatalog) Repositories(ctx context.Context) (names []string, err error) {
	requested := c.importer.opt.Repositories
	if c.listed, err = c.client.Repositories(ctx, requested...); err == nil && len(c.listed) == 0 {
		err = fmt.Errorf("%w: its catalog is empty", remote.ErrNoCatalog)
	}
	switch {
	case errors.Is(err, remote.ErrPartialCatalog):
		c.importer.problem(Problem{Reason: err.Error()})
	case errors.Is(err, remote.ErrNoCatalog) && len(requested) > 0:
		c.importer.note(fmt.Sprintf("repositories below the given names may be left out: %v", err))
	case err != nil:
		return nil, err
	}
	names = slices.Clone(c.listed)
	for _, name := range requested {
		if !slices.ContainsFunc(names, func(listed string) bool { return transfer.Within(listed, []string{name}) }) {
			names = append(names, name)
		}
	}
	slices.Sort(names)
	return slices.DeleteFunc(slices.Compact(names), c.importer.selection.Exclude.Match), nil
}

// errNoTagList is not a problem, because a Distribution registry keeps a repository in its catalog
// after all of its images were deleted.
var errNoTagList = errors.New("the repository has no list of tags")

// entries returns the selected tags of a repository, from oldest to newest.
func (c *registryCatalog) entries(ctx context.Context, repository string) (entries []tag, _ error) {
	names, err := c.client.Tags(ctx, repository)
	if _, listed := slices.BinarySearch(c.listed, repository); listed && errors.Is(err, images.ErrNameUnknown) {
		c.importer.note(repository + " is in the catalog of the source, but has no list of tags")
		return nil, errNoTagList
	}
	if err != nil {
		return nil, err
	}
	names = slices.DeleteFunc(names, func(name string) bool { return !c.importer.selection.MayNeed(name) })
	c.importer.cover(repository, names)
	tags, err := c.resolve(ctx, repository, names)
	if err != nil {
		return nil, err
	}
	c.sort(ctx, repository, tags)
	for _, t := range tags {
		entries = append(entries, tag{name: t.Name, digest: t.Digest, rank: t.Pushed})
	}
	return entries, nil
}

// resolve looks up the digests of tags. A tag whose lookup fails is reported as a problem.
func (c *registryCatalog) resolve(ctx context.Context, repository string, names []string) ([]remote.Tag, error) {
	tags := make([]remote.Tag, len(names))
	g, ctx := errgroup.WithContext(ctx)
	g.SetLimit(manifestsAtOnce)
	for i, name := range names {
		g.Go(func() (err error) {
			if tags[i], err = c.client.Resolve(ctx, repository, name); err == nil || isFatal(ctx, err) {
				return err
			}
			c.importer.problem(Problem{Repository: repository, Tag: name, Reason: err.Error()})
			return nil
		})
	}
	err := g.Wait()
	return slices.DeleteFunc(tags, func(t remote.Tag) bool { return t.Digest == "" }), err
}

// sort orders tags by the time of their push, as far as the registry reveals that time.
func (c *registryCatalog) sort(ctx context.Context, repository string, tags []remote.Tag) {
	if len(tags) == 0 {
		return
	}
	times, err := c.client.PushTimes(ctx, repository)
	if err != nil && ctx.Err() == nil {
		c.importer.note(fmt.Sprintf("cannot read when the tags of %s were pushed: %v", repository, err))
	}
	for i := range tags {
		if pushed, ok := times[tags[i].Name]; ok {
			tags[i].Pushed = pushed
		}
	}
	// Retention does not rank attached tags, and Harbor reveals no time for those of signatures.
	if len(tags) > 1 && slices.ContainsFunc(tags, func(t remote.Tag) bool { return t.Pushed.IsZero() && images.AttachedTo(t.Name) == "" }) {
		c.importer.note("the source does not reveal when some tags were pushed, so the retention rule newest sees them in the order of their version numbers")
	}
	remote.SortByPush(tags)
}

// cover records in im.coverage which of a repository's tags the import selects. If there are any,
// it records the repository too. reportUnmatched later uses im.coverage to find the requested names
// and patterns that have matched nothing.
func (im *Importer) cover(repository string, tags []string) {
	im.mu.Lock()
	defer im.mu.Unlock()
	for _, tag := range tags {
		if im.selection.HasTag(tag) {
			im.coverage.AddRepository(repository)
			im.coverage.AddTag(tag)
		}
	}
}

// missingAttachment checks the attached tags of the image that t points to. It returns the name of
// one that could not be imported, or "" if none has failed. The caller uses the result to avoid
// tagging an image without its signature.
func (r *repositoryImport) missingAttachment(t tag) string {
	if r.fromFiles || images.AttachedTo(t.name) != "" {
		// An image from files is tagged even if an attachment is missing, because the files may be
		// the last copy of the image.
		return ""
	}
	for _, name := range images.AttachedTags(t.digest) {
		r.mu.Lock()
		_, refused := r.refused[r.tagged[name]]
		r.mu.Unlock()
		if refused || r.hasFailed(r.name, name) {
			return name
		}
	}
	return ""
}
