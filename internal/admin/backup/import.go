package backup

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"path"
	"slices"
	"strings"
	"sync"

	"github.com/opencontainers/go-digest"
	"golang.org/x/sync/errgroup"

	"github.com/elliptics-registry/elliptics-registry/internal/base/throttle"
	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/images/transfer"
)

// ImportOptions configure an import.
type ImportOptions struct {
	// Repositories selects the repositories to import, including those nested below them.
	// If it is empty, all are imported.
	Repositories []string
	// As is the target repository for a source that does not name its own. It replaces
	// Unnamed, also as a prefix.
	As string
	// Overwrite also replaces tags that were not set by an import.
	Overwrite bool
	// DryRun reads manifests, and changes nothing.
	DryRun bool
	// Verify checks the digest of every blob in the source, even if the target already
	// has the blob.
	Verify bool
	// Jobs is how many blobs are transferred at once; default 4.
	Jobs int
	// Rate limits reads from the source, in bytes per second; 0 means no limit.
	Rate int64
	// Tokens restores one token from a backup, and reports whether it was new. If it is
	// nil, tokens are skipped.
	Tokens func(ctx context.Context, stored []byte) (restored bool, err error)
}

// by is the user that the history of an imported tag shows.
const by = "(import)"

// manifestsAtOnce is how many manifests of a repository are imported at once, and
// repositoriesAtOnce how many repositories.
const (
	manifestsAtOnce    = 8
	repositoriesAtOnce = 4
)

// Importer copies the images of a source into a registry's storage. It skips content that
// the target already has, so running it again resumes an interrupted import.
type Importer struct {
	source Source
	target *images.Store
	opt    ImportOptions
	slots  chan struct{} // semaphore for blob transfers
	limit  *throttle.Limiter
	// origins maps the mirrored manifests of a backup, as REPOSITORY@DIGEST, to their
	// upstream registries.
	origins  map[string]string
	badState bool // corruption of the state file was already reported

	progress progress

	mu        sync.Mutex
	report    ImportReport
	transfers transfer.Locks
	seen      map[digest.Digest]bool // blobs that a dry run has counted
}

// NewImporter returns an importer; Run runs it.
func NewImporter(source Source, target *images.Store, opt ImportOptions) *Importer {
	opt.Jobs = cmp.Or(opt.Jobs, 4)
	im := &Importer{
		source: source, target: target, opt: opt, slots: make(chan struct{}, opt.Jobs),
		seen:   make(map[digest.Digest]bool),
		report: ImportReport{DryRun: opt.DryRun, Repositories: []ImportedRepository{}},
	}
	im.limit = limiter(opt.Rate)
	return im
}

// Progress returns the progress of the import. It is safe to call during Run.
func (im *Importer) Progress() Progress { return im.progress.now() }

// ErrNoRepository is returned if the source has none of the requested repositories.
var ErrNoRepository = errors.New("the source has no repository")

// Run performs the import. It returns an error if the storage fails or the source is
// entirely unreadable; another run then resumes the import. The report lists individual
// items that could not be imported.
func (im *Importer) Run(ctx context.Context) (*ImportReport, error) {
	names, err := im.source.Repositories(ctx)
	if err != nil {
		return &im.report, err
	}
	var selected []string
	for _, name := range names {
		if IsUnnamed(name) || within(name, im.opt.Repositories) {
			selected = append(selected, name)
		}
	}
	if len(selected) == 0 && len(im.opt.Repositories) > 0 {
		return &im.report, fmt.Errorf("%w %s", ErrNoRepository, strings.Join(im.opt.Repositories, ", "))
	}
	if err := im.readState(ctx, names); err != nil {
		return &im.report, err
	}
	im.progress.repositories.Store(int64(len(selected)))
	g, gctx := errgroup.WithContext(ctx)
	g.SetLimit(repositoriesAtOnce)
	for _, name := range selected {
		g.Go(func() error { return im.repository(gctx, name) })
	}
	if err = g.Wait(); err == nil && !im.opt.DryRun {
		err = im.restoreState(ctx)
	}
	im.report.Complete = err == nil
	im.report.sort()
	return &im.report, err
}

