package importer

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/opencontainers/go-digest"
	"golang.org/x/sync/errgroup"

	"github.com/elliptics-registry/elliptics-registry/internal/base/clip"
	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/images/db"
	"github.com/elliptics-registry/elliptics-registry/internal/replication/transfer"
	"github.com/elliptics-registry/elliptics-registry/internal/store"
)

// repositoryImport is the state of importing one repository.
type repositoryImport struct {
	*Importer
	from    string // the repository's name in the source
	name    string // the repository's name in the target
	copy    *transfer.Repository
	tags    []tag
	tagged  map[string]digest.Digest // the digest of each tag, by tag name
	started map[digest.Digest]bool   // manifests whose import has begun
	failed  atomic.Bool              // a problem was reported for this repository

	mu      sync.Mutex
	refused map[digest.Digest]string // reasons why manifests could not be imported
	// deleted holds the manifests that an earlier import copied, and that were then deleted from
	// the target on purpose. They cannot be imported again, because this incremental export omits
	// their blobs. They are in refused too, but count as problems only if a tag in chain.newTags
	// points to them.
	deleted  map[digest.Digest]bool
	done     RepositoryReport
	pulled   []digest.Digest // manifests that this import has tagged, and will record as pulled
	returned []string        // the returning tags that were set
}

// tag is a tag to set in the target, or an untagged manifest if its name is "".
type tag struct {
	name      string
	digest    digest.Digest
	mediaType string    // may be ""
	pushed    time.Time // the push time to record; if zero, the time at which the tag is set
	rank      time.Time // zero for an undated tag; see db.TagChange.Rank

	isPushedExact bool // pushed is the time that the target has stored earlier
	isReturning   bool
	// onlyExtends lets the tag move only if it loses no entry, whoever has set it.
	onlyExtends bool
}

func (im *Importer) newRepositoryImport(from string) *repositoryImport {
	r := &repositoryImport{
		Importer: im, from: from, name: im.targetName(from), refused: make(map[digest.Digest]string), deleted: make(map[digest.Digest]bool),
		tagged: make(map[string]digest.Digest), started: make(map[digest.Digest]bool),
	}
	r.copy = im.copier.Repository(from, r.name)
	if im.salvage {
		r.copy.Salvage = r.refuse
	}
	return r
}

func (im *Importer) repository(ctx context.Context, from string) error {
	r := im.newRepositoryImport(from)
	defer im.progress.RepositoriesDone.Add(1)
	if err := im.checkWritable(ctx, r.name); IsProblem(ctx, err) {
		im.problem(Problem{Repository: r.name, Reason: err.Error()})
		return nil
	} else if err != nil {
		return err
	}
	if im.rehearsal != nil {
		r.copy.Planned = func(m images.PutManifest, references []images.Reference) {
			im.rehearsal.addManifest(ctx, r.name, m, references)
		}
	}
	listed := im.listingOf(ctx, from)
	err := r.copyImages(ctx, listed)
	if err == nil && !im.opt.NoTags {
		err = r.setTags(ctx)
	}
	if err == nil && !im.opt.NoTags && !im.opt.DryRun {
		err = r.correctRanks(ctx)
	}
	if im.rehearsal != nil {
		im.rehearsal.markPulled(ctx, r.name, r.pulled)
	}
	if len(r.pulled) > 0 && !im.opt.DryRun {
		err = errors.Join(err, transfer.RetryStorage(ctx, func() error { return im.target.MarkPulled(ctx, r.name, r.pulled...) }))
	}
	r.reportRefused()
	r.noteReturned()
	if err == nil {
		err = r.recordExport(ctx)
	}
	im.mu.Lock()
	defer im.mu.Unlock()
	im.report.AddRepository(r.counts())
	if im.client != nil && listed.err == nil {
		im.unfinished = append(im.unfinished, from)
	}
	if err != nil && ctx.Err() == nil {
		return fmt.Errorf("%s: %w", r.name, err)
	}
	return err
}

// counts returns what the import has added to the repository.
func (r *repositoryImport) counts() RepositoryReport {
	n, done := r.copy.Counts(), r.done
	done.Repository = r.name
	done.Manifests = n.Manifests
	done.Blobs = n.Blobs
	done.Bytes = n.Bytes
	done.Sparse = n.Sparse
	return done
}

// copyImages imports the manifests of the source's repository, and collects their tags.
func (r *repositoryImport) copyImages(ctx context.Context, listed listing) error {
	if isFatal(ctx, listed.err) {
		return cmp.Or(listed.err, context.Cause(ctx))
	}
	if listed.err != nil && !errors.Is(listed.err, errNoTagList) {
		r.problem(Problem{Repository: r.name, Reason: listed.err.Error()})
	}
	var attached []tag
	g, gctx := errgroup.WithContext(ctx)
	g.SetLimit(r.atOnce)
	for _, t := range listed.entries {
		if !r.selection.HasTag(t.name) {
			attached = append(attached, t)
		} else if r.add(t) {
			g.Go(func() error { return r.manifest(gctx, t.digest, t.mediaType) })
		}
	}
	if err := g.Wait(); err != nil {
		return err
	}
	return r.copyAttached(ctx, attached)
}

