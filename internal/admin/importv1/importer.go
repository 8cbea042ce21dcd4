package importv1

import (
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/opencontainers/go-digest"
	ocispec "github.com/opencontainers/image-spec/specs-go/v1"
	"golang.org/x/sync/errgroup"

	"github.com/elliptics-registry/elliptics-registry/internal/base/throttle"
	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/images/permit"
	"github.com/elliptics-registry/elliptics-registry/internal/replication/transfer"
	"github.com/elliptics-registry/elliptics-registry/v1"
)

// Options configure an import.
type Options struct {
	Format  Format       // the format of the imported manifests; default Docker
	Library LibraryNames // the new names for the namespace "library"; default LibraryBoth
	// Rename maps a repository of the old registry, as namespace/name, to its name in this
	// registry.
	Rename map[string]string
	// Overwrite allows the import to replace tags that clients have pushed to the target.
	Overwrite bool
	// IncludePrivate allows the import of repositories that were private; see Tag.Private.
	IncludePrivate bool
	// Jobs is the number of layers to convert in parallel; default 4. Each needs up to 20 MiB of
	// memory.
	Jobs int
	// Rate limits reads from the old registry, in bytes per second; 0 means no limit.
	Rate int64
}

// Importer imports images from the storage of docker-registry 0.9 into the storage of this
// registry.
type Importer struct {
	source   *v1.Store
	target   *Target
	opt      Options
	slots    chan struct{}
	limit    *throttle.Limiter
	layers   sync.Map // maps an image ID to its *layer
	progress counters
	failures atomic.Int64  // consecutive tags that failed because of the storage
	pause    time.Duration // the initial backoff between attempts
}

// New returns an importer.
func New(source *v1.Store, target *Target, opt Options) *Importer {
	if opt.Format == "" {
		opt.Format = Docker
	}
	if opt.Library == "" {
		opt.Library = LibraryBoth
	}
	if opt.Jobs <= 0 {
		opt.Jobs = 4
	}
	im := &Importer{source: source, target: target, opt: opt, slots: make(chan struct{}, opt.Jobs), pause: transfer.FirstPause}
	im.limit = throttle.New(opt.Rate, copyBuffer)
	return im
}

// counters holds the values that Progress reports.
type counters struct {
	tags, tagsDone, failed, bytes, bytesDone, skipped, written atomic.Int64
}

// Progress is the progress of a run.
type Progress struct {
	Tags, TagsDone, Failed int64
	// Bytes is the total size, in the old registry, of the layers to convert. BytesDone is how many
	// of these bytes have been read or skipped.
	Bytes, BytesDone int64
}

// Progress returns the progress of the current run. It may be called at any time.
func (im *Importer) Progress() Progress {
	p := &im.progress
	return Progress{p.tags.Load(), p.tagsDone.Load(), p.failed.Load(), p.bytes.Load(), p.bytesDone.Load() + p.skipped.Load()}
}

// maxStorageFailures stops the import after this many consecutive tags have failed with storage
// errors.
const maxStorageFailures = 8

var errStorageFailed = fmt.Errorf("the storage failed for %d tags in a row; run the import again to continue", maxStorageFailures)

// Run executes a plan. It always returns a report; the error is the reason why the run ended early.
func (im *Importer) Run(ctx context.Context, p *Plan) (*Report, error) {
	r := *p.Report
	r.DryRun, r.Started = false, time.Now().UTC()
	for _, w := range p.work {
		w.tag.Status = NotDone
	}
	im.progress.tagsDone.Store(int64(len(r.Tags) - len(p.work)))
	im.progress.failed.Store(int64(r.Count(Failed)))
	ctx, stop := context.WithCancelCause(ctx)
	defer stop(nil)
	var g errgroup.Group
	g.SetLimit(2 * im.opt.Jobs)
	for _, w := range p.work {
		if ctx.Err() != nil {
			break
		}
		g.Go(func() error {
			im.runTag(ctx, stop, w)
			return nil
		})
	}
	_ = g.Wait() // runTag records each error in the report.
	r.Layers = LayerCount{Known: r.Layers.Known, Read: im.progress.bytesDone.Load(), Written: im.progress.written.Load()}
	for _, l := range p.layers {
		switch {
		case l.made != nil:
			r.Layers.Converted++
		case errors.As(l.fail, new(*v1.DamageError)):
			r.Layers.Failed++
		default:
			r.Layers.Remaining += max(l.source.Size, 0)
			if l.fail == nil && ctx.Err() == nil {
				// No conversion of this layer was attempted, because another layer of its image had
				// already failed. Count its bytes as skipped in the progress.
				im.progress.skipped.Add(max(l.source.Size, 0))
			}
		}
	}
	r.Finished = time.Now().UTC()
	return &r, context.Cause(ctx)
}

// runTag imports a tag and records the result in the report.
func (im *Importer) runTag(ctx context.Context, stop context.CancelCauseFunc, w *work) {
	err := im.importTag(ctx, w)
	switch {
	case err == nil:
		w.tag.Status = Imported
		im.failures.Store(0)
	case ctx.Err() != nil:
		w.tag.Reason = context.Cause(ctx).Error()
		return
	default:
		w.tag.Status, w.tag.Reason = Failed, err.Error()
		im.progress.failed.Add(1)
		if im.tooManyFailures(err) {
			stop(errStorageFailed)
		}
	}
	im.progress.tagsDone.Add(1)
}

