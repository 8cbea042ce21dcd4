package restore

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"sync"

	"github.com/opencontainers/go-digest"
	"golang.org/x/sync/errgroup"
	"golang.org/x/sync/semaphore"

	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/images/db"
	"github.com/elliptics-registry/elliptics-registry/internal/images/permit"
	"github.com/elliptics-registry/elliptics-registry/internal/replication/importer"
	"github.com/elliptics-registry/elliptics-registry/internal/replication/transfer"
	"github.com/elliptics-registry/elliptics-registry/internal/store"
	"github.com/elliptics-registry/elliptics-registry/internal/store/format"
)

// loadOptions configure a loader.
type loadOptions struct {
	// Jobs limits the number of concurrent transfers, and Rate limits the bytes per second. Tokens
	// is called to restore each access token in the backup. If Tokens is nil, no token is restored.
	// Evicted selects the blobs that stay in the bucket instead of being copied.
	Jobs    int
	Rate    int64
	Tokens  func(ctx context.Context, stored []byte) (restored bool, err error)
	Evicted selector
	// KeepTokens, if not nil, revokes all tokens other than the given ones. See Options.KeepTokens
	// for the reason.
	KeepTokens func(ctx context.Context, saved [][]byte) error
}

// loader writes a snapshot into a store that nothing else uses. Unlike an import, it preserves all
// timestamps and authors, and also restores the snapshot's other data, such as pull times and scan
// findings.
type loader struct {
	source  *Source
	facts   factReader
	records *images.Loader
	storage *store.Records
	copier  *transfer.Copier
	opt     loadOptions
	// slots limits how many manifests and immutable tags are loaded at once, across all
	// repositories.
	slots *semaphore.Weighted
	// purged holds the purged manifests and blobs, which must not be restored, as
	// REPOSITORY@DIGEST.
	purged map[string]bool

	progress transfer.Counters
	mu       sync.Mutex // guards report and tokens
	report   importer.Report
	tokens   [][]byte // the tokens in the backup
}

func newLoader(source *Source, store *images.Store, opt loadOptions) *loader {
	opt.Jobs = cmp.Or(opt.Jobs, 4)
	l := &loader{
		source: source, records: store.NewLoader(), storage: store.Records(), opt: opt, slots: semaphore.NewWeighted(int64(opt.Jobs)),
		purged: make(map[string]bool), report: importer.Report{Repositories: []importer.RepositoryReport{}},
	}
	copying := transfer.Options{Actor: permit.Actor{Way: permit.Restore, Name: importer.Actor}, Jobs: opt.Jobs, Rate: opt.Rate}
	l.copier = transfer.NewCopier(importer.Content(source), store, copying)
	l.facts = factReader{Source: source, newest: source.newest(), report: l.problem}
	for _, p := range source.Skipped {
		l.problem(p)
	}
	return l
}

// Progress returns the progress of the load. It is safe to call during run.
func (l *loader) Progress() transfer.Progress {
	p := l.progress.Now()
	p.Bytes = l.copier.Bytes()
	return p
}

// run loads the snapshot, and returns a report that lists the data that was left out. It fails if
// the store or the bucket is unavailable. A later run can then complete the load.
func (l *loader) run(ctx context.Context) (_ *importer.Report, err error) {
	defer func() {
		l.report.Complete = err == nil
		l.report.Sort()
	}()
	if err := l.checkNewest(ctx); err != nil {
		return &l.report, err
	}
	if err := l.readPurges(ctx); err != nil {
		return &l.report, err
	}
	l.progress.Repositories.Store(int64(len(l.source.repositories)))
	g, gctx := errgroup.WithContext(ctx)
	g.SetLimit(l.opt.Jobs)
	for _, name := range slices.Sorted(maps.Keys(l.source.repositories)) {
		g.Go(func() error { return l.loadRepository(gctx, name) })
	}
	if err := g.Wait(); err != nil {
		return &l.report, err
	}
	return &l.report, l.loadFacts(ctx)
}

func (l *loader) problem(p images.Problem) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.progress.Problems.Add(1)
	l.report.AddProblem(p)
}

func (l *loader) note(format string, args ...any) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.report.AddNote(fmt.Sprintf(format, args...))
}

// concurrently calls f for each item, and stops at the first error.
func concurrently[T any](ctx context.Context, l *loader, items []T, f func(context.Context, T) error) error {
	g, gctx := errgroup.WithContext(ctx)
	for _, item := range items {
		if l.slots.Acquire(gctx, 1) != nil {
			break
		}
		g.Go(func() error {
			defer l.slots.Release(1)
			return f(gctx, item)
		})
	}
	return cmp.Or(g.Wait(), context.Cause(ctx))
}

