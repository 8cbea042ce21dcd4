package export

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"time"

	"github.com/opencontainers/go-digest"
	"golang.org/x/sync/errgroup"

	"github.com/elliptics-registry/elliptics-registry/internal/formats/ocilayout"
	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/images/statefile"
	"github.com/elliptics-registry/elliptics-registry/internal/replication/transfer"
	"github.com/elliptics-registry/elliptics-registry/internal/store"
	"github.com/elliptics-registry/elliptics-registry/internal/store/schema"
)

// capture holds the state of one export, which has two phases. The first phase writes all manifests
// and tags as they were at one point in time. The second phase copies the blobs, and may take
// hours.
//
// Concurrent deletions do not affect the first phase, because it takes only seconds or minutes, and
// the registry keeps deleted data for longer than that.
type capture struct {
	*Exporter
	moment  *images.Snapshot
	layouts *ocilayout.Writer
	state   *statefile.Writer

	mu       sync.Mutex
	names    []string                     // the names of the repositories that are not empty
	mirrored map[string]bool              // set of mirrored manifests, as REPOSITORY@DIGEST
	tagged   map[string][]ocilayout.Entry // the tags of each repository
	// omitted lists the blobs that were left out because an earlier export has them; see
	// ExportOptions.Since.
	omitted map[digest.Digest]bool
	// blockable holds the exported manifests. It is filled only in an export of named repositories.
	blockable []images.ImageRef
}

// manifestsAtOnce limits how many manifests of one repository are read concurrently.
// repositoriesAtOnce limits how many repositories are exported concurrently.
const (
	manifestsAtOnce    = 8
	repositoriesAtOnce = 4
)

// maxCaptures limits how many times an export tries to write the manifests and tags as they were at
// one point in time. An attempt fails if a tag changes so often that its history no longer reaches
// back to that time.
const maxCaptures = 20

func (ex *Exporter) capture(ctx context.Context, dir string, earlier []string) (c *capture, err error) {
	var busy []images.BusyTagError
	for range maxCaptures {
		err = ex.retry(ctx, func() error {
			if err := os.RemoveAll(dir); err != nil { // remove the output of the previous attempt
				return err
			}
			ex.mu.Lock()
			ex.report = ExportReport{DryRun: ex.opt.DryRun, Problems: []Problem{}}
			ex.mu.Unlock()
			c, err = ex.captureOnce(ctx, dir, earlier, busy)
			return err
		})
		tag, ok := errors.AsType[images.BusyTagError](err)
		if !ok {
			break
		}
		busy = append(busy, tag)
	}
	return c, err
}

// retry runs an operation, and repeats it for about a minute while the storage is unavailable.
func (ex *Exporter) retry(ctx context.Context, try func() error) error {
	return transfer.Retry(ctx, transfer.FirstPause, func(err error) bool { return !images.IsUnavailable(err) }, func() error {
		err := try()
		if images.IsUnavailable(err) && ctx.Err() == nil {
			ex.warned.Do(func() { ex.store.Logger().Warn("cannot read; retrying for about a minute", "error", err) })
		}
		return err
	})
}

