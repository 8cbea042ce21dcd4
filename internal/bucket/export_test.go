package bucket

import (
	"context"

	"github.com/elliptics-registry/elliptics-registry/internal/bucket/evict"
	"github.com/elliptics-registry/elliptics-registry/internal/bucket/state"
	"github.com/elliptics-registry/elliptics-registry/internal/images"
)

const (
	Interval   = interval
	EvictRetry = evictRetry
)

// SetSizes sets the bytes in a part of an upload, and the entries in a part of the catalog.
func (b *Backup) SetSizes(uploadPart int64, catalogPart int) {
	b.partSize, b.catalogPart = uploadPart, catalogPart
}

// Process lets a test take the steps of Backup.Run one by one. It ignores the lease.
type Process struct {
	p *publisher
	e *evict.Evictor
}

func NewProcess(b *Backup) *Process {
	p := newPublisher(b)
	return &Process{p, p.newEvictor()}
}

// Round runs a round, and returns the status that it leads to.
func (p *Process) Round(ctx context.Context, capture bool) (Status, error) {
	request, err := state.LastRequest(ctx, p.p.store)
	if err != nil {
		return Status{}, err
	}
	r := p.p.describe(request, p.p.run(ctx, request, capture))
	if p.p.cleanupErr != nil {
		r.CleanupError = p.p.cleanupErr.Error()
	}
	p.p.uploads.describe(&r)
	p.p.opt.Exclusive = true
	if err := p.p.writeReport(ctx, r, true); err != nil {
		return Status{}, err
	}
	return readStatus(ctx, p.p.store, p.p.opt.Now())
}

// Upload makes one attempt to upload a blob, and reports whether a blob was waiting.
func (p *Process) Upload(ctx context.Context, large bool) bool {
	queue := smallQueue
	if large {
		queue = largeQueue
	}
	found, _ := p.p.uploads.uploadNext(ctx, queue)
	return found
}

// UploadLarge uploads the large blobs until ctx ends.
func (p *Process) UploadLarge(ctx context.Context) { p.p.uploads.work(ctx, largeQueue) }

func (p *Process) SweepDue() bool { return p.p.sweepDue }

func (p *Process) Sweep(ctx context.Context) error { return p.p.sweep(ctx) }

func RequestSync(ctx context.Context, store *images.Store) (uint64, error) {
	return state.RequestSync(ctx, store)
}

func (s Status) Answers(request uint64) (bool, error) { return s.answers(request) }

// SetMaxResident lowers MaxResident.
func (b *Backup) SetMaxResident(size int64) { b.maxResident = size }

// Evict runs a pass of the evictor.
func (p *Process) Evict(ctx context.Context) error { return p.e.Pass(ctx) }

// WantsRound reports whether the evictor has asked for a round since the last call.
func (p *Process) WantsRound() bool { return p.e.WantsRound() }
