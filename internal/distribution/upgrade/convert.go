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
	"github.com/elliptics-registry/elliptics-registry/internal/distribution/driverfs"
	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/images/gc"
	"github.com/elliptics-registry/elliptics-registry/internal/store"
	"github.com/elliptics-registry/elliptics-registry/internal/store/format"
	"github.com/elliptics-registry/elliptics-registry/internal/store/kv"
	"github.com/elliptics-registry/elliptics-registry/internal/store/quorum"
)

// ErrNeeded means that the storage has images in Distribution's layout.
var ErrNeeded = errors.New("the storage holds images in the layout of CNCF Distribution and of early versions of serve; " +
	"elliptics-registry import, with the same --config, converts them for serve and its commands, " +
	"but that cannot be undone, and Distribution then sees an empty registry")

// top is the root directory of Distribution's data.
const top = "docker"

// Check returns ErrNeeded if the storage contains images that must be converted. It usually costs
// one read, and changes nothing.
func Check(ctx context.Context, s *store.Records) error {
	t := newTree(s)
	names, err := t.list(ctx, "/")
	found := slices.Contains(names, top)
	if errors.Is(err, driverfs.ErrIncomplete) { // The damage may hide that name.
		names, err = t.list(ctx, "/"+top)
		found = len(names) > 0
	}
	if found {
		return ErrNeeded
	}
	return err
}

// Options configure a conversion.
type Options struct {
	// DryRun only counts what would be converted.
	DryRun bool
	// Origin is the upstream registry if the store is a pull-through cache; see images.Options.
	Origin string
	Logger *slog.Logger // if nil, nothing is logged
}

// Counts contains the numbers of converted repositories, manifests, tags, blobs, and uploads.
type Counts struct {
	Repositories int64 `json:"repositories"`
	Manifests    int64 `json:"manifests"`
	Tags         int64 `json:"tags"`
	Blobs        int64 `json:"blobs"`   // a blob counts once for each repository that has it
	Uploads      int64 `json:"uploads"` // uploads in progress
}

// Report says what a conversion has done.
type Report struct {
	DryRun bool `json:"dry_run"`
	Counts
	// Problems lists the blobs, manifests, tags, and uploads that could not be converted. Clients
	// could not pull them before the conversion either.
	Problems []images.Problem `json:"problems"`
}

// Converter converts the images in a store.
type Converter struct {
	tree   *tree
	target *images.Store
	opt    Options
	slots  chan struct{} // semaphore that limits the concurrent calls of convertItem

	repositories, done, items atomic.Int64 // counters that Progress reports
	removing                  atomic.Bool

	mu        sync.Mutex
	converted map[string]converted // the completed conversions, by repository name
	problems  []images.Problem
}

// converted describes a repository at the time of its conversion. sum is the hash of its old
// records (repository.sum), which shows whether the repository has changed since.
type converted struct {
	sum uint64
	Counts
}

// New returns a Converter. Call Run to start the conversion.
func New(s *store.Records, opt Options) (*Converter, error) {
	if opt.Logger == nil {
		opt.Logger = slog.New(slog.DiscardHandler)
	}
	// Open the target store without policies, such as quotas and immutable tags. Policies are meant
	// for pushes, and must not reject existing images.
	target, err := images.New(s, images.Options{Origin: opt.Origin, Logger: opt.Logger})
	return &Converter{
		tree: newTree(s), target: target, opt: opt, slots: make(chan struct{}, 64), converted: make(map[string]converted),
	}, err
}

// Progress is the progress of a conversion.
type Progress struct {
	Repositories, Of int64 // number of converted repositories, and the total
	Items            int64 // number of converted blobs, manifests, tags, and uploads
	Removing         bool  // the conversion is complete, and the old records are being removed
}

// Progress returns the progress of the conversion. It is safe to call during Run.
func (c *Converter) Progress() Progress {
	return Progress{c.done.Load(), c.repositories.Load(), c.items.Load(), c.removing.Load()}
}