func (ex *Exporter) captureOnce(ctx context.Context, dir string, earlier []string, busy []images.BusyTagError) (_ *capture, err error) {
	c := &capture{Exporter: ex, mirrored: make(map[string]bool), tagged: make(map[string][]ocilayout.Entry), omitted: make(map[digest.Digest]bool)}
	var gaps store.Gaps
	if c.moment, err = ex.store.Snapshot(gaps.Tolerate(ctx), busy...); err != nil {
		return nil, err
	}
	ex.afterMoment()
	id, err := ex.store.ID(ctx)
	if err != nil {
		return nil, err
	}
	// A dated export keeps this mode, so it is private even if the destination is not.
	if err := os.MkdirAll(dir, 0o700); err != nil {
		return nil, err
	}
	if c.layouts, err = ocilayout.NewWriter(dir, earlier...); err != nil {
		return nil, err
	}
	if c.state, err = statefile.Create(filepath.Join(dir, statefile.Name), c.moment.Time(), id); err != nil {
		return nil, err
	}
	defer func() {
		if err != nil {
			err = errors.Join(err, c.state.Close())
		}
	}()
	all, err := c.moment.Repositories(gaps.Tolerate(ctx))
	if err != nil {
		return nil, err
	}
	for _, list := range gaps.Lists() {
		if schema.Of(list).Scope != schema.Repository { // Each exported repository reports its own.
			ex.problem(images.DamagedList(list))
		}
	}
	g, gctx := errgroup.WithContext(ctx)
	g.SetLimit(repositoriesAtOnce)
	for _, name := range all {
		if transfer.Within(name, ex.opt.Repositories) {
			g.Go(func() error { return c.repository(gctx, name) })
		}
	}
	if err := g.Wait(); err != nil {
		return nil, err
	}
	if len(c.names) == 0 && len(ex.opt.Repositories) > 0 {
		return nil, fmt.Errorf("%w: %v", images.ErrNameUnknown, ex.opt.Repositories)
	}
	slices.Sort(c.names)
	ex.mu.Lock()
	ex.report.Moment, ex.report.Repositories = c.moment.Time().UTC().Truncate(time.Millisecond), len(c.names)
	ex.mu.Unlock()
	ex.progress.Repositories.Store(int64(len(c.names)))
	return c, nil
}

// repositoryCapture holds the state of the export of one repository's manifests and tags.
type repositoryCapture struct {
	*capture
	at   *images.RepositorySnapshot
	name string
	// listed is the set of manifests, tagged or not, that the repository contained at the time that
	// the export represents. It excludes manifests that are known only because an index refers to
	// them.
	listed map[digest.Digest]bool

	mu sync.Mutex
	// found maps the digest of each manifest to the entry that describes the manifest in the
	// layout's index.json. These entries do not carry tags. An entry is nil while its manifest is
	// being read, or if the manifest is missing.
	found map[digest.Digest]*ocilayout.Entry
}

func (c *capture) repository(ctx context.Context, name string) error {
	r := &repositoryCapture{capture: c, at: c.moment.Repository(name), name: name, found: make(map[digest.Digest]*ocilayout.Entry)}
	if damaged, err := r.at.Damaged(ctx); err != nil {
		return err
	} else if damaged {
		c.problem(Problem{Repository: name, Reason: "its lists are damaged, and tags or manifests may be missing; run repair"})
	}
	type tag struct {
		name string
		images.TagChange
		pushed time.Time // the time of the last push, even if that push did not change the tag
	}
	var tags []tag
	err := r.at.Tags(ctx, func(t images.TagSnapshot) error {
		if t.Lost {
			c.problem(Problem{Repository: name, Tag: t.Name, Reason: "the record of the tag or of its manifest is lost; push the image again, or delete the tag"})
			if t.Decided == "" {
				return nil
			}
		}
		if len(t.States) > 0 {
			tags = append(tags, tag{t.Name, t.States[0], t.Pushed})
			c.sawTag(t.States[0].Set)
		}
		line := &statefile.Tag{Repository: name, Name: t.Name, States: t.States, Immutable: t.Decided}
		line.Pushed = t.Pushed.UTC()
		return c.state.Write(statefile.Line{Tag: line})
	})
	if err != nil {
		return err
	}
	var untagged []digest.Digest
	if err := r.at.Manifests(ctx, func(d digest.Digest) error { untagged = append(untagged, d); return nil }); err != nil {
		return err
	}
	slices.Sort(untagged)
	slices.SortFunc(tags, func(a, b tag) int { return cmp.Or(a.pushed.Compare(b.pushed), cmp.Compare(a.name, b.name)) })
	tagged := make(map[digest.Digest]bool)
	for _, t := range tags {
		tagged[t.Digest] = true
	}
	r.listed = maps.Clone(tagged)
	for _, d := range untagged {
		r.listed[d] = true
	}
	g, gctx := errgroup.WithContext(ctx)
	g.SetLimit(manifestsAtOnce)
	for _, t := range tags {
		g.Go(func() error { return r.manifest(gctx, t.Digest) })
	}
	for _, d := range untagged {
		g.Go(func() error { return r.manifest(gctx, d) })
	}
	if err := g.Wait(); err != nil {
		return err
	}
	var entries []ocilayout.Entry
	manifests := 0
	// Add an index.json entry for each untagged manifest. That includes the children of indexes,
	// because the zot registry, which can serve these layouts, serves only the manifests that
	// index.json lists.
	for _, d := range slices.Sorted(maps.Keys(r.found)) {
		if e := r.found[d]; e != nil {
			manifests++
			if !tagged[d] {
				entries = append(entries, *e)
			}
		}
	}
	var tagEntries []ocilayout.Entry
	for _, t := range tags {
		// Add the tags from oldest to newest, because an import expects that order.
		if e := r.found[t.Digest]; e != nil {
			e := *e
			e.Tag = t.name
			tagEntries = append(tagEntries, e)
		}
	}
	kept, err := r.withoutUnpullable(ctx, tagEntries)
	if err != nil {
		return err
	}
	entries = append(entries, kept...)
	if len(entries) == 0 {
		return nil
	}
	c.mu.Lock()
	c.names = append(c.names, name)
	c.tagged[name] = kept
	c.mu.Unlock()
	c.count(func(n *ExportCounts) { n.Tags += len(tags) - len(tagEntries) + len(kept); n.Manifests += manifests })
	return c.layouts.Index(name, entries)
}

