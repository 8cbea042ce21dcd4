package bucket

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math"
	"slices"
	"sync/atomic"
	"time"

	"github.com/elliptics-registry/elliptics-registry/internal/bucket/evict"
	"github.com/elliptics-registry/elliptics-registry/internal/bucket/layout"
	"github.com/elliptics-registry/elliptics-registry/internal/bucket/state"
	"github.com/elliptics-registry/elliptics-registry/internal/images/contents"
	"github.com/elliptics-registry/elliptics-registry/internal/store/kv"
)

// publisher writes snapshots to the bucket, detects when all of their blobs have been uploaded, and
// deletes expired snapshots. It caches its view of the bucket in memory. The method forget can
// discard that cache at any time.
type publisher struct {
	*Backup
	uploads *uploader

	// state is the backup's stored state, as loaded at the start of the round and changed by the
	// round.
	state *state.Record[state.State]
	// serving holds the numbers of the sync request and the stop request (for a final backup) that
	// the publisher has most recently taken on. Each new checkpoint carries these numbers, which
	// tells the requesters that their data is backed up.
	serving requests

	inventory    *inventory // nil if the bucket must be listed again
	contents     *contents.Table
	readingBegan time.Time // when the scans last began to read the whole registry
	// hourlyDue makes the next scan also read the data that is normally backed up only once an
	// hour, such as pull times and scan findings.
	hourlyDue  bool
	hourlyRead time.Time              // when a scan last read the hourly data
	parts      map[string]layout.Part // the catalog parts that a new snapshot can reuse, by fingerprint
	// head names the last snapshot that the publisher has written. It is zero until the publisher
	// has checked that no new sweep threatens that snapshot's objects (see publish).
	head         layout.Name
	headParts    []layout.Part
	headSettings *layout.Settings
	problems     int       // the number of items that the snapshot in head could not include (Snapshot.Problems)
	waiting      []pending // the snapshots whose uploads have not finished, oldest first

	history    *layout.History // the last listing of the snapshots
	sweepDue   bool
	cleanupErr error // the error of the last attempt to delete expired snapshots

	comparisons map[string]*comparison // by the branch of the rival
	differences []Difference
	owner       inquiry
}

// pending is the checkpoint of a snapshot that has been written, but whose blobs may still be
// uploading. scan is the number of the scan that produced the checkpoint. The publisher stores the
// checkpoint once all blobs that were queued up to that scan have been uploaded.
type pending struct {
	state.Checkpoint
	scan uint64
}

const (
	// maxWaiting limits how many snapshots the publisher tracks while they wait for their uploads.
	// The limit is rarely reached, because expired snapshots are removed from that list.
	maxWaiting = 1000
	// maxProblems limits the length of the Problems lists in the backup's stored state. These lists
	// name the data that could not be backed up or recovered.
	maxProblems = 20
	// relistAfter is the maximum age of the inventory. It is reached only if the daily check has
	// not succeeded.
	relistAfter = checkInterval + 2*time.Hour
)

// outdatedError means that the publisher's cached view of the bucket or of the stored state was
// stale, so the round must be repeated. The error is reported only if it recurs.
type outdatedError string

func (e outdatedError) Error() string { return string(e) }

const (
	errBucketChanged  outdatedError = "the bucket keeps changing; check that no other process writes to its prefix"
	errStateChanged   outdatedError = "another process keeps changing the state of the backup; check the clocks of the machines"
	errContentChanged outdatedError = "manifests or blobs keep becoming unreadable during the backup; run repair"
)

func newPublisher(b *Backup) *publisher {
	evictAbove, maxPause := b.maxResident, evictRetry
	if b.opt.Local == 0 {
		evictAbove, maxPause = math.MaxInt64, time.Minute
	}
	return &publisher{Backup: b, uploads: newUploader(newBlobWriter(b.store, b.bucket, b.partSize), evictAbove, maxPause)}
}

func (p *publisher) newEvictor() *evict.Evictor {
	return evict.New(p.store, p.bucket, p.uploads, evict.Options{
		Local: p.opt.Local, MaxResident: p.maxResident, Shortage: p.opt.Shortage, Free: p.opt.Free, Now: p.opt.Now,
	})
}

