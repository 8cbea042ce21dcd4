package importer

import (
	"cmp"
	"context"
	"errors"
	"runtime/debug"
	"sync"

	"github.com/opencontainers/go-digest"

	"github.com/elliptics-registry/elliptics-registry/internal/config/policy"
	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/images/gc"
	"github.com/elliptics-registry/elliptics-registry/internal/images/permit"
	"github.com/elliptics-registry/elliptics-registry/internal/store/kv"
)

// rehearsal is a copy-on-write view of the target, to which a dry run adds its manifests and tags,
// but no blobs. Retention rules are previewed on that view.
type rehearsal struct {
	scratch *images.Store

	mu        sync.Mutex
	blobSizes map[digest.Digest]int64 // as the added manifests state them
	tagged    map[string]bool         // the repositories that have received a tag
	err       error                   // the first failure
}

// maxRehearsalBytes leaves most of the runtime's memory limit to the import and to the previews.
func maxRehearsalBytes() int64 { return debug.SetMemoryLimit(-1) / 4 }

// rehearse adds the source's given repositories to a copy-on-write view of the target.
func (im *Importer) rehearse(ctx context.Context, scratch *images.Store, repositories []string) (*rehearsal, error) {
	scratch.SetRules(nil) // A dry run checks neither quotas nor immutable tags.
	opt := im.opt
	opt.DryRun = true
	opt.Verify = false
	dry := newImporter(im.actor.Way, im.source, im.content, im.target, opt) // Its report is discarded.
	dry.selection = im.selection
	dry.salvage = im.salvage
	dry.origins = im.origins
	dry.listings = im.listings
	dry.rehearsal = &rehearsal{scratch: scratch, blobSizes: make(map[digest.Digest]int64), tagged: make(map[string]bool)}
	err := dry.each(ctx, repositories, dry.repository)
	return dry.rehearsal, cmp.Or(err, dry.rehearsal.failure())
}

// addManifest adds a manifest that the target lacks.
func (h *rehearsal) addManifest(ctx context.Context, repository string, m images.PutManifest, references []images.Reference) {
	if err := h.put(ctx, repository, m); err != nil {
		h.fail(err)
		return
	}
	h.mu.Lock()
	defer h.mu.Unlock()
	for _, ref := range references {
		if !ref.Manifest && !ref.Optional {
			h.blobSizes[ref.Digest] = ref.Size
		}
	}
}

func (h *rehearsal) setTag(ctx context.Context, repository string, t tag) {
	m, err := h.scratch.Manifest(ctx, repository, t.digest)
	if err == nil {
		err = h.put(ctx, repository, images.PutManifest{
			Content: m.Content, MediaType: m.MediaType, Digest: t.digest, Tags: []string{t.name}, Pushed: t.pushed, IsPushedExact: t.isPushedExact, Rank: t.rank,
		})
	}
	h.fail(err)
	h.mu.Lock()
	defer h.mu.Unlock()
	h.tagged[repository] = true
}

func (h *rehearsal) markPulled(ctx context.Context, repository string, manifests []digest.Digest) {
	h.fail(h.scratch.MarkPulled(ctx, repository, manifests...))
}

func (h *rehearsal) put(ctx context.Context, repository string, m images.PutManifest) error {
	if err := h.failure(); errors.Is(err, kv.ErrOverlayFull) {
		return err
	}
	m.Way = permit.FileImport // The dry run has already skipped what is blocked.
	m.By = Actor
	m.Imported = true
	m.Origin = Actor // Only a mirrored manifest may lack its blobs.
	_, err := h.scratch.PutManifest(ctx, repository, m)
	return err
}

func (h *rehearsal) fail(err error) {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.err = cmp.Or(h.err, err)
}

// failure returns the error that has made the rehearsal incomplete, or nil.
func (h *rehearsal) failure() error {
	h.mu.Lock()
	defer h.mu.Unlock()
	return h.err
}

// preview evaluates rules on the rehearsal. Call it after the dry run has made all its changes.
func (h *rehearsal) preview(rules *policy.Rules) *gc.Preview {
	preview := gc.New(h.scratch, gc.Options{}).PreviewRetention(rules)
	preview.PlannedBlobs = h.blobSizes
	return preview
}