// add records a manifest that the source has listed, together with its tag. t.name is "" for an
// untagged manifest. add returns true the first time that it is called with a given digest.
func (r *repositoryImport) add(t tag) (first bool) {
	switch err := images.CheckTag(t.name); {
	case t.name == "":
	case err != nil:
		r.problem(Problem{Repository: r.name, Digest: t.digest, Reason: err.Error()})
	case r.tagged[t.name] == "":
		r.tagged[t.name] = t.digest
		r.tags = append(r.tags, t)
	case r.tagged[t.name] != t.digest:
		r.problem(Problem{Repository: r.name, Tag: t.name, Digest: t.digest, Reason: "imported without its tag, because another image in the source has the same tag"})
	}
	first = !r.started[t.digest]
	r.started[t.digest] = true
	return first
}

// copyAttached imports each of the given attached tags if the target has the image that the tag
// belongs to. It makes two passes, because an SBOM can have a signature of its own, which qualifies
// only after the SBOM has been imported.
func (r *repositoryImport) copyAttached(ctx context.Context, tags []tag) error {
	for range 2 {
		for _, t := range tags {
			wanted, err := r.copy.Has(ctx, images.AttachedTo(t.name))
			if wanted && r.add(t) {
				err = r.manifest(ctx, t.digest, "")
			}
			if err != nil {
				return err
			}
		}
	}
	return nil
}

// setTags sets the tags whose manifests were imported, from oldest to newest (see tagsInOrder). If
// the source is a running registry, attached tags go first, so that an image never appears without
// its signature.
func (r *repositoryImport) setTags(ctx context.Context) error {
	var existing *store.List
	err := transfer.RetryStorage(ctx, func() (err error) {
		existing, err = r.target.Records().SalvageList(ctx, db.TagsList(r.name))
		return err
	})
	if err != nil {
		return err
	}
	if err := r.markReturning(ctx, existing); err != nil {
		return err
	}
	var attached, returning, ordinary []tag
	for _, t := range r.tags {
		switch {
		case !r.fromFiles && images.AttachedTo(t.name) != "":
			attached = append(attached, t)
		case t.isReturning:
			returning = append(returning, t)
		default:
			ordinary = append(ordinary, t)
		}
	}
	early := len(ordinary)
	if firstUndated := slices.IndexFunc(ordinary, tag.isUndated); firstUndated >= 0 {
		early = max(firstUndated, len(ordinary)-tagsInOrder)
	}
	began := r.target.Now()
	for i := range ordinary[:early] {
		ordinary[i].pushed = began.Add(time.Duration(i-early) * time.Microsecond)
	}
	for _, unordered := range [][]tag{attached, returning, ordinary[:early]} {
		g, gctx := errgroup.WithContext(ctx)
		g.SetLimit(max(r.atOnce, tagsAtOnce))
		for _, t := range unordered {
			g.Go(func() error { return r.setTag(gctx, t) })
		}
		if err := g.Wait(); err != nil {
			return err
		}
	}
	for _, t := range ordinary[early:] {
		if err := r.setTag(ctx, t); err != nil {
			return err
		}
	}
	return nil
}

// manifest imports a manifest and everything that it references.
func (r *repositoryImport) manifest(ctx context.Context, d digest.Digest, mediaType string) error {
	if err := r.manifests.Acquire(ctx, 1); err != nil {
		return context.Cause(ctx)
	}
	defer r.manifests.Release(1)
	err := r.copy.Copy(ctx, d, mediaType)
	if IsProblem(ctx, err) {
		r.refuse(d, err)
		if errors.Is(err, transfer.ErrOmitted) && r.wasImported(ctx, d, mediaType) {
			r.mu.Lock()
			defer r.mu.Unlock()
			r.deleted[d] = true
		}
		return nil
	}
	return cmp.Or(context.Cause(ctx), err)
}

// problem adds p to the import's report, and marks the import of this repository as failed.
func (r *repositoryImport) problem(p Problem) {
	r.failed.Store(true)
	r.Importer.problem(p)
}

// refuse records why a manifest could not be imported.
func (r *repositoryImport) refuse(d digest.Digest, err error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.refused[d] = clip.Text(err.Error(), maxText)
}

