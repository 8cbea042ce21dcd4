package transfer

import (
	"context"
	"errors"
	"io"

	"github.com/opencontainers/go-digest"

	"github.com/elliptics-registry/elliptics-registry/internal/base/bulk"
	"github.com/elliptics-registry/elliptics-registry/internal/formats/delta"
	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/store/kv"
)

// DeltaOptions let a Copier receive a layer as its differences from a base: a similar layer that
// the target has.
type DeltaOptions struct {
	// Open requests a delta from the source, and must limit its duration.
	Open func(ctx context.Context, repository string, base, layer images.Reference) (io.ReadCloser, error)
	// Turns limits the concurrent deltas. By default, the Copier has its own.
	Turns *Turns
	// Failed is called before a layer is downloaded whole, because its delta has failed.
	Failed func(repository string, layer digest.Digest, err error)
}

// DeltaCounts say what deltas have achieved.
type DeltaCounts struct {
	SavedBytes int64 // how many fewer bytes have been read from the source
	Whole      WholeLayers
}

// WholeLayers describes the layers of at least 1 MiB that deltas have not helped with since the
// following process started, by the reason.
//
// It counts the layers that were large enough for a delta but came whole, by the reason.
type WholeLayers struct {
	NotGzip    int `json:"not_gzip"`   // in another format, such as zstd
	NoBase     int `json:"no_base"`    // the follower had no similar layer
	Dissimilar int `json:"dissimilar"` // the delta saved less than 1%
	Failed     int `json:"failed"`     // the delta failed, was declined, or got no turn
}

// DeltaCounts returns the counts since the Copier was created.
func (c *Copier) DeltaCounts() DeltaCounts {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.deltaCounts
}

func (c *Copier) countDelta(change func(*DeltaCounts)) {
	c.mu.Lock()
	defer c.mu.Unlock()
	change(&c.deltaCounts)
}

var (
	errUnusableBase = errors.New("the base is evicted, or has an unsuitable size")
	errPartlyStored = errors.New("an earlier attempt has stored a part of the layer")
)

// downloadLayer transfers a layer as a delta if it has a base, and otherwise or after a failure as
// usual. It counts the outcome.
func (r *Repository) downloadLayer(ctx context.Context, l layer, base *layer) error {
	var saved int64
	var deltaErr, err error
	if base == nil {
		_, err = r.download(ctx, l.Reference, false)
	} else {
		saved, deltaErr = r.downloadDelta(ctx, base.Digest, l.Reference)
	}
	if deltaErr != nil {
		if ctx.Err() != nil || kv.IsNoSpace(deltaErr) {
			return deltaErr
		}
		r.copier.opt.Deltas.Failed(r.to, l.Digest, deltaErr)
		var keptOutput bool
		keptOutput, err = r.download(ctx, l.Reference, true)
		if !keptOutput {
			saved = 0
		}
	}
	r.copier.countDelta(func(n *DeltaCounts) {
		n.SavedBytes += saved
		switch {
		case err != nil || saved >= l.Size/100:
		case !l.isGzip():
			n.Whole.NotGzip++
		case base == nil:
			n.Whole.NoBase++
		case deltaErr == nil:
			n.Whole.Dissimilar++
		default:
			n.Whole.Failed++
		}
	})
	return err
}

// downloadDelta tries once to transfer a layer as a delta, and returns how many bytes that has
// saved. After a break, the layer's upload keeps the output, like that of any download.
func (r *Repository) downloadDelta(ctx context.Context, base digest.Digest, layer images.Reference) (saved int64, err error) {
	stored, err := r.copier.target.Blob(ctx, r.to, base)
	if err != nil {
		return 0, err
	}
	if !stored.IsLocal() || !delta.Suits(stored.Size, layer.Size) {
		return 0, errUnusableBase
	}
	var received int64
	output, err := r.receive(ctx, layer, func(offset int64, consume func(io.Reader) error) (err error) {
		if offset > 0 {
			return errPartlyStored
		}
		received, err = r.streamDelta(ctx, stored, layer, consume)
		return err
	})
	switch {
	case err == nil:
		output = layer.Size
	case isWrongContent(err):
		output = 0
	}
	return max(output-received, 0), err
}

// streamDelta passes the rebuilt layer to consume, and returns how many bytes the source has sent.
func (r *Repository) streamDelta(ctx context.Context, base *images.Blob, layer images.Reference, consume func(io.Reader) error) (received int64, err error) {
	endTurn, err := r.copier.opt.Deltas.Turns.await(ctx, r.copier, layer.Size)
	if err != nil {
		return 0, err
	}
	defer endTurn()
	content, err := r.copier.opt.Deltas.Open(ctx, r.from, images.Reference{Digest: base.Digest, Size: base.Size}, layer)
	if err != nil {
		return 0, err
	}
	defer content.Close()
	metered := &reader{ctx: ctx, from: content, copier: r.copier}

	decoding, end := bulk.Begin(ctx, bulk.Upload)
	defer end()
	rebuilt := delta.NewReader(decoding, metered, base.Section(decoding), layer.Size)
	rebuilt.OnRest = endTurn
	err = consume(rebuilt)
	return metered.bytes, err
}

// isWrongContent reports whether the bytes that an attempt has stored were discarded.
func isWrongContent(err error) bool {
	return errors.Is(err, images.ErrDigestMismatch) || errors.Is(err, delta.ErrInvalid)
}