// manifest writes a manifest and, if it is an index, all its children.
func (r *repositoryCapture) manifest(ctx context.Context, d digest.Digest) error {
	ctx, release := store.AsWorker(ctx)
	defer release()
	r.mu.Lock()
	_, known := r.found[d]
	if !known {
		r.found[d] = nil
	}
	r.mu.Unlock()
	if known {
		return nil
	}
	m, err := r.at.Content(ctx, d)
	switch {
	case errors.Is(err, images.ErrManifestUnknown) && !r.listed[d]:
		// The missing manifest is known only because an index refers to it. That is not a problem,
		// because an index may list children that the registry does not have.
		return nil
	case errors.Is(err, images.ErrManifestUnknown), images.IsLost(err):
		r.problem(Problem{Repository: r.name, Digest: d, Reason: err.Error()})
		return nil
	case err != nil:
		return err
	}
	_, references, err := r.store.References(m.Content, m.MediaType)
	if err != nil {
		r.problem(Problem{Repository: r.name, Digest: d, Reason: err.Error()})
		return nil
	}
	if err := r.write(ctx, d, m.Content); err != nil {
		return err
	}
	r.progress.Manifests.Add(1)
	r.noteBlockable(r.name, m.Digest)
	if m.Origin != "" {
		if err := r.state.Write(statefile.Line{Mirrored: &statefile.Mirrored{Repository: r.name, Digest: d, Origin: m.Origin}}); err != nil {
			return err
		}
		r.capture.mu.Lock()
		r.mirrored[r.name+"@"+string(d)] = true
		r.capture.mu.Unlock()
	}
	r.mu.Lock()
	r.found[d] = &ocilayout.Entry{MediaType: m.MediaType, Digest: d, Size: int64(len(m.Content))}
	r.mu.Unlock()
	for _, ref := range references {
		if ref.Manifest {
			if err := r.manifest(ctx, ref.Digest); err != nil {
				return err
			}
		}
	}
	return nil
}

func (r *repositoryCapture) write(ctx context.Context, d digest.Digest, content []byte) error {
	free, err := r.transfers.Lock(ctx, d)
	if err != nil {
		return err
	}
	defer free()
	ok, err := r.layouts.Link(r.name, d, int64(len(content)))
	if err != nil {
		return err
	}
	if ok {
		return nil
	}
	return r.layouts.Add(r.name, d, func(w io.Writer) error {
		_, err := w.Write(content)
		return err
	})
}

// eachRepository calls f concurrently for each repository.
func (c *capture) eachRepository(ctx context.Context, f func(ctx context.Context, name string) error) error {
	g, gctx := errgroup.WithContext(ctx)
	g.SetLimit(repositoriesAtOnce)
	for _, name := range c.names {
		g.Go(func() error {
			defer c.progress.RepositoriesDone.Add(1)
			return f(gctx, name)
		})
	}
	return g.Wait()
}
