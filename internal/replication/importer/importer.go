package importer

import (
	"context"
	"errors"
	"fmt"
	"path"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/opencontainers/go-digest"
	"golang.org/x/sync/errgroup"
	"golang.org/x/sync/semaphore"

	"github.com/elliptics-registry/elliptics-registry/internal/config/policy"
	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/images/db"
	"github.com/elliptics-registry/elliptics-registry/internal/images/denylist"
	"github.com/elliptics-registry/elliptics-registry/internal/images/gc"
	"github.com/elliptics-registry/elliptics-registry/internal/images/permit"
	"github.com/elliptics-registry/elliptics-registry/internal/images/statefile"
	"github.com/elliptics-registry/elliptics-registry/internal/replication/remote"
	"github.com/elliptics-registry/elliptics-registry/internal/replication/transfer"
	"github.com/elliptics-registry/elliptics-registry/internal/s3"
	"github.com/elliptics-registry/elliptics-registry/internal/supplychain/pullrules"
)

// Options configure an import.
type Options struct {
	// Repositories selects the repositories to import, including those nested below them. If it is
	// empty, all repositories are imported.
	Repositories []string
	// As is the name of the target repository if the source has no repository names. Such a source
	// lists its images under the placeholder name Unnamed, or in repositories nested below Unnamed.
	// The import replaces that placeholder with As.
	As string
	// Overwrite lets the import replace any existing tag in the target. Otherwise, it replaces only
	// tags that an import has set.
	Overwrite bool
	// IncludePurged also imports manifests and blobs that were purged from the target repository.
	IncludePurged bool
	// NoTags imports the images without setting any tags.
	NoTags bool
	// DryRun makes the import only report what it would do. It reads the source's manifests, but
	// changes nothing in the target.
	DryRun bool
	// Verify checks the digest of every blob in the source, even if the target already has the
	// blob.
	Verify bool
	// Jobs is how many blobs are transferred at once; default 4.
	Jobs int
	// Rate limits reads from the source, in bytes per second; 0 means no limit.
	Rate int64
	// Room, if not nil, makes each image wait until the disk has room for it.
	Room *transfer.Room
	// Tokens restores one token from a backup, and reports whether it was new. If it is nil, tokens
	// are skipped.
	Tokens func(ctx context.Context, stored []byte) (restored bool, err error)
	// CheckToken, if not nil, sees each token before the import begins, and can refuse it.
	CheckToken func(stored []byte) error
	// Uses, if not nil, restores the days of last use among the list entries of a backup.
	Uses func(ctx context.Context, saved []*statefile.Entry) error
	// Retention holds the configured rules, and TeamRetention those of teams. Both may be nil.
	Retention     *policy.Rules
	TeamRetention []*gc.TeamRules
	// Displace also imports the repositories that would make these rules delete a protected tag.
	Displace bool
}

// Actor is the pseudo user name that an import records in the history of a tag.
const Actor = db.ByImport

// By default, an import works on up to manifestsAtOnce manifests of one repository at a time, and
// on up to manifestsAtOnce * repositoriesAtOnce manifests across all repositories. A larger
// Options.Jobs raises both limits. The constant manifestsAtOnce is also the number of tags
// that are looked up concurrently in a running registry.
const (
	manifestsAtOnce    = 8
	repositoriesAtOnce = 4
)