// repositoryLoad is the state of loading one repository.
type repositoryLoad struct {
	*loader
	name     string
	contents *repository
	target   *images.RepositoryLoader
	copy     *transfer.Repository

	mu sync.Mutex // guards the following fields while manifests are loaded
	// outcomes holds nil for each loaded manifest, and the reason for each refused manifest.
	outcomes map[digest.Digest]error
	done     importer.RepositoryReport
}

func (l *loader) loadRepository(ctx context.Context, name string) error {
	defer l.progress.RepositoriesDone.Add(1)
	target, err := l.records.Repository(name)
	if err != nil {
		l.problem(images.Problem{Repository: name, Reason: err.Error()})
		return nil
	}
	r := &repositoryLoad{
		loader: l, name: name, contents: l.source.repositories[name], target: target, copy: l.copier.Repository(name, name),
		outcomes: make(map[digest.Digest]error), done: importer.RepositoryReport{Repository: name},
	}
	if err = r.loadManifests(ctx); err == nil {
		err = r.loadTags(ctx)
	}
	r.reportRefused()
	copied := r.copy.Counts()
	r.done.Blobs = copied.Blobs
	r.done.Bytes = copied.Bytes
	l.mu.Lock()
	defer l.mu.Unlock()
	l.report.AddRepository(r.done)
	if err != nil && ctx.Err() == nil {
		return fmt.Errorf("%s: %w", name, err)
	}
	return err
}

// errNotLoaded is reported for a manifest that the loader has not examined, for example because the
// snapshot does not contain it.
var errNotLoaded = errors.New("the snapshot does not have it")

// outcome returns nil if the manifest d was loaded. Otherwise, it returns an error that says why
// the manifest was not loaded.
func (r *repositoryLoad) outcome(d digest.Digest) error {
	r.mu.Lock()
	defer r.mu.Unlock()
	if err, examined := r.outcomes[d]; examined {
		return err
	}
	return errNotLoaded
}

// loadManifests loads the repository's manifests. It loads an index after its children, because an
// index is refused if any of its children was refused.
func (r *repositoryLoad) loadManifests(ctx context.Context) error {
	isWaiting := func(m *manifest) bool {
		return slices.ContainsFunc(m.children, func(child digest.Digest) bool { return errors.Is(r.outcome(child), errNotLoaded) })
	}
	for waiting := r.contents.manifests; len(waiting) > 0; {
		ready := slices.DeleteFunc(slices.Clone(waiting), isWaiting)
		if len(ready) == 0 {
			// Every remaining index is waiting for a child, for example because the indexes of a
			// tampered backup form a cycle. Examine them anyway, so that the loop ends.
			ready = waiting
		}
		if err := concurrently(ctx, r.loader, ready, r.examine); err != nil {
			return err
		}
		waiting = slices.DeleteFunc(slices.Clone(waiting), func(m *manifest) bool {
			_, examined := r.outcomes[m.digest]
			return examined
		})
	}
	return nil
}

// examine tries to load a manifest, and records in r.outcomes whether it was loaded or refused.
func (r *repositoryLoad) examine(ctx context.Context, m *manifest) error {
	ctx, release := store.AsWorker(ctx)
	defer release()
	loaded, err := r.loadManifest(ctx, m)
	if err != nil && !importer.IsProblem(ctx, err) && !errors.Is(err, errNotLoaded) {
		return err
	}
	r.progress.Manifests.Add(1)
	r.mu.Lock()
	defer r.mu.Unlock()
	r.outcomes[m.digest] = err
	if err == nil {
		r.done.Manifests++
		r.done.Sparse += len(loaded.Absent)
	}
	return nil
}

func (r *repositoryLoad) loadManifest(ctx context.Context, m *manifest) (*images.LoadedManifest, error) {
	if err := r.checkNotPurged(m.digest); err != nil {
		return nil, err
	}
	if err := r.storage.Admit(ctx, m.content.size); err != nil {
		return nil, err
	}
	content, err := r.source.spool.read(m.content)
	if err != nil {
		return nil, err
	}
	loaded, err := r.records.ParseLoaded(m.digest, content, m.mediaType.Value())
	if err != nil {
		return nil, err
	}
	loaded.ManifestTimes = m.times
	if m.times.Version == 0 {
		loaded.By = importer.Actor
	}
	missing, err := r.resolveReferences(loaded)
	if err == nil && len(missing) > 0 {
		err = r.copy.CopyBlobs(ctx, missing)
	}
	if err != nil {
		return nil, err
	}
	return loaded, r.target.AddManifest(ctx, loaded)
}