// reportRefused adds the manifests that could not be imported, with their tags, to the report.
func (r *repositoryImport) reportRefused() {
	for _, t := range r.tags {
		if r.deleted[t.digest] && !r.chain.newTags[r.name+":"+t.name] {
			r.note(fmt.Sprintf("%s:%s is skipped, because its image was deleted here after an earlier import", r.name, t.name))
		} else if reason, refused := r.refused[t.digest]; refused {
			r.problem(Problem{Repository: r.name, Tag: t.name, Digest: t.digest, Reason: reason})
		}
	}
	for _, t := range r.tags {
		delete(r.refused, t.digest)
	}
	for d, reason := range r.refused {
		if !r.deleted[d] {
			r.problem(Problem{Repository: r.name, Digest: d, Reason: reason})
		}
	}
}

// setTag sets a tag in the target. It does nothing if the tag's manifest could not be imported.
func (r *repositoryImport) setTag(ctx context.Context, t tag) error {
	r.mu.Lock()
	_, refused := r.refused[t.digest]
	r.mu.Unlock()
	if refused { // reportRefused reports the tag together with its manifest
		return nil
	}
	var now images.Tag
	var err error
	var whyKept string
	for attempt := 1; ; attempt++ {
		if now, err = r.currentTag(ctx, t.name); err != nil {
			return err
		}
		if err := r.checkTag(t, now.Digest); err != nil {
			r.problem(Problem{Repository: r.name, Tag: t.name, Digest: t.digest, Reason: err.Error()})
			return nil
		}
		if r.copy.IsSparse(t.digest) && images.AttachedTo(t.name) == "" {
			r.note(fmt.Sprintf("%s:%s is incomplete, because the source lacks some of the images in its index", r.name, t.name))
		}
		if now.Digest == t.digest {
			r.count(func(done *RepositoryReport) { done.Unchanged++ })
			return nil
		}
		if whyKept, err = r.whyKeep(ctx, t, now); err != nil {
			break
		}
		if whyKept != "" || r.opt.DryRun {
			break
		}
		err = r.copy.SetTag(ctx, t.name, t.digest, now.Digest, transfer.TagTimes{Pushed: t.pushed, IsPushedExact: t.isPushedExact, Rank: t.rank})
		if !errors.Is(err, images.ErrPrecondition) || attempt == tagAttempts {
			break
		}
	}
	if whyKept != "" {
		r.keep(Problem{Repository: r.name, Tag: t.name, Digest: now.Digest, Reason: whyKept})
		return nil
	}
	if IsProblem(ctx, err) {
		r.problem(Problem{Repository: r.name, Tag: t.name, Digest: t.digest, Reason: err.Error()})
		return nil
	}
	if err != nil {
		return err
	}
	if now.Digest != "" {
		r.recordMove(r.name, now)
	}
	if r.rehearsal != nil {
		r.rehearsal.setTag(ctx, r.name, t)
	}
	r.count(func(done *RepositoryReport) { done.Tags++ })
	r.mu.Lock()
	defer r.mu.Unlock()
	if t.isReturning && images.AttachedTo(t.name) == "" {
		r.returned = append(r.returned, t.name)
	}
	if !t.isReturning && t.rank.IsZero() { // A pull would move the image to the front of a budget.
		r.pulled = append(r.pulled, t.digest)
	}
	return nil
}

// whyKeep returns why the target's tag must not move to t, or "" if it may.
func (r *repositoryImport) whyKeep(ctx context.Context, t tag, now images.Tag) (string, error) {
	switch {
	case now.Digest == "", r.opt.Overwrite:
	case t.onlyExtends:
		keeps, err := r.keepsEntries(ctx, t, now.Digest)
		if err != nil {
			return "", err
		}
		if !keeps {
			return "it has signatures or attestations that the source lacks", nil
		}
	case now.By != Actor:
		return "it was pushed to this registry", nil
	}
	return "", nil
}

// checkTag returns an error if the tag t must not be set. current is the tag's digest in the
// target, or "" if the tag is new. A tag is refused in two cases:
//
//   - An attachment of its image, such as a signature, could not be imported.
//   - It points to an index whose images are all missing.
//
// An import from files is more lenient, because the files may be the last copy of a registry. It
// ignores missing attachments, and refuses an index without images only if t would replace a
// different image.
func (r *repositoryImport) checkTag(t tag, current digest.Digest) error {
	if r.fromFiles && (current == "" || current == t.digest) {
		return nil
	}
	if name := r.missingAttachment(t); name != "" && current != t.digest {
		return fmt.Errorf("its attached tag %s could not be imported", name)
	}
	return r.copy.CheckTag(t.name, t.digest)
}

// currentTag returns a tag of the target, or the zero value if it does not exist.
func (r *repositoryImport) currentTag(ctx context.Context, name string) (now images.Tag, err error) {
	err = transfer.RetryStorage(ctx, func() (err error) {
		now, err = r.target.Tag(ctx, r.name, name)
		if errors.Is(err, images.ErrTagUnknown) {
			return nil
		}
		return err
	})
	return now, err
}

func (r *repositoryImport) count(f func(done *RepositoryReport)) {
	r.mu.Lock()
	defer r.mu.Unlock()
	f(&r.done)
}
