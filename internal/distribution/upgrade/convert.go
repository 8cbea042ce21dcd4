package upgrade

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"path"
	"slices"
	"sync"
	"sync/atomic"

	"github.com/opencontainers/go-digest"

	"github.com/elliptics-registry/elliptics-registry/internal/distribution/distpath"
	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/store"
	"github.com/elliptics-registry/elliptics-registry/internal/store/format"
	"github.com/elliptics-registry/elliptics-registry/internal/store/replica"
)

// ErrNeeded means that the storage has images in Distribution's layout.
var ErrNeeded = errors.New("the storage holds images as CNCF Distribution and the first versions of serve keep them; " +
	"convert them once with elliptics-registry import, with the same --config")

const (
	// top is the directory in which Distribution keeps everything.
	top = "docker"
	// mirrorState is the file that its pull-through cache has beside that.
	mirrorState = "scheduler-state.json"
)

// Check returns ErrNeeded for a storage with images that must be converted. It costs
// one read, and changes nothing.
func Check(ctx context.Context, s *store.Store) error {
	names, err := newTree(s).list(ctx, "/")
	if err == nil && slices.Contains(names, top) {
		err = ErrNeeded
	}
	return err
}

// Options configure a conversion.
type Options struct {
	// DryRun counts what there is, and changes nothing.
	DryRun bool
	// Origin is that of images.Options, for a pull-through cache.
	Origin string
	Logger *slog.Logger // nil: nothing is logged
}

// Counts says how much was converted.
type Counts struct {
	Repositories int64 `json:"repositories"`
	Manifests    int64 `json:"manifests"`
	Tags         int64 `json:"tags"`
	Blobs        int64 `json:"blobs"`   // in each repository
	Uploads      int64 `json:"uploads"` // in progress
}

// Report says what a conversion has done.
type Report struct {
	DryRun bool `json:"dry_run"`
	Counts
	// Problems is what could not be converted. No client could pull it before.
	Problems []images.Problem `json:"problems"`
}

// Converter converts the images in a store.
type Converter struct {
	tree   *tree
	target *images.Store
	opt    Options
	slots  chan struct{} // things that are converted at once

	repositories, done, things atomic.Int64 // for Progress
	removing                   atomic.Bool

	mu        sync.Mutex
	converted map[string]converted // by repository
	problems  []images.Problem
}

// converted is a repository as it was converted.
type converted struct {
	sum uint64
	Counts
}

// New returns a Converter; Run runs it.
func New(s *store.Store, opt Options) (*Converter, error) {
	if opt.Logger == nil {
		opt.Logger = slog.New(slog.DiscardHandler)
	}
	// Rules of the operator are for pushes: nothing that is there is refused.
	target, err := images.New(s, images.Options{Origin: opt.Origin, Logger: opt.Logger})
	return &Converter{
		tree: newTree(s), target: target, opt: opt, slots: make(chan struct{}, 64), converted: make(map[string]converted),
	}, err
}

// Progress is how far a conversion is.
type Progress struct {
	Repositories, Of int64 // that are converted, and that there are
	Things           int64 // that are converted: blobs, manifests, tags, and uploads
	Removing         bool  // everything is converted, and the old records go
}

// Progress returns how far the conversion is.
func (c *Converter) Progress() Progress {
	return Progress{c.done.Load(), c.repositories.Load(), c.things.Load(), c.removing.Load()}
}

// Run converts everything. After an error, or a kill, the next run goes on. Every
// group must answer. Other programs may use the store meanwhile.
func (c *Converter) Run(ctx context.Context) (*Report, error) {
	err := c.run(replica.UseReserve(ctx)) // a full disk gets no fuller: as many old records go
	r := &Report{DryRun: c.opt.DryRun, Problems: c.problems}
	for _, one := range c.converted {
		if one.Counts == (Counts{}) {
			continue
		}
		r.Repositories++
		r.Manifests += one.Manifests
		r.Tags += one.Tags
		r.Blobs += one.Blobs
		r.Uploads += one.Uploads
	}
	slices.SortFunc(r.Problems, images.Problem.Compare)
	return r, err
}