// Importer copies the images of a source into a registry's storage. It skips content that the
// target already has, so running it again resumes an interrupted import.
type Importer struct {
	source catalog
	// list returns a repository's entries from the source. Call listingOf instead.
	list    func(ctx context.Context, repository string) ([]tag, error)
	content transfer.Source
	// client is nil unless the source is a running registry.
	client *remote.Client
	target *images.Store
	actor  permit.Actor
	copier *transfer.Copier
	opt    Options
	// atOnce limits how many repositories, manifests, and tags are imported concurrently. It grows
	// with opt.Jobs, because with small images, a low limit would leave transfer jobs idle.
	// Concurrent writes are also cheaper, because they share an fsync.
	atOnce int
	// manifests limits the number of manifests that are imported at once, across all repositories.
	manifests *semaphore.Weighted
	// selection determines which repositories and tags are imported. It combines opt.Repositories
	// with the Filter that was passed to NewForRegistry, if any.
	selection transfer.Selection
	// salvage makes the import store an index even if some of its children are damaged. New sets
	// it, because the files may be the last copy of an image. It is false for a running registry,
	// whose failures are usually temporary, and also for a bucket and an incremental export.
	salvage bool
	// fromFiles is true unless the source is a running registry.
	fromFiles bool
	// origins maps the mirrored manifests of a backup, as REPOSITORY@DIGEST, to their upstream
	// registries.
	origins map[string]string
	// omitted maps each blob that an incremental export leaves out to the earlier export that
	// contains the blob.
	omitted  map[digest.Digest]statefile.Export
	chain    chain
	badState bool // corruption of the state file was already reported
	// sourceBlocks holds the blocks of a backup that are restored only with an image that they
	// cover.
	sourceBlocks *denylist.List
	// pushTimes holds the push times from the state file, by repository and tag.
	pushTimes map[string]map[string]time.Time
	// hasExactTimes means that push times take precedence over the order of the source's entries.
	hasExactTimes bool
	// listings and skipped hold the results of skipDisplacing, by the names in the source.
	listings map[string]listing
	skipped  map[string]bool
	// rehearsal is nil unless this Importer rehearses another one's work.
	rehearsal *rehearsal

	progress transfer.Counters

	mu                sync.Mutex
	report            Report
	moved             map[string]images.Tag // the previous states of the tags that were moved, by REPOSITORY:TAG
	coverage          *transfer.Coverage
	unfinished        []string        // the repositories of a running registry that may have untagged images
	failedAttachments map[string]bool // attached tags, such as signatures, that failed to import, as REPOSITORY:TAG
}

// New returns an Importer that reads from files. Call its Run method to perform the import.
func New(source Source, target *images.Store, opt Options) *Importer {
	omitted := map[digest.Digest]statefile.Export{}
	im := newImporter(permit.FileImport, source, fileContent{source, omitted}, target, opt)
	im.list = func(ctx context.Context, repository string) ([]tag, error) {
		return im.listFiles(ctx, source, repository)
	}
	im.salvage = true
	im.omitted = omitted
	return im
}

// NewForBucket returns an Importer that reads from files in a bucket. Unlike the Importer that New
// returns, it refuses an index if one of the index's children is unreadable. An outage of the
// bucket ends the import. known lists problems that the caller has already found, which are added
// to the report.
func NewForBucket(source Source, known []Problem, target *images.Store, opt Options) *Importer {
	im := New(source, target, opt)
	im.salvage = false
	im.hasExactTimes = true
	for _, p := range known {
		im.problem(p)
	}
	return im
}

func newImporter(way permit.Way, source catalog, content transfer.Source, target *images.Store, opt Options) *Importer {
	im := &Importer{source: source, content: content, target: target, opt: opt, report: Report{DryRun: opt.DryRun, Repositories: []RepositoryReport{}}}
	im.atOnce = max(manifestsAtOnce, opt.Jobs)
	im.manifests = semaphore.NewWeighted(int64(max(im.atOnce, manifestsAtOnce*repositoriesAtOnce)))
	im.actor = permit.Actor{Way: way, Name: Actor, Consents: opt.IncludePurged}
	im.fromFiles = way == permit.FileImport
	im.moved, im.failedAttachments = make(map[string]images.Tag), make(map[string]bool)
	im.pushTimes = make(map[string]map[string]time.Time)
	im.listings = make(map[string]listing)
	im.skipped = make(map[string]bool)
	for _, name := range opt.Repositories {
		im.selection.Repositories = append(im.selection.Repositories, name+"/**")
	}
	im.coverage = im.selection.Coverage()
	im.copier = transfer.NewCopier(content, target, transfer.Options{
		Actor: im.actor, Jobs: opt.Jobs, Rate: opt.Rate, DryRun: opt.DryRun, Verify: opt.Verify, Room: opt.Room, Prepare: im.restoreBlocksOf,
		Origin: func(repository string, d digest.Digest) string { return im.origins[repository+"@"+string(d)] },
	})
	return im
}

// Progress returns the progress of the import. It is safe to call during Run.
func (im *Importer) Progress() transfer.Progress {
	p := im.progress.Now()
	p.Bytes, p.Manifests = im.copier.Bytes(), im.copier.Manifests()
	return p
}

// ErrNoRepository is returned if the source has none of the requested repositories.
var ErrNoRepository = errors.New("the source has no repository")