// forget discards the cached inventory and catalog, so that the next round lists the bucket and
// reads the whole registry.
func (p *publisher) forget() {
	p.inventory = nil
	p.uploads.use(nil)
	p.rescan()
}

// rescan makes the next round read the whole registry.
func (p *publisher) rescan() {
	p.contents = nil
	p.head = layout.Name{}
	p.waiting = nil
}

// run performs a backup round, and reports whether it has contacted the bucket. It repeats the
// round if the publisher's cached data turns out to be stale. If kind is confirmingRound, the round
// normally only checks which uploads have finished. However, it also scans the registry if p.head
// is zero, because there is then no snapshot to confirm.
func (p *publisher) run(ctx context.Context, requested requests, kind roundKind) (contacted bool, err error) {
	if err := p.CheckStart(ctx, startupPeriod); err != nil {
		return true, err
	}
	for range 4 {
		contacted, err = p.round(ctx, requested, kind)
		if _, outdated := errors.AsType[outdatedError](err); !outdated {
			break
		}
	}
	if contacted {
		p.compareRivals(ctx)
		_ = p.inquire(ctx) // The next round tries again.
	}
	return contacted || err != nil, err
}

func (p *publisher) round(ctx context.Context, requested requests, kind roundKind) (contacted bool, err error) {
	if err := p.begin(ctx, requested); err != nil {
		return false, err
	}
	if p.inventory == nil {
		if err := p.connect(ctx); err != nil {
			return true, err
		}
	}
	before := p.head
	if kind != confirmingRound || p.head.IsZero() {
		if err := p.capture(ctx); err != nil {
			return true, err
		}
	}
	if kind == earlyRound && p.head == before {
		return false, nil
	}
	return true, p.confirm(ctx)
}

// confirm finishes a round. It lists the snapshots to check that this registry still owns the
// bucket and that its last snapshot exists. It then records the newest snapshot whose blobs have
// all been uploaded, and deletes the expired snapshots.
func (p *publisher) confirm(ctx context.Context) error {
	if err := p.observe(ctx); err != nil {
		return err
	}
	if !p.history.Has(p.head) { // The bucket was emptied or replaced.
		p.forget()
		return errBucketChanged
	}
	if err := p.advance(ctx); err != nil {
		return err
	}
	if s := &p.state.Value; p.opt.Local > 0 && !s.Evicts {
		s.Evicts = true
		if err := p.save(ctx); err != nil {
			return err
		}
	}
	p.cleanupErr = p.expire(ctx)
	return nil
}

// begin loads the state, and discards the cached listings if they may be outdated.
func (p *publisher) begin(ctx context.Context, requested requests) error {
	current, err := state.Load(ctx, p.store)
	if err != nil {
		return err
	}
	if p.state == nil || p.state.Timestamp() != current.Timestamp() || p.uploads.isOlderThan(relistAfter, p.opt.Now()) {
		p.forget()
	}
	p.state = current
	if requested.stop != p.serving.stop {
		p.serving.stop = requested.stop
		p.hourlyDue = true
		p.uploads.retryNow()
	}
	// A sync verifies the backup from scratch, so it discards all cached data. A new sync request
	// waits until the running sync has finished. Otherwise, frequent requests could restart the
	// verification forever.
	if requested.sync != p.serving.sync && !p.isServing() {
		p.serving.sync = requested.sync
		p.forget()
		p.uploads.forgetCorrupt()
		p.comparisons = nil
	}
	return checkWriter(&current.Value)
}

// isServing reports whether a request from Sync is still in progress: its snapshot has been
// written, but some blobs have not been uploaded yet.
func (p *publisher) isServing() bool {
	return len(p.waiting) > 0 && p.serving.sync > p.state.Value.Synced.Request
}

// save stores the state, provided that no other process has changed it since the round began.
func (p *publisher) save(ctx context.Context) error {
	err := p.state.Save(ctx)
	if errors.Is(err, kv.ErrStale) {
		return errStateChanged // The next round reloads the state, and discards its cached view of the bucket.
	}
	return err
}