func (c *Converter) run(ctx context.Context) error {
	if err := c.checkOrigin(ctx); err != nil {
		return err
	}
	if !c.opt.DryRun {
		if err := c.everyGroup(ctx); err != nil {
			return err
		}
	}
	names, err := c.tree.repositories(ctx)
	if err != nil {
		return err
	}
	c.repositories.Store(int64(len(names)))
	err = each(ctx, names, func(ctx context.Context, name string) error {
		err := c.convert(ctx, name)
		c.done.Add(1)
		return err
	})
	if err != nil || c.opt.DryRun {
		return err
	}
	c.removing.Store(true)
	for more := true; more; { // an old registry may add something
		if more, err = c.removeRepositories(ctx); err != nil {
			return err
		}
	}
	if err := c.tree.remove(ctx, "/"+top, c.discard); err != nil {
		return err
	}
	if err := c.tree.removeFile(ctx, "/"+mirrorState, c.discard); err != nil {
		return err
	}
	return errors.Join(c.tree.unlink(ctx, top), c.tree.unlink(ctx, mirrorState))
}

// everyGroup fails unless every group answers, and has its records where its nodes
// look for them: one that is away would bring back what is removed.
func (c *Converter) everyGroup(ctx context.Context) error {
	for _, p := range c.tree.store.Probe(ctx) {
		if p.Err != nil {
			return fmt.Errorf("every group is needed: group %d: %w", p.Group, p.Err)
		}
	}
	return c.tree.store.Settle(ctx)
}

// checkOrigin makes sure that a pull-through cache gets the images of one: it will
// remove those that nobody pulls.
func (c *Converter) checkOrigin(ctx context.Context) error {
	if c.opt.Origin == "" {
		return nil
	}
	state, err := c.tree.file(ctx, "/"+mirrorState)
	if err == nil && state == nil {
		err = fmt.Errorf("the storage has images that were pushed: %w", images.ErrOrigin)
	}
	if err != nil || c.opt.DryRun {
		return err
	}
	return c.target.CheckOrigin(ctx)
}

// maxAttempts bounds how often a repository is converted because an old registry has
// changed it meanwhile.
const maxAttempts = 100

// convert converts a repository as it is now.
func (c *Converter) convert(ctx context.Context, name string) error {
	for range maxAttempts {
		r, err := c.tree.read(ctx, name)
		if err != nil {
			return err
		}
		err = c.adopt(ctx, r)
		if errors.Is(err, images.ErrChanged) {
			continue
		}
		c.mu.Lock()
		defer c.mu.Unlock()
		c.converted[name] = converted{r.sum, r.done}
		return err
	}
	return fmt.Errorf("%s: %w; stop the registries of the old version", name, images.ErrChanged)
}

func (c *Converter) adopt(ctx context.Context, r *repository) error {
	err := each(ctx, r.layers, func(ctx context.Context, l link) error {
		return c.thing(ctx, r, images.Problem{Digest: l.digest}, &r.done.Blobs, func() error {
			blob, err := c.tree.blob(ctx, l.target)
			if err == nil && blob == nil {
				return errGone // as garbage collection leaves it
			}
			if err != nil || c.opt.DryRun {
				return err
			}
			return c.target.AdoptBlob(ctx, r.name, l.digest, blob)
		})
	})
	if err != nil {
		return err
	}
	err = each(ctx, r.manifests, func(ctx context.Context, l link) error {
		return c.thing(ctx, r, images.Problem{Digest: l.digest}, &r.done.Manifests, func() error {
			blob, err := c.tree.blob(ctx, l.target)
			if err == nil && blob == nil {
				if _, err = c.target.Manifest(ctx, r.name, l.digest); errors.Is(err, images.ErrManifestUnknown) {
					err = errLost
				}
				return err
			}
			if err != nil || c.opt.DryRun {
				return err
			}
			err = c.target.AdoptManifest(ctx, r.name, l.digest, blob, l.set)
			if errors.Is(err, images.ErrManifestInvalid) { // its bytes can be pulled as a blob for some days
				if err := c.target.AdoptBlob(ctx, r.name, l.digest, blob); err != nil {
					return err
				}
			}
			return err
		})
	})
	if err != nil {
		return err
	}
	if err := c.tags(ctx, r); err != nil {
		return err
	}
	return each(ctx, r.uploads, func(ctx context.Context, upload *format.Record) error {
		return c.thing(ctx, r, images.Problem{}, &r.done.Uploads, func() error {
			if upload.Size() == 0 {
				return errGone // its client begins again
			}
			if c.opt.DryRun {
				return nil
			}
			return c.target.AdoptUpload(ctx, r.name, path.Base(upload.Name), upload, startOf(upload))
		})
	})
}