// Run converts all images. After an error or a crash, the next run resumes. Every group must be
// reachable. Other programs may use the store meanwhile.
func (c *Converter) Run(ctx context.Context) (*Report, error) {
	// Let the conversion use the reserved space of a full disk. That is safe, because it removes as
	// many old records as it writes new ones.
	err := c.run(kv.UseReserve(ctx))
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
		if err := c.requireAllGroups(ctx); err != nil {
			return err
		}
	}
	if err := c.tree.checkListings(ctx, "/"); err != nil {
		return err
	}
	names, err := c.tree.repositories(ctx)
	if err != nil {
		return err
	}
	if !c.opt.DryRun {
		gc.New(c.target, gc.Options{}).InitReviews(ctx)
	}
	c.repositories.Store(int64(len(names)))
	err = each(ctx, names, func(ctx context.Context, name string) error {
		err := c.convert(ctx, name)
		c.done.Add(1)
		return err
	})
	if err != nil {
		return err
	}
	if c.opt.DryRun {
		return nil
	}
	c.removing.Store(true)
	for more := true; more; { // repeat, because an old registry may still be adding images
		if more, err = c.removeRepositories(ctx); err != nil {
			return err
		}
	}
	if err := c.tree.remove(ctx, "/"+top, c.discard); err != nil {
		return err
	}
	outside := slices.DeleteFunc(slices.Clone(distpath.CacheStates), func(p string) bool { return path.Dir(p) != "/" })
	for _, p := range outside {
		if err := c.tree.removeFile(ctx, p, c.discard); err != nil {
			return err
		}
	}
	return each(ctx, append(outside, "/"+top), c.tree.files.Unlist)
}

// requireAllGroups fails unless every group is reachable and balanced. In a balanced group, each
// record is on the node that owns its key. Without this check, the removal of an old record could
// miss a copy, which would bring the record back later.
func (c *Converter) requireAllGroups(ctx context.Context) error {
	for _, p := range c.tree.store.Probe(ctx) {
		if p.Err != nil {
			return fmt.Errorf("the conversion needs every group: group %d: %w", p.Group, p.Err)
		}
	}
	return c.tree.store.VerifyBalanced(ctx)
}

// checkOrigin refuses to convert a store into a pull-through cache unless the store already was a
// cache. A cache evicts unused images, which would destroy pushed images.
func (c *Converter) checkOrigin(ctx context.Context) error {
	if c.opt.Origin == "" {
		return nil
	}
	states, err := c.tree.store.ReadAll(ctx, distpath.CacheStates...)
	if err != nil {
		return err
	}
	if !slices.ContainsFunc(states, (*format.Record).Exists) {
		// An interrupted conversion may have removed the state, but only after the repositories.
		names, err := c.tree.repositories(ctx)
		if err != nil {
			return err
		}
		if len(names) > 0 {
			return fmt.Errorf("the storage has images that were pushed: %w", images.ErrOrigin)
		}
	}
	if c.opt.DryRun {
		return nil
	}
	return c.target.CheckOrigin(ctx)
}

// maxAttempts limits how often the conversion of a repository restarts because an old registry has
// changed the repository.
const maxAttempts = 100