// within reports whether the repository name equals, or is nested below, one of some. An
// empty list matches every name.
func within(name string, some []string) bool {
	return len(some) == 0 || slices.ContainsFunc(some, func(s string) bool { return name == s || strings.HasPrefix(name, s+"/") })
}

// repositoryImport is the state of importing one repository.
type repositoryImport struct {
	*Importer
	from, name string // repository names in the source and in the target
	tags       []tag

	mu        sync.Mutex
	manifests map[digest.Digest]*task
	blobs     map[digest.Digest]*task
	done      ImportedRepository
	pulled    []digest.Digest // manifests that this import has tagged
}

// tag is a tag to set in the target.
type tag struct {
	name   string
	digest digest.Digest
}

// task is the import of one blob or manifest. It runs once, however many manifests reference it.
type task struct {
	ended  chan struct{}
	ok     bool // the target has it now, or would have it after a real run
	err    error
	reason string // why it could not be imported
}

func (r *repositoryImport) once(ctx context.Context, tasks map[digest.Digest]*task, d digest.Digest, f func() (bool, error)) (bool, error) {
	r.mu.Lock()
	t, known := tasks[d]
	if !known {
		t = &task{ended: make(chan struct{})}
		tasks[d] = t
	}
	r.mu.Unlock()
	if !known {
		t.ok, t.err = f()
		close(t.ended)
	}
	select {
	case <-t.ended:
		return t.ok, t.err
	case <-ctx.Done():
		return false, context.Cause(ctx)
	}
}

func (im *Importer) repository(ctx context.Context, from string) error {
	r := &repositoryImport{
		Importer: im, from: from, name: from, manifests: make(map[digest.Digest]*task), blobs: make(map[digest.Digest]*task),
	}
	if IsUnnamed(from) {
		r.name = path.Join(im.opt.As, from)
	}
	r.done.Repository = r.name
	defer im.progress.repositoriesDone.Add(1)
	if err := images.CheckRepository(r.name); err != nil {
		im.problem(Problem{Repository: r.name, Reason: err.Error()})
		return nil
	}
	g, gctx := errgroup.WithContext(ctx)
	g.SetLimit(manifestsAtOnce)
	tagged := make(map[string]digest.Digest)
	err := im.source.Entries(ctx, from, func(d digest.Digest, mediaType, name string) error {
		switch err := images.CheckTag(name); {
		case name == "":
		case err != nil:
			im.problem(Problem{Repository: r.name, Digest: d, Reason: err.Error()})
		case tagged[name] == "":
			tagged[name] = d
			r.tags = append(r.tags, tag{name, d})
		case tagged[name] != d:
			im.problem(Problem{Repository: r.name, Tag: name, Digest: d, Reason: "imported without its tag, because another image in the source has the same tag"})
		}
		g.Go(func() error {
			_, err := r.manifest(gctx, d, mediaType, false)
			return err
		})
		return context.Cause(gctx)
	})
	stopped := g.Wait()
	if stopped == nil && err != nil && ctx.Err() == nil {
		im.problem(Problem{Repository: r.name, Reason: err.Error()})
		err = nil
	}
	if err = cmp.Or(stopped, err); err == nil {
		err = r.setTags(ctx)
	}
	if len(r.pulled) > 0 {
		err = errors.Join(err, im.retry(ctx, func() error { return im.target.MarkPulled(ctx, r.name, r.pulled...) }))
	}
	r.reportRefused()
	im.mu.Lock()
	defer im.mu.Unlock()
	im.report.add(r.done)
	return err
}

// tagsInOrder is how many of the newest tags are set sequentially, in source order.
// Retention rules that keep the newest tags depend on that order.
const tagsInOrder = 1000

// setTags sets the tags whose manifests were imported, the newest last.
func (r *repositoryImport) setTags(ctx context.Context) error {
	early := max(0, len(r.tags)-tagsInOrder)
	g, gctx := errgroup.WithContext(ctx)
	g.SetLimit(manifestsAtOnce)
	for _, t := range r.tags[:early] {
		g.Go(func() error { return r.setTag(gctx, t) })
	}
	if err := g.Wait(); err != nil {
		return err
	}
	for _, t := range r.tags[early:] {
		if err := r.setTag(ctx, t); err != nil {
			return err
		}
	}
	return nil
}