func (im *Importer) importTag(ctx context.Context, w *work) error {
	repo, tag := splitTag(w.tag.To)
	blobs := make([]*blobState, len(w.chain))
	g, gctx := errgroup.WithContext(ctx)
	g.SetLimit(im.opt.Jobs)
	for i, l := range slices.Backward(w.chain) {
		g.Go(func() (err error) {
			if gctx.Err() != nil {
				return context.Cause(gctx)
			}
			// Use ctx instead of gctx, so that a failure of this image does not cancel the
			// conversion of a layer that other images need too.
			blobs[i], err = im.converted(ctx, l, repo)
			return err
		})
	}
	if err := g.Wait(); err != nil {
		return err
	}
	for i, b := range blobs {
		for _, warning := range b.Warnings {
			w.tag.Warnings = append(w.tag.Warnings, "layer "+w.chain[i].id[:12]+": "+warning)
		}
	}
	return im.retry(ctx, func() error { return im.publish(ctx, w.tag, repo, tag, w.chain, blobs) })
}

// publish writes the configuration, the manifest and the tag of an image.
func (im *Importer) publish(ctx context.Context, t *Tag, repo, tag string, chain []*layer, blobs []*blobState) error {
	var (
		steps  []history
		diffs  = []digest.Digest{}
		layers = []ocispec.Descriptor{}
		top    *v1.Image
		f      = im.opt.Format
	)
	for i, l := range slices.Backward(chain) {
		img, err := im.source.Image(ctx, l.id)
		if err != nil {
			return err
		}
		b := blobs[i]
		steps = append(steps, step(img, b.Empty))
		if !b.Empty {
			desc := ocispec.Descriptor{MediaType: f.layerType(), Digest: b.Digest, Size: b.Size}
			if err := im.target.link(ctx, repo, b.Digest); err != nil {
				return err
			}
			diffs, layers = append(diffs, b.DiffID), append(layers, desc)
		}
		top = img
	}
	text, warnings, err := configuration(top, diffs, steps)
	if err != nil {
		return &v1.DamageError{What: "image " + top.ID, Err: err}
	}
	config, err := im.target.put(ctx, repo, f.configType(), text)
	if err != nil {
		return err
	}
	content, err := f.manifest(config, layers)
	if err != nil {
		return err
	}
	d := digest.FromBytes(content)
	// Record that the import has created this manifest, and only then set the tag. In the opposite
	// order, a crash in between would leave a tag without that record. The next import would assume
	// that a client had pushed the tag, and would not update it.
	if err := im.saveTagState(ctx, repo, tag, t.Image, d); err != nil {
		return err
	}
	if _, err := im.target.store.PutManifest(ctx, repo, images.PutManifest{Content: content, MediaType: f.manifestType(), Tags: []string{tag}, Way: permit.Import, By: by}); err != nil {
		return fmt.Errorf("target: %w", err)
	}
	t.Manifest, t.Warnings = d, append(t.Warnings, warnings...)
	return nil
}

// saveTagState records, in the import's stored state, which manifest it is about to assign to a
// tag.
func (im *Importer) saveTagState(ctx context.Context, repo, tag, image string, d digest.Digest) error {
	var state tagState
	if _, err := im.target.load(ctx, tagStateName(repo, tag), &state); err != nil {
		return err
	}
	others := slices.DeleteFunc(state.Manifests, func(o digest.Digest) bool { return o == d })
	others = others[max(0, len(others)-maxManifests+1):]
	state = tagState{Image: image, Format: im.opt.Format, Manifests: append(others, d)}
	return im.target.save(ctx, tagStateName(repo, tag), state)
}

// retry calls the function try, and repeats the call after errors that are not permanent.
func (im *Importer) retry(ctx context.Context, try func() error) error {
	return transfer.Retry(ctx, im.pause, permanent, try)
}

// permanent reports whether a retry would fail with the same error.
func permanent(err error) bool {
	return errors.As(err, new(*v1.DamageError)) || errors.Is(err, v1.ErrNoIndexes) || errors.Is(err, images.ErrPurged) || errors.Is(err, images.ErrBlocked)
}

// tooManyFailures counts a failed tag, and reports whether the import must stop because
// maxStorageFailures consecutive tags have failed. Only storage failures count, so a permanent
// error, such as a damaged image, is ignored.
func (im *Importer) tooManyFailures(err error) bool {
	return !permanent(err) && im.failures.Add(1) >= maxStorageFailures
}

// limited is a reader that applies Options.Rate and counts progress.
type limited struct {
	ctx context.Context
	im  *Importer
	l   *layer
	r   io.Reader
}

func (r limited) Read(b []byte) (int, error) {
	if len(b) > copyBuffer {
		b = b[:copyBuffer]
	}
	n, err := r.r.Read(b)
	if err := r.im.limit.Wait(r.ctx, n); err != nil {
		return 0, err
	}
	r.l.moved += int64(n)
	r.im.progress.bytesDone.Add(int64(n))
	return n, err
}