// convert converts one repository, as it is at the time of the call.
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
		return c.convertItem(ctx, r, images.Problem{Digest: l.digest}, &r.done.Blobs, func() error {
			blob, err := c.tree.blob(ctx, l.target)
			if err == nil && blob == nil {
				return errSkipped // Distribution's garbage collection leaves link files whose blob is gone
			}
			if err != nil {
				return err
			}
			if c.opt.DryRun {
				return nil
			}
			return c.target.AdoptBlob(ctx, r.name, l.digest, blob)
		})
	})
	if err != nil {
		return err
	}
	err = each(ctx, r.manifests, func(ctx context.Context, l link) error {
		return c.convertItem(ctx, r, images.Problem{Digest: l.digest}, &r.done.Manifests, func() error {
			blob, err := c.tree.blob(ctx, l.target)
			if err == nil && blob == nil {
				if _, err = c.target.Manifest(ctx, r.name, l.digest); errors.Is(err, images.ErrManifestUnknown) {
					err = errLost
				}
				return err
			}
			if err != nil {
				return err
			}
			if c.opt.DryRun {
				return nil
			}
			err = c.target.AdoptManifest(ctx, r.name, l.digest, blob, l.set)
			// Keep the content of an invalid manifest as a blob, so that it can still be downloaded
			// until garbage collection removes it after a few days.
			if errors.Is(err, images.ErrManifestInvalid) {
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
		return c.convertItem(ctx, r, images.Problem{}, &r.done.Uploads, func() error {
			if upload.Size() == 0 {
				return errSkipped // an empty upload is dropped, because its client can start again
			}
			if c.opt.DryRun {
				return nil
			}
			return c.target.AdoptUpload(ctx, r.name, path.Base(upload.Name), upload, startOf(upload))
		})
	})
}

// tags sets the tags of a converted repository. Retention rules treat these tags as if they had
// been pulled today.
func (c *Converter) tags(ctx context.Context, r *repository) error {
	tagged := make([]digest.Digest, 0, len(r.tags))
	for _, t := range r.tags {
		if d := t.states[0].Digest; d.Validate() == nil { // the loop below reports a tag whose digest is invalid
			tagged = append(tagged, d)
		}
	}
	err := each(ctx, r.tags, func(ctx context.Context, t tag) error {
		return c.convertItem(ctx, r, images.Problem{Tag: t.name, Digest: t.states[0].Digest}, &r.done.Tags, func() error {
			if c.opt.DryRun {
				return nil
			}
			return c.target.AdoptTag(ctx, r.name, t.name, t.states)
		})
	})
	if err != nil {
		return err
	}
	if len(tagged) == 0 || c.opt.DryRun {
		return nil
	}
	return c.target.MarkPulled(ctx, r.name, tagged...)
}

var (
	errSkipped = errors.New("nothing to convert")     // the item is skipped silently
	errLost    = errors.New("its content is missing") // the item goes into Report.Problems
)

// refusals are the errors that mean that an item itself is invalid or lost, rather than that the
// storage has failed. Such an error goes into Report.Problems, and the conversion continues.
var refusals = []error{
	errLost, io.ErrUnexpectedEOF, images.ErrManifestInvalid, images.ErrManifestUnknown, images.ErrDigestMismatch, images.ErrDigestInvalid,
	images.ErrNameInvalid, images.ErrTagInvalid,
}

// convertItem converts one blob, manifest, tag, or upload. It adds the item to the counts, or
// reports why the item cannot be converted.
func (c *Converter) convertItem(ctx context.Context, r *repository, p images.Problem, count *int64, convert func() error) error {
	select {
	case c.slots <- struct{}{}:
		defer func() { <-c.slots }()
	case <-ctx.Done():
		return context.Cause(ctx)
	}
	err := convert()
	switch {
	case errors.Is(err, errSkipped):
		return nil
	case err == nil:
		c.items.Add(1)
		r.mu.Lock()
		defer r.mu.Unlock()
		*count++
		return nil
	case ctx.Err() == nil && (quorum.LostEverywhere(err) || slices.ContainsFunc(refusals, func(r error) bool { return errors.Is(err, r) })):
		p.Repository, p.Reason = r.name, err.Error()
		c.mu.Lock()
		defer c.mu.Unlock()
		if !slices.Contains(c.problems, p) { // an earlier attempt may have reported the same problem
			c.problems = append(c.problems, p)
			c.opt.Logger.Warn("cannot convert an item", "problem", p.String())
		}
		return nil
	}
	return err
}

// removeRepositories removes the old records of all repositories. It returns true if it found any.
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

// removeRepository removes the old records of a repository, and returns true if it found any. If
// the repository has changed since its conversion, it is first converted again.
//
// Tags are removed before manifests, and manifests before layers, so a crash leaves no dangling
// references.
func (c *Converter) removeRepository(ctx context.Context, name string) (some bool, err error) {
	for {
		r, err := c.tree.read(ctx, name)
		if err != nil {
			return false, err
		}
		if r.sum == 0 {
			return false, nil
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

// discard moves the content of an old record to the trash, unless a converted blob or upload has
// taken that content over. Other records may still use the content too. That is safe, because
// emptying the trash checks for such records.
func (c *Converter) discard(ctx context.Context, old *format.Record) error {
	var d digest.Digest
	if p := distpath.Parse(old.Name); p.Kind == distpath.Blob {
		d = digest.Digest(p.Digest.String())
	}
	adopted, err := c.target.HasContent(ctx, d, path.Base(old.Name), old.Content)
	if err != nil {
		return err
	}
	if adopted {
		return nil
	}
	return c.tree.store.Discard(ctx, old.Content, old.Name)
}