// connect checks that the registry may write to the bucket, and lists the bucket.
func (p *publisher) connect(ctx context.Context) error {
	s := &p.state.Value
	id, written, err := identify(ctx, p.bucket, s)
	if errors.Is(err, ErrForeign) && p.state.IsDamaged() {
		// Only the operator knows whether this is the original registry, or an outdated copy.
		return fmt.Errorf(`the record of this registry's backup is damaged; if %s is its bucket, run "repair", and then "bucket claim --take-over"`, p.bucket)
	}
	if err != nil {
		return err
	}
	if s.ID != id || s.URL != p.bucket.String() || s.Branch == "" {
		// The registry has not used this bucket before, so discard the checkpoint. Even if the
		// bucket is a copy of the previous one, the copy may be incomplete.
		s.ID = id
		s.URL = p.bucket.String()
		s.Synced = state.Checkpoint{}
		if s.Branch == "" {
			s.Branch = newBranch(p.bucket)
		}
		if err := p.save(ctx); err != nil {
			return err
		}
	}
	if !written {
		if err := p.bucket.SetID(ctx, id); err != nil {
			return err
		}
	}
	if err := p.observe(ctx); err != nil {
		return err
	}
	began := p.opt.Now()
	inv, err := listInventory(ctx, p.bucket)
	if err != nil {
		return err
	}
	// Make quarantined blobs readable again if their objects have reappeared in the bucket.
	// Otherwise, the backup would find these objects and report the blobs as backed up, while
	// clients still could not pull the blobs.
	if err := p.newEvictor().LiftQuarantines(ctx, inv.has); err != nil {
		return err
	}
	p.parts = make(map[string]layout.Part)
	last, err := p.lastParts(ctx)
	if err != nil {
		return err
	}
	for _, part := range last {
		if inv.parts[part.Key] == part.Size {
			p.parts[part.Fingerprint] = part
		}
	}
	p.inventory = inv
	p.readingBegan = began
	inv.listed = began
	inv.parts = nil
	p.uploads.use(inv)
	return nil
}

// lastParts returns the catalog parts of the registry's newest snapshot. If the registry's branch
// has no snapshot yet, it uses the snapshot from which the branch continues. Reusing these parts
// avoids uploading the whole catalog again after a restart or a restore.
func (p *publisher) lastParts(ctx context.Context) ([]layout.Part, error) {
	s := &p.state.Value
	var name layout.Name
	if own := p.history.Of(s.Branch); len(own) > 0 {
		name = own[len(own)-1].Name
	} else if len(s.Ancestors) > 0 {
		name = s.Ancestors[len(s.Ancestors)-1]
	}
	if !p.history.Has(name) {
		return nil, nil
	}
	last, err := p.bucket.ReadSnapshot(ctx, name)
	if errors.Is(err, layout.ErrDamaged) || errors.Is(err, layout.ErrExpired) {
		return nil, nil
	}
	if err != nil {
		return nil, err
	}
	return last.Parts, nil
}

func newBranch(b *layout.Bucket) string { return b.NewID()[:12] }

// observe lists the snapshots, and checks for three events: another registry has taken over the
// bucket, another registry has written to this registry's branch, or snapshots have disappeared.
// After any of these events, it updates the stored state, and returns an error that ends the round.
func (p *publisher) observe(ctx context.Context) error {
	h, err := p.bucket.History(ctx)
	if err != nil {
		return err
	}
	s := &p.state.Value
	emptied := p.history != nil && hasLostNewest(p.history, h, s.Branch)
	p.history = h
	by := s.Successor(h)
	switch {
	case by != s.SupersededBy:
		s.SupersededBy = by
	case by != "":
		p.forget()
		return cmp.Or(p.protectEvicted(ctx), errSuperseded)
	case s.Behind && s.IsShared(h):
		p.forget()
		return errBehind
	case s.Behind: // The registry has moved to another prefix, or the newer snapshots are gone.
		s.CatchUp()
	case s.IsShared(h):
		p.opt.Logger.Warn("another copy of this registry has written to the bucket; continuing on a new branch", "branch", s.Branch)
		s.StartBranch(newBranch(p.bucket), h)
	case emptied, !s.Synced.Snapshot.IsZero() && !h.Has(s.Synced.Snapshot):
		s.Synced = state.Checkpoint{}
	default:
		p.answerRollCalls(ctx)
		return nil
	}
	p.forget()
	if err := p.save(ctx); err != nil {
		return err
	}
	return errBucketChanged
}