// resolveReferences decides how to restore each blob and child manifest that m refers to. It adds
// the blobs that stay in the bucket to m.Evicted, adds the unavailable child manifests to m.Absent,
// and returns the references whose content must be copied.
func (r *repositoryLoad) resolveReferences(m *images.LoadedManifest) (toCopy []images.Reference, err error) {
	for _, ref := range m.Document.References {
		if ref.Child && r.contents.manifest(ref.Digest) != nil {
			if err := r.outcome(ref.Digest); err != nil {
				return nil, fmt.Errorf("child %s: %w", ref.Digest, err)
			}
			continue
		}
		purged := r.checkNotPurged(ref.Digest)
		available := purged == nil && db.ValidateDigest(ref.Digest) == nil && len(r.source.objects[db.PackDigest(ref.Digest)]) > 0
		var evicted *format.Evicted
		if available && r.opt.Evicted != nil {
			evicted = r.opt.Evicted(ref.Digest, ref.Size)
		}
		switch {
		case evicted != nil:
			m.Evicted[ref.Digest] = evicted
		case !available && ref.Child:
			m.Absent = append(m.Absent, ref.Digest)
		case !available && ref.Optional:
		case purged != nil:
			return nil, purged
		default:
			toCopy = append(toCopy, images.Reference{Digest: ref.Digest, Size: ref.Size, MediaType: ref.MediaType, Child: ref.Child, Optional: ref.Optional})
		}
	}
	return toCopy, nil
}

func (r *repositoryLoad) checkNotPurged(d digest.Digest) error {
	if len(r.purged) > 0 && r.purged[r.name+"@"+string(d)] {
		return fmt.Errorf("%s %w later", d, images.ErrPurged)
	}
	return nil
}

// loadTags restores the repository's tags, oldest first. It skips a tag whose manifest was not
// loaded. It also restores the history of deleted tags, and the digests to which immutable tags are
// pinned.
func (r *repositoryLoad) loadTags(ctx context.Context) error {
	isLoaded := func(d digest.Digest) bool { return r.outcome(d) == nil }
	pins := make(map[string]digest.Digest)
	for _, t := range r.contents.tags {
		line, err := r.source.readTag(t)
		if err != nil {
			return err
		}
		if err := images.CheckTag(t.name); err != nil {
			r.problem(images.Problem{Repository: r.name, Digest: t.digest, Reason: err.Error()})
			continue
		}
		if line.Immutable.Validate() == nil {
			pins[t.name] = line.Immutable
		}
		switch {
		case t.digest != "" && isLoaded(t.digest):
			r.done.Tags++
			err = r.target.AddTag(ctx, t.name, line.States, line.TagTimes, isLoaded)
		case len(line.Deleted) > 0 && line.Deleted[0].Digest == "":
			err = r.target.AddTag(ctx, t.name, line.Deleted, line.TagTimes, isLoaded)
		case pins[t.name] != "":
			// The tag is deleted, but it is immutable, so the registry still remembers its digest.
			// Add the tag's name to the repository's list of tags, because the next backup finds
			// such digests only through that list.
			err = r.records.AddDeletedTagName(ctx, r.name, t.name)
		}
		if err != nil {
			return err
		}
	}
	return concurrently(ctx, r.loader, slices.Sorted(maps.Keys(pins)), func(ctx context.Context, tag string) error {
		return r.records.Store().DecideTag(ctx, r.name, tag, pins[tag])
	})
}

// reportRefused adds the refused manifests, with their tags, to the report. A manifest that was
// refused because it had been purged gets a note instead of a problem.
func (r *repositoryLoad) reportRefused() {
	report := func(tag string, d digest.Digest) {
		if err := r.outcomes[d]; errors.Is(err, images.ErrPurged) {
			r.note("%s is left out, because %v", images.Name(r.name, tag, d), err)
		} else if err != nil {
			r.problem(images.Problem{Repository: r.name, Tag: tag, Digest: d, Reason: err.Error()})
		}
	}
	tagged := make(map[digest.Digest]bool)
	for _, t := range r.contents.tags {
		tagged[t.digest] = true
		report(t.name, t.digest)
	}
	for _, m := range r.contents.manifests {
		if !tagged[m.digest] {
			report("", m.digest)
		}
	}
}