// Run performs the import. It returns an error if the storage fails or the source is entirely
// unreadable; another run then resumes the import. The report lists the individual repositories,
// manifests, and tags that could not be imported.
func (im *Importer) Run(ctx context.Context) (*Report, error) {
	names, err := im.source.Repositories(ctx)
	if err != nil {
		return &im.report, err
	}
	var selected []string
	for _, name := range names {
		if IsUnnamed(name) || im.selection.HasRepository(name) {
			selected = append(selected, name)
			if im.fromFiles {
				im.coverage.AddRepository(name)
			}
		}
	}
	if len(selected) == 0 && len(im.opt.Repositories) > 0 {
		return &im.report, fmt.Errorf("%w %s", ErrNoRepository, strings.Join(im.opt.Repositories, ", "))
	}
	for _, name := range selected {
		if err := im.target.Admit(im.targetName(name)); err != nil {
			return &im.report, err
		}
	}
	if err := im.readState(ctx, names); err != nil {
		return &im.report, err
	}
	if err := im.skipDisplacing(ctx, selected); err != nil {
		return &im.report, err
	}
	selected = slices.DeleteFunc(selected, func(name string) bool { return im.skipped[name] })
	im.progress.Repositories.Store(int64(len(selected)))
	err = im.each(ctx, selected, im.repository)
	// Untagged images go last, so that they take no space that a tagged image needs.
	if err == nil && im.client != nil && len(im.selection.Tags) == 0 {
		err = im.each(ctx, im.unfinished, im.copyUntagged)
	}
	if err == nil {
		im.reportUnmatched()
	}
	if err == nil && !im.opt.DryRun {
		err = im.restoreState(ctx)
	}
	im.noteRollbacks(ctx)
	if err == nil && !im.opt.DryRun {
		im.noteUnscanned(ctx, selected)
	}
	im.report.Complete = err == nil
	im.report.Sort()
	return &im.report, err
}

// noteUnscanned counts the images that pull rules refuse in the imported repositories.
func (im *Importer) noteUnscanned(ctx context.Context, imported []string) {
	names := make([]string, len(imported))
	for i, from := range imported {
		names[i] = im.targetName(from)
	}
	for _, warning := range pullrules.ScanWarnings(ctx, im.target, names) {
		im.report.AddNote(warning)
	}
}

// each calls f for several repositories at a time, and stops at the first error.
func (im *Importer) each(ctx context.Context, repositories []string, f func(context.Context, string) error) error {
	g, ctx := errgroup.WithContext(ctx)
	g.SetLimit(im.atOnce)
	for _, name := range repositories {
		g.Go(func() error { return f(ctx, name) })
	}
	return g.Wait()
}

// targetName returns the name that a repository of the source gets in the target.
func (im *Importer) targetName(from string) string {
	if IsUnnamed(from) {
		return path.Join(im.opt.As, from)
	}
	return from
}

// checkWritable returns an error if the import must not write to a repository, because its name is
// invalid or because it is replicated from another registry (see package follow).
func (im *Importer) checkWritable(ctx context.Context, name string) error {
	if err := images.CheckRepository(name); err != nil {
		return err
	}
	return transfer.RetryStorage(ctx, func() error { return im.target.Gate(im.actor).CheckWritable(ctx, name) })
}

// tagsInOrder is how many of a repository's newest tags are set one at a time, in the source's
// order, beginning with the first undated one. Retention ranks an undated tag by its arrival, so an
// interrupted import must leave no gap for the next run to fill. A dated tag brings its own rank.
//
// Any older tags are set concurrently. To preserve their order, the import gives them artificial
// push times just before the present. As a side effect, retention spares these tags for one grace
// period, as it does with any tag that was set later than its push time.
const tagsInOrder = 1000

// tagsAtOnce is how many tags of a repository are written concurrently, so that they share syncs.
const tagsAtOnce = 64

// tagAttempts limits the attempts to set a tag that clients are changing concurrently.
const tagAttempts = 10

// IsProblem reports whether an error affects only one repository, manifest, or tag, so that the
// import can continue.
func IsProblem(ctx context.Context, err error) bool {
	return transfer.IsRefusal(err) && !isFatal(ctx, err)
}

// isFatal reports whether an error of the source must end the import.
func isFatal(ctx context.Context, err error) bool {
	return ctx.Err() != nil || errors.Is(err, remote.ErrUnavailable) || errors.Is(err, s3.ErrUnavailable)
}
