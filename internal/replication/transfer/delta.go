package transfer

import (
	"context"
	"errors"
	"io"
	"sync"

	"github.com/opencontainers/go-digest"
	"golang.org/x/sync/semaphore"

	"github.com/elliptics-registry/elliptics-registry/internal/base/bulk"
	"github.com/elliptics-registry/elliptics-registry/internal/formats/delta"
	"github.com/elliptics-registry/elliptics-registry/internal/images"
)

// DeltaOptions let a Copier receive a layer as its differences from a base: a similar layer that
// the target has. A Copier receives one delta at a time, so that it does not make the source busy.
type DeltaOptions struct {
	// Open requests a delta from the source, and must limit its duration.
	Open func(ctx context.Context, repository string, base, layer images.Reference) (io.ReadCloser, error)
	// Turns, if not nil, also limits the concurrent deltas of all Copiers that share it.
	Turns *semaphore.Weighted
	// Failed is called before a layer is downloaded whole, because its delta has failed.
	Failed func(repository string, layer digest.Digest, err error)
}

var (
	errUnusableBase = errors.New("the base is evicted, or has an unsuitable size")
	errPartlyStored = errors.New("an earlier attempt has stored a part of the layer")
)

// SavedBytes returns how many fewer bytes have been read from the source because of deltas.
func (c *Copier) SavedBytes() int64 { return c.savedBytes.Load() }

// downloadDelta tries once to transfer a layer as a delta. After a break, the layer's upload keeps
// the output, like that of any download.
func (r *Repository) downloadDelta(ctx context.Context, base, layer images.Reference) error {
	stored, err := r.copier.target.Blob(ctx, r.to, base.Digest)
	if err != nil {
		return err
	}
	if !stored.IsLocal() || !delta.Suits(stored.Size, layer.Size) {
		return errUnusableBase
	}
	var saved int64
	_, err = r.receive(ctx, layer, func(offset int64, consume func(io.Reader) error) error {
		if offset > 0 {
			return errPartlyStored
		}
		received, err := r.streamDelta(ctx, stored, layer, consume)
		saved = max(0, layer.Size-received)
		return err
	})
	if err == nil {
		r.copier.savedBytes.Add(saved)
	}
	return err
}

// streamDelta passes the rebuilt layer to consume, and returns how many bytes the source has sent.
func (r *Repository) streamDelta(ctx context.Context, base *images.Blob, layer images.Reference, consume func(io.Reader) error) (received int64, err error) {
	endTurn, err := r.copier.awaitDeltaTurn(ctx)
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

// awaitDeltaTurn returns a function that ends the turn, and may be called repeatedly.
func (c *Copier) awaitDeltaTurn(ctx context.Context) (end func(), err error) {
	if err := c.deltaTurn.Acquire(ctx, 1); err != nil {
		return nil, err
	}
	if err := c.opt.Deltas.Turns.Acquire(ctx, 1); err != nil {
		c.deltaTurn.Release(1)
		return nil, err
	}
	return sync.OnceFunc(func() {
		c.opt.Deltas.Turns.Release(1)
		c.deltaTurn.Release(1)
	}), nil
}
