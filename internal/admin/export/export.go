package export

import (
	"cmp"
	"context"
	"errors"
	"io"
	"os"
	"path/filepath"
	"slices"
	"sync"

	"github.com/opencontainers/go-digest"

	"github.com/elliptics-registry/elliptics-registry/internal/base/ctxlock"
	"github.com/elliptics-registry/elliptics-registry/internal/base/fsync"
	"github.com/elliptics-registry/elliptics-registry/internal/base/throttle"
	"github.com/elliptics-registry/elliptics-registry/internal/formats/ocilayout"
	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/images/statefile"
	"github.com/elliptics-registry/elliptics-registry/internal/replication/transfer"
	"github.com/elliptics-registry/elliptics-registry/internal/store"
)

// ExportOptions configure an export.
type ExportOptions struct {
	// Repositories selects the repositories to export, including those nested below them. If it is
	// empty, all repositories are exported.
	Repositories []string
	// Snapshots selects dated exports: each export creates a new subdirectory of the destination,
	// named after its time. Blobs that the previous dated export already has are hard-linked
	// instead of copied.
	Snapshots bool
	// Keep is the number of dated exports to keep, including the new one; 0 keeps all of them. No
	// older export is removed if the new export is empty or has problems, or if Outdated is set.
	// The exports in ExportReport.Kept stay too.
	Keep int
	// Outdated tells the exporter that it reads a copy of the data that may lack the registry's
	// latest changes. The export's report then says so, and no older exports are removed.
	Outdated bool
	// Since, if not nil, makes the export incremental: the export leaves out the blobs that are in
	// this map.
	Since Base
	// DryRun only counts what would be exported.
	DryRun bool
	// Verify reads back every exported blob and checks its digest.
	Verify bool
	// NoSync skips syncing the export to disk.
	NoSync bool
	// Jobs is how many blobs are transferred at once; default 4.
	Jobs int
	// Rate limits reads from the registry, in bytes per second; 0 means no limit.
	Rate int64
	// Tokens supplies the access tokens to export, by calling f with the stored form of each token.
	// If Tokens is nil, no tokens are exported.
	Tokens func(ctx context.Context, f func(stored []byte) error) error
}

// Exporter writes a point-in-time copy of a registry while clients keep using it.
type Exporter struct {
	store *images.Store
	opt   ExportOptions
	slots chan struct{}
	limit *throttle.Limiter

	progress transfer.Counters
	warned   sync.Once // limits the warning about unavailable storage to one per export

	mu        sync.Mutex
	report    ExportReport
	transfers ctxlock.Keyed[digest.Digest]

	// These hooks are for tests. afterMoment is called after the export has chosen its point in
	// time, and afterBlob is called after each copied blob.
	afterMoment, afterBlob func()
}

// NewExporter returns an Exporter. Call its Run method to perform the export.
func NewExporter(store *images.Store, opt ExportOptions) *Exporter {
	opt.Jobs = cmp.Or(opt.Jobs, 4)
	return &Exporter{
		store: store, opt: opt, slots: make(chan struct{}, opt.Jobs), limit: limiter(opt.Rate),
		report: ExportReport{DryRun: opt.DryRun, Problems: []Problem{}}, afterMoment: func() {}, afterBlob: func() {},
	}
}

// Progress returns the progress of the export. It is safe to call during Run.
func (ex *Exporter) Progress() transfer.Progress { return ex.progress.Now() }

// Run exports to a directory, or to a tar archive if destination ends with .tar. The report lists
// everything that could not be exported. After a failed export to a directory, the next run reuses
// the blobs already copied.
func (ex *Exporter) Run(ctx context.Context, destination string) (*ExportReport, error) {
	ctx = store.IgnoreGaps(ctx) // The capture reports each damaged list that it needs.
	var err error
	switch {
	case ex.opt.DryRun:
		err = ex.dryRun(ctx)
	case isTar(destination, ex.opt.Snapshots):
		err = ex.toTar(ctx, destination)
	default:
		err = ex.toDirectory(ctx, destination)
	}
	ex.mu.Lock()
	defer ex.mu.Unlock()
	ex.report.Complete, ex.report.Outdated = err == nil, ex.opt.Outdated
	slices.SortFunc(ex.report.Problems, Problem.Compare)
	return &ex.report, err
}