// manifest imports a manifest and everything that it references. ok reports whether the
// target has it. child is set for a manifest in an index, which may be missing from the
// source.
func (r *repositoryImport) manifest(ctx context.Context, d digest.Digest, mediaType string, child bool) (ok bool, err error) {
	return r.once(ctx, r.manifests, d, func() (bool, error) {
		content, err := readManifest(ctx, r.source, r.from, d)
		if errors.Is(err, errMissing) && child {
			r.count(func(done *ImportedRepository) { done.Sparse++ })
			return false, nil
		}
		if err == nil {
			err = r.put(ctx, d, content, mediaType)
		}
		r.progress.manifests.Add(1)
		if reason := r.reason(ctx, err); reason != "" {
			r.mu.Lock()
			defer r.mu.Unlock()
			r.manifests[d].reason = reason
			return false, nil
		}
		return err == nil, err
	})
}

// reportRefused adds the manifests that could not be imported, with their tags, to the report.
func (r *repositoryImport) reportRefused() {
	r.mu.Lock()
	defer r.mu.Unlock()
	for _, t := range r.tags {
		if m := r.manifests[t.digest]; m != nil && m.reason != "" {
			r.problem(Problem{Repository: r.name, Tag: t.name, Digest: t.digest, Reason: m.reason})
		}
	}
	for _, t := range r.tags {
		delete(r.manifests, t.digest)
	}
	for d, m := range r.manifests {
		if m.reason != "" {
			r.problem(Problem{Repository: r.name, Digest: d, Reason: m.reason})
		}
	}
}

func (r *repositoryImport) put(ctx context.Context, d digest.Digest, content []byte, mediaType string) error {
	mediaType, references, err := r.target.References(content, mediaType)
	if err != nil {
		return err
	}
	there, err := r.has(ctx, d)
	if err != nil {
		return err
	}
	if !there || r.opt.Verify {
		err := r.references(ctx, references)
		var lacks *missingBlobError
		if errors.As(err, &lacks) && r.origin(d) != "" { // the mirror fetches the missing blob when it is pulled
			err = nil
		}
		if err != nil {
			return err
		}
	}
	if there {
		return nil
	}
	if !r.opt.DryRun {
		if err := r.push(ctx, images.PutManifest{Content: content, MediaType: mediaType, Digest: d}); err != nil {
			return err
		}
	}
	r.count(func(done *ImportedRepository) { done.Manifests++ })
	return nil
}

// has reports whether the target has a manifest.
func (r *repositoryImport) has(ctx context.Context, d digest.Digest) (there bool, err error) {
	err = r.retry(ctx, func() error {
		_, err := r.target.Manifest(ctx, r.name, d)
		there = err == nil
		if errors.Is(err, images.ErrManifestUnknown) {
			return nil
		}
		return err
	})
	return there, err
}

// references imports the blobs and manifests that a manifest references. One failure does
// not cancel the other transfers, because other manifests may need them too.
func (r *repositoryImport) references(ctx context.Context, references []images.Reference) error {
	var g errgroup.Group
	g.SetLimit(r.opt.Jobs)
	for _, ref := range references {
		if ref.Manifest {
			if _, err := r.manifest(ctx, ref.Digest, ref.MediaType, true); err != nil {
				return errors.Join(err, g.Wait())
			}
			continue
		}
		g.Go(func() error {
			ok, err := r.once(ctx, r.blobs, ref.Digest, func() (bool, error) { return r.blob(ctx, ref) })
			if err == nil && !ok && !ref.Optional && !ref.Child {
				err = &missingBlobError{ref.Digest}
			}
			return err
		})
	}
	return g.Wait()
}

// missingBlobError means that a blob is missing or corrupted in the source.
type missingBlobError struct{ digest digest.Digest }

func (e *missingBlobError) Error() string {
	return fmt.Sprintf("the referenced blob %s is missing or damaged", e.digest)
}

// origin returns the registry that a manifest is mirrored from; "" if it was pushed.
func (r *repositoryImport) origin(d digest.Digest) string { return r.origins[r.name+"@"+string(d)] }