// hasLostNewest reports whether the newest snapshot of a branch has disappeared between two
// listings.
func hasLostNewest(before, after *layout.History, branch string) bool {
	own := before.Of(branch)
	return len(own) > 0 && !after.Has(own[len(own)-1].Name)
}

// capture scans the registry. It publishes a snapshot if anything has changed, and at least once an
// hour even without a change.
func (p *publisher) capture(ctx context.Context) error {
	if p.contents == nil {
		p.contents = contents.New(p.store, contents.Options{
			Salt: p.state.Value.ID, Need: p.uploads.need, Tokens: p.opt.Tokens, PartSize: p.catalogPart,
			Saved: state.ReadSaved(p.store, p.bucket), Sequential: p.bucket.Parallel == 1,
		})
	}
	began, scan := p.opt.Now(), p.uploads.beginScan()
	// Some data, such as pull times, is normally read only for the first snapshot of each hour. The
	// last condition is a fallback: if a new hour begins between a scan and the writing of its
	// snapshot, that snapshot becomes the hour's first without having read the data.
	if p.hourlyDue || p.state.Value.IsHourOver(began) || began.Sub(p.hourlyRead) > time.Hour {
		p.contents.RefreshHourly()
		p.hourlyRead = began
	}
	if err := p.scan(ctx, began); err != nil {
		return err
	}
	p.hourlyDue = false
	parts, problems := p.contents.Parts(), p.contents.Problems()
	unchanged := slices.EqualFunc(parts, p.headParts, func(a *contents.Part, b layout.Part) bool { return a.Fingerprint == b.Fingerprint })
	settings, err := p.settings(ctx)
	if err != nil {
		return err
	}
	if !unchanged || p.head.IsZero() || len(problems) != p.problems || settings != p.headSettings || p.state.Value.IsHourOver(began) {
		if err := p.publish(ctx, parts, settings); err != nil {
			return err
		}
	}
	p.uploads.setPublished(p.state.Value.Branch, scan, p.head, p.headParts)
	next := pending{scan: scan, Checkpoint: state.Checkpoint{
		Snapshot: p.head, Time: began, Request: p.serving.sync, Stop: p.serving.stop,
		Problems: slices.Clone(problems[:min(len(problems), maxProblems)]), ProblemCount: len(problems),
	}}
	if last := len(p.waiting) - 1; last >= 0 && (p.waiting[last].Snapshot == p.head || last == maxWaiting) {
		p.waiting = p.waiting[:last]
	}
	p.waiting = append(p.waiting, next)
	return nil
}

// publish writes a snapshot with the result of the last scan. It then lists the sweeps, and fails
// if a new one may have condemned an object that the snapshot needs. That sweep may have missed the
// new snapshot, and may therefore delete the object.
func (p *publisher) publish(ctx context.Context, parts []*contents.Part, settings *layout.Settings) (err error) {
	s := &p.state.Value
	snapshot := &layout.Snapshot{Time: p.opt.Now().UTC(), Complete: s.Complete, Kinds: p.contents.Kinds(), Problems: len(p.contents.Problems())}
	snapshot.Manifests, snapshot.Tags = p.contents.Count()
	snapshot.Attended = p.opt.Server
	snapshot.Settings = settings
	noteRecovery(snapshot, s.Recovery)
	if p.opt.Marker != nil {
		marker, err := p.opt.Marker(ctx)
		if err != nil {
			return err
		}
		snapshot.Marker = &marker
	}
	if snapshot.Parts, err = p.writeParts(ctx, parts); errors.Is(err, contents.ErrChanged) {
		return errContentChanged
	} else if err != nil {
		return err
	}
	// Choose the snapshot's name, and save it in the state before writing the snapshot. The save
	// fails if another process has reserved a name since this round began. This guarantees that a
	// snapshot with a higher sequence number comes from a later scan of the registry.
	name := s.Reserve(p.bucket.NewID(), p.opt.Now(), p.history)
	if err := p.save(ctx); err != nil {
		return err
	}
	snapshot.Lineage = s.Lineage
	p.head = layout.Name{}
	if err := p.bucket.WriteSnapshot(ctx, name, snapshot); err != nil {
		return err
	}
	sweeps, err := p.bucket.Sweeps(ctx)
	if err != nil {
		return err
	}
	if !p.inventory.knows(sweeps) && !p.applyOwnSweep(sweeps, snapshot.Parts) {
		p.forget()
		return errBucketChanged
	}
	p.head = name
	p.headParts = snapshot.Parts
	p.headSettings = settings
	p.problems = snapshot.Problems
	p.inventory.sweeps = sweeps
	return nil
}

