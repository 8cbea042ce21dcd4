package bucket

import (
	"context"
	"time"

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

// Process lets a test take the steps of Backup.Run one by one.
type Process struct {
	*leader
	leads   bool
	renewed time.Time // when Tick last tried to take or to renew the lease
}

func NewProcess(b *Backup) *Process { return &Process{leader: newLeader(b)} }

// Round runs a round, and returns the status that it leads to. It ignores the schedule and the
// lease, like a process that was paused while it lost the lease.
func (p *Process) Round(ctx context.Context, scan bool) (Status, error) {
	kind := confirmingRound
	if scan {
		kind = fullRound
	}
	p.scheduler.run(ctx, p.scheduler.readRequests(ctx), kind)
	r := p.scheduler.report()
	p.uploads.describe(&r)
	_, err := reportRecord.Update(ctx, p.store, func(stored *report) error { *stored = p.withTerm(r); return nil })
	if err != nil {
		return Status{}, err
	}
	return readStatus(ctx, p.store, p.opt.Now())
}

// Tick does what Run would do at this moment for the lease and the rounds. It reports whether a
// round has had an outcome.
func (p *Process) Tick(ctx context.Context) (ran bool, err error) {
	if now := p.opt.Now(); now.Sub(p.renewed).Abs() >= renewInterval {
		p.renewed = now
		err = p.keepLease(ctx)
	}
	if err != nil || !p.leads || !p.scheduler.step(ctx) {
		return false, err
	}
	p.finishRound(ctx)
	return true, p.keepLease(ctx)
}

func (p *Process) keepLease(ctx context.Context) (err error) {
	if p.leads {
		lost, err := p.renew(ctx)
		p.leads = !lost
		return err
	}
	p.leads, err = p.acquireLease(ctx)
	if p.leads {
		p.leader = newLeader(p.Backup)
	}
	return err
}

// Leads reports whether the process believes that Tick holds the lease.
func (p *Process) Leads() bool { return p.leads }

// ReadStatus is like the function of that name, with the process's clock.
func (p *Process) ReadStatus(ctx context.Context) (Status, error) {
	return readStatus(ctx, p.store, p.opt.Now())
}

var RequestLastRound = requestLastRound

func (s Status) AnswersStop(request uint64) (bool, error) { return s.answers(s.stop, request) }

// Upload makes one attempt to upload a blob, and reports whether a blob was waiting.
func (p *Process) Upload(ctx context.Context, large bool) bool {
	queue := smallQueue
	if large {
		queue = largeQueue
	}
	found, _ := p.uploads.uploadNext(ctx, queue)
	return found
}

// UploadLarge uploads the large blobs until ctx ends.
func (p *Process) UploadLarge(ctx context.Context) { p.uploads.work(ctx, largeQueue) }

func (p *Process) SweepDue() bool { return p.scheduler.publisher.sweepDue }

func (p *Process) Sweep(ctx context.Context) error { return p.sweep(ctx) }

func RequestSync(ctx context.Context, store *images.Store) (uint64, error) {
	return state.RequestSync(ctx, store)
}

func (s Status) Answers(request uint64) (bool, error) { return s.answers(s.sync, request) }

// SetMaxResident lowers MaxResident.
func (b *Backup) SetMaxResident(size int64) { b.maxResident = size }

// Evict runs a pass of the evictor.
func (p *Process) Evict(ctx context.Context) error { return p.scheduler.evictor.Pass(ctx) }

// WantsRound reports whether the evictor has asked for a round since the last call.
func (p *Process) WantsRound() bool { return p.scheduler.evictor.WantsRound() }

// Stop does what Finish and Run do when a server stops after a successful round.
func (p *Process) Stop(ctx context.Context) {
	close(p.stopping)
	p.markStop(ctx)
}

func (p *Process) CheckDue() bool { return p.isCheckDue() }

func (p *Process) CheckInventory(ctx context.Context) error { return p.checkInventory(ctx) }

// Inventory returns a pointer that changes whenever the rounds pause to list the bucket.
func (p *Process) Inventory() any { return p.scheduler.publisher.inventory }