func (r *repositoryImport) push(ctx context.Context, p images.PutManifest) error {
	p.By, p.Imported, p.Origin = by, true, r.origin(p.Digest)
	return r.retry(ctx, func() error {
		_, err := r.target.PutManifest(ctx, r.name, p)
		return err
	})
}

// tagAttempts limits the attempts to set a tag that clients are changing concurrently.
const tagAttempts = 10

// setTag sets a tag, unless a client has pushed that tag or its manifest was not imported.
func (r *repositoryImport) setTag(ctx context.Context, t tag) error {
	r.mu.Lock()
	there := r.manifests[t.digest].ok
	r.mu.Unlock()
	if !there { // reportRefused reports it
		return nil
	}
	var now images.Tag
	var err error
	kept := false
	for attempt := 1; ; attempt++ {
		if now, err = r.currentTag(ctx, t.name); err != nil {
			return err
		}
		if now.Digest == t.digest {
			r.count(func(done *ImportedRepository) { done.Unchanged++ })
			return nil
		}
		kept = now.Digest != "" && now.By != by && !r.opt.Overwrite
		if kept || r.opt.DryRun {
			break
		}
		if err = r.compareAndSetTag(ctx, t, now.Digest); !errors.Is(err, images.ErrPrecondition) || attempt == tagAttempts {
			break
		}
	}
	if kept {
		r.keep(Problem{Repository: r.name, Tag: t.name, Digest: now.Digest, Reason: "it was pushed to this registry"})
		return nil
	}
	if reason := r.reason(ctx, err); reason != "" {
		r.problem(Problem{Repository: r.name, Tag: t.name, Digest: t.digest, Reason: reason})
		return nil
	}
	if err != nil {
		return err
	}
	r.count(func(done *ImportedRepository) { done.Tags++ })
	r.mu.Lock()
	defer r.mu.Unlock()
	r.pulled = append(r.pulled, t.digest)
	return nil
}

// currentTag returns a tag of the target, or the zero value if it does not exist.
func (r *repositoryImport) currentTag(ctx context.Context, name string) (now images.Tag, err error) {
	err = r.retry(ctx, func() (err error) {
		now, err = r.target.Tag(ctx, r.name, name)
		if errors.Is(err, images.ErrTagUnknown) {
			return nil
		}
		return err
	})
	return now, err
}

// compareAndSetTag sets a tag if it still points to from. An empty from means that the
// tag must not exist.
func (r *repositoryImport) compareAndSetTag(ctx context.Context, t tag, from digest.Digest) error {
	var m *images.Manifest
	err := r.retry(ctx, func() (err error) {
		m, err = r.target.Manifest(ctx, r.name, t.digest)
		return err
	})
	if err != nil {
		return err
	}
	p := images.PutManifest{Content: m.Content, MediaType: m.MediaType, Digest: t.digest, Tags: []string{t.name}}
	if from == "" {
		p.IfNoneMatch = []digest.Digest{"*"}
	} else {
		p.IfMatch = []digest.Digest{from}
	}
	return r.push(ctx, p)
}

func (r *repositoryImport) count(f func(done *ImportedRepository)) {
	r.mu.Lock()
	defer r.mu.Unlock()
	f(&r.done)
}

// refusals are the errors caused by the imported content, as opposed to the storage.
var refusals = []error{
	images.ErrManifestInvalid, images.ErrTooLarge, images.ErrDigestMismatch, images.ErrDigestInvalid, images.ErrTagInvalid, images.ErrDenied,
	images.ErrPrecondition, errMissing, errDamaged, errUnreadable,
}

// reason returns the message of an error that affects only one item. It returns "" if err
// is nil or must abort the import.
func (im *Importer) reason(ctx context.Context, err error) string {
	var missing *images.MissingError
	var lacks *missingBlobError
	switch {
	case err == nil || ctx.Err() != nil:
		return ""
	case errors.As(err, &missing), errors.As(err, &lacks),
		slices.ContainsFunc(refusals, func(e error) bool { return errors.Is(err, e) }):
		return err.Error()
	}
	return ""
}

// retry calls try again after errors of the storage.
func (im *Importer) retry(ctx context.Context, try func() error) error {
	return transfer.Retry(ctx, transfer.FirstPause, func(err error) bool { return im.reason(ctx, err) != "" }, try)
}