// writeParts uploads the parts of the catalog that the bucket lacks, and returns the locations of
// all parts. If it fails, the next call reuses the parts that were already uploaded.
func (p *publisher) writeParts(ctx context.Context, parts []*contents.Part) ([]layout.Part, error) {
	written := make([]layout.Part, len(parts))
	var missing []int
	for i, part := range parts {
		written[i] = p.parts[part.Fingerprint]
		if written[i].Key == "" {
			missing = append(missing, i)
		}
	}
	var hasChanged atomic.Bool
	err := p.bucket.Each(ctx, len(missing), func(ctx context.Context, n int) error {
		i := missing[n]
		lines, err := p.contents.Lines(ctx, parts[i])
		if errors.Is(err, contents.ErrChanged) {
			hasChanged.Store(true) // Continue, so that one more scan handles all such manifests.
			return nil
		}
		if err != nil {
			return err
		}
		part, err := p.bucket.WritePart(ctx, parts[i].Kind, parts[i].Fingerprint, lines)
		if err == nil {
			written[i] = part
		}
		return err
	})
	clear(p.parts)
	for _, part := range written {
		p.parts[part.Fingerprint] = part
	}
	if err == nil && hasChanged.Load() {
		err = contents.ErrChanged
	}
	return written, err
}

// advance finds the newest snapshot whose blobs have all been uploaded, and stores it as the point
// up to which the registry is backed up.
func (p *publisher) advance(ctx context.Context) error {
	done, lost := p.uploads.progress()
	if lost {
		p.rescan()
		return errContentChanged
	}
	s, advanced := &p.state.Value, false
	for ; len(p.waiting) > 0 && p.waiting[0].scan <= done; p.waiting = p.waiting[1:] {
		switch c := p.waiting[0].Checkpoint; {
		case !p.history.Has(c.Snapshot):
		case p.canExtendInMemory(s.Synced, c):
			p.extended.Store(&extension{From: s.Synced.Time, To: c.Time})
		default:
			s.Synced = c
			advanced = true
			if c.ProblemCount == 0 {
				s.Complete = c.Snapshot
			}
		}
	}
	if !advanced {
		return nil
	}
	return p.save(ctx)
}

// expire deletes old snapshots, and finds out whether a sweep is due.
func (p *publisher) expire(ctx context.Context) error {
	s := &p.state.Value
	p.sweepDue = false
	if p.opt.History == 0 || len(p.history.Open()) != 1 || s.Synced.Snapshot.IsZero() {
		return nil
	}
	if s.HistoryUnknown {
		if p.opt.HistoryIsDefault {
			return nil
		}
		s.HistoryUnknown = false
		if err := p.save(ctx); err != nil {
			return err
		}
	}
	for _, name := range p.history.Expired(s.Branch, p.opt.History, s.Synced.Snapshot, s.Complete) {
		// Remove the snapshot from p.waiting first, so that it can never be reported as backed up.
		// This is necessary even if the DELETE fails, because the server may still execute it
		// later.
		p.waiting = slices.DeleteFunc(p.waiting, func(w pending) bool { return w.Snapshot == name })
		if err := p.bucket.Delete(ctx, name.Key()); err != nil {
			return err
		}
	}
	// This point is reached only if the deletions above have succeeded. A bucket that refuses
	// deletions must not be swept: each sweep would add a list of condemned keys, and could never
	// delete the earlier lists.
	p.sweepDue = isSweepDue(p.inventory.sweeps, p.history)
	return nil
}