func (ex *Exporter) toDirectory(ctx context.Context, name string) (err error) {
	d, err := openDestination(name, ex.opt.Snapshots)
	if err != nil {
		return err
	}
	d.noSync = ex.opt.NoSync
	done := false
	defer func() {
		if !done {
			err = errors.Join(err, d.close())
		}
	}()
	c, err := ex.capture(ctx, d.work(), d.earlier())
	if err != nil {
		return err
	}
	err = c.eachRepository(ctx, func(ctx context.Context, name string) error { return c.blobs(ctx, name, c.copyBlob) })
	if err = errors.Join(err, c.end(ctx)); err != nil {
		return err
	}
	if ex.opt.Verify {
		if err := ex.verify(ctx, d.work()); err != nil {
			return err
		}
	}
	keep := ex.opt.Keep
	if ex.opt.Outdated || ex.report.ProblemCount > 0 || ex.report.Manifests == 0 {
		// Keep all older exports, because this export may lack data. An export without any manifest
		// is suspect too, because the registry's data may merely have been unreachable.
		keep = 0
	}
	done = true
	return d.finish(ctx, &ex.report, c.moment.Time(), keep)
}

// dryRun writes the manifests and tags to a temporary directory, and only counts the blobs.
func (ex *Exporter) dryRun(ctx context.Context) (err error) {
	dir, err := os.MkdirTemp("", "elliptics-registry-export-")
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, os.RemoveAll(dir)) }()
	c, err := ex.capture(ctx, dir, nil)
	if err != nil {
		return err
	}
	seen := make(map[digest.Digest]bool)
	err = c.eachRepository(ctx, func(ctx context.Context, name string) error {
		return c.blobs(ctx, name, func(_ context.Context, _ string, b *images.Blob) error {
			ex.mu.Lock()
			defer ex.mu.Unlock()
			if !seen[b.Digest] {
				seen[b.Digest] = true
				ex.report.addBlob(b)
			}
			return nil
		})
	})
	return errors.Join(err, c.end(ctx))
}

// toTar streams the export to a temporary tar archive, and renames the archive when it is complete.
func (ex *Exporter) toTar(ctx context.Context, name string) (err error) {
	dir, remove, err := newWorkDir(filepath.Dir(name))
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, remove()) }()
	c, err := ex.capture(ctx, dir, nil)
	if err != nil {
		return err
	}
	// Only the owner may read the archive, because it contains hashes of tokens.
	file, err := os.OpenFile(filepath.Join(dir, filepath.Base(name)), os.O_RDWR|os.O_CREATE|os.O_EXCL, 0o600)
	if err != nil {
		return errors.Join(err, c.end(ctx))
	}
	closeFile := sync.OnceValue(file.Close)
	defer func() { _ = closeFile() }() // This closes the file only after another error.
	out := ocilayout.NewTarWriter(file, c.moment.Time())
	err = out.Layouts(c.layouts)
	if err == nil {
		err = c.eachRepository(ctx, func(ctx context.Context, name string) error {
			return c.blobs(ctx, name, func(ctx context.Context, name string, b *images.Blob) error {
				return out.Add(name, b.Digest, b.Size, func(w io.Writer) error {
					err := c.read(ctx, b, w)
					if err == nil {
						c.countBlob(b)
					}
					return err
				})
			})
		})
	}
	if err = errors.Join(err, c.end(ctx)); err != nil {
		return err
	}
	err = errors.Join(out.File(statefile.Name, filepath.Join(dir, statefile.Name), 0o600), out.Close())
	if err == nil && !ex.opt.NoSync {
		err = fsync.File(file)
	}
	err = errors.Join(err, closeFile()) // Windows cannot rename an open file.
	if err == nil && ex.opt.Verify {
		err = ex.verify(ctx, file.Name())
	}
	if err != nil {
		return err
	}
	ex.report.Path = name
	return os.Rename(file.Name(), name)
}

// verify reads the finished export at the given path, and checks its content against the digests.
// It adds each failed check to the report as a problem.
func (ex *Exporter) verify(ctx context.Context, name string) error {
	r, err := ocilayout.Open(ctx, name)
	if err != nil {
		return err
	}
	err = r.Verify(ctx, &countingWriter{ctx, io.Discard, nil, &ex.progress.Verified}, func(name string, err error) {
		ex.problem(Problem{Repository: name, Reason: err.Error()})
	})
	return errors.Join(err, r.Close())
}