// tags sets the tags of a repository, which count as pulled today for rules of
// retention.
func (c *Converter) tags(ctx context.Context, r *repository) error {
	tagged := make([]digest.Digest, 0, len(r.tags))
	for _, t := range r.tags {
		if d := t.states[0].Digest; d.Validate() == nil { // a damaged one is reported below
			tagged = append(tagged, d)
		}
	}
	err := each(ctx, r.tags, func(ctx context.Context, t tag) error {
		return c.thing(ctx, r, images.Problem{Tag: t.name, Digest: t.states[0].Digest}, &r.done.Tags, func() error {
			if c.opt.DryRun {
				return nil
			}
			return c.target.AdoptTag(ctx, r.name, t.name, t.states)
		})
	})
	if err != nil || len(tagged) == 0 || c.opt.DryRun {
		return err
	}
	return c.target.MarkPulled(ctx, r.name, tagged...)
}

var (
	errGone = errors.New("nothing is there")         // and nothing should be
	errLost = errors.New("its content is not there") // but it should be
)

// refusals are errors about what is converted, and not about the storage.
var refusals = []error{
	errLost, io.ErrUnexpectedEOF, images.ErrManifestInvalid, images.ErrManifestUnknown, images.ErrDigestMismatch, images.ErrDigestInvalid,
	images.ErrNameInvalid, images.ErrTagInvalid,
}

// thing converts one thing of a repository, and counts it or reports why it cannot be
// converted.
func (c *Converter) thing(ctx context.Context, r *repository, p images.Problem, count *int64, convert func() error) error {
	select {
	case c.slots <- struct{}{}:
		defer func() { <-c.slots }()
	case <-ctx.Done():
		return context.Cause(ctx)
	}
	err := convert()
	switch {
	case errors.Is(err, errGone):
		return nil
	case err == nil:
		c.things.Add(1)
		r.mu.Lock()
		defer r.mu.Unlock()
		*count++
		return nil
	case ctx.Err() == nil && (replica.LostEverywhere(err) || slices.ContainsFunc(refusals, func(r error) bool { return errors.Is(err, r) })):
		p.Repository, p.Reason = r.name, err.Error()
		c.mu.Lock()
		defer c.mu.Unlock()
		if !slices.Contains(c.problems, p) { // from an earlier attempt
			c.problems = append(c.problems, p)
			c.opt.Logger.Warn("something cannot be converted", "problem", p.String())
		}
		return nil
	}
	return err
}

// removeRepositories removes the old records of all repositories. more reports
// whether there were any.
func (c *Converter) removeRepositories(ctx context.Context) (more bool, err error) {
	names, err := c.tree.repositories(ctx)
	if err != nil {
		return false, err
	}
	var some atomic.Bool
	err = each(ctx, names, func(ctx context.Context, name string) error {
		any, err := c.removeRepository(ctx, name)
		if any {
			some.Store(true)
		}
		return err
	})
	return some.Load(), err
}

// removeRepository removes the old records of a repository once it is still what was
// converted. Each thing goes before what it needs, so that what a kill leaves is
// whole.
func (c *Converter) removeRepository(ctx context.Context, name string) (some bool, err error) {
	for {
		r, err := c.tree.read(ctx, name)
		if err != nil || r.sum == 0 {
			return false, err
		}
		c.mu.Lock()
		as, known := c.converted[name]
		c.mu.Unlock()
		if known && as.sum == r.sum {
			break
		}
		if err := c.convert(ctx, name); err != nil {
			return false, err
		}
	}
	dir := path.Join(distpath.Repositories, name)
	for _, part := range []string{distpath.Tags(name), path.Join(dir, distpath.Manifests), path.Join(dir, distpath.Layers), path.Join(dir, distpath.Uploads)} {
		if err := c.tree.remove(ctx, part, c.discard); err != nil {
			return true, err
		}
	}
	return true, nil
}

// discard gives the content of an old record to the trash, unless a blob or an upload
// has it now. The trash finds out what else may have it.
func (c *Converter) discard(ctx context.Context, old *format.Record) error {
	var d digest.Digest
	if p := distpath.Parse(old.Name); p.Kind == distpath.Blob {
		d = digest.Digest(p.Digest.String())
	}
	adopted, err := c.target.HasContent(ctx, d, path.Base(old.Name), old.Content)
	if err != nil || adopted {
		return err
	}
	return c.tree.store.Discard(ctx, old.Content, old.Name)
}
