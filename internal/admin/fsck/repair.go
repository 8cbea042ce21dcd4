package fsck

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/elliptics-registry/elliptics-registry/internal/backend"
	"github.com/elliptics-registry/elliptics-registry/internal/store/check"
	"github.com/elliptics-registry/elliptics-registry/internal/store/format"
	"github.com/elliptics-registry/elliptics-registry/internal/store/kv"
)

const (
	problemIncomplete check.Problem = "incomplete image"

	remedyNoBucket   = `if the bucket is gone or stays unreadable, run "scrub --accept-loss" and "fsck --repair" without it`
	remedyRefused    = `run repair again later or, if the bucket refuses that copy permanently, run "scrub --accept-loss"`
	remedyDryRun     = "run repair without --dry-run"
	remedyAcceptLoss = "bring back the images that you need, and then run repair --accept-loss"
	remedyPushAgain  = "push the images that need it again, or delete them and run garbage-collect --now"
)

// maxRounds limits the rounds of a repair. One repair can enable another: for example, a restored
// link reveals that its blob is lost.
const maxRounds = 4

// Repair runs all repairs that lose no data. If Options.Consent permits, it then discards the
// data that is still unreadable. Registries may keep running.
//
// It works in rounds of Scrub and Fsck, until a round repairs nothing. Only the first round reads
// all content. The report has the repairs of all rounds, the problems that the last round has left,
// and the images that cannot be pulled. After an error, it has the findings so far.
func Repair(ctx context.Context, s *backend.Storage, opt Options) (*Report, error) {
	r := &repair{storage: s, opt: opt}
	r.report = Report{Command: "repair", DryRun: opt.DryRun, Begun: time.Now().UTC(), Problems: make(map[check.Problem]int), Findings: []check.Finding{}}
	err := r.run(ctx)
	r.reportLeft()
	r.report.Complete = err == nil
	r.report.Ended = time.Now().UTC()
	return &r.report, err
}

type repair struct {
	storage *backend.Storage
	opt     Options
	report  Report

	left     []check.Finding // the first maxFindings problems that the current round has left
	chunks   chunkFilter
	lost     *lostImages
	lastStep *Report // nil in a dry run
	// bucketErr is why the backup could not be searched.
	bucketErr error
	// healErr is why the current round could not fetch a blob that the bucket may have.
	healErr error
}

func (r *repair) awaitsBucket() bool { return r.bucketErr != nil || r.healErr != nil }

func (r *repair) run(ctx context.Context) error {
	if err := r.runRounds(ctx); err != nil {
		return err
	}
	if err := r.findUnlisted(ctx); err != nil {
		return err
	}
	// Nothing is given up while the bucket may have a copy.
	discards := r.opt.acceptsLoss() && !r.opt.DryRun && !r.awaitsBucket()
	if discards && len(r.left) > 0 {
		opt := r.stepOptions()
		opt.Consent = r.opt.Consent
		opt.usesReserve = true
		if err := r.runStep(ctx, Scrub, opt); err != nil {
			return err
		}
		if err := r.runRounds(ctx); err != nil {
			return err
		}
	}
	if err := r.nameImages(ctx, discards); err != nil {
		return err
	}
	if r.bucketErr != nil {
		return fmt.Errorf("cannot look for lost images in the bucket, so nothing was discarded: %w; %s", r.bucketErr, remedyNoBucket)
	}
	if r.healErr != nil {
		return fmt.Errorf("cannot fetch a damaged layer from the bucket, so the repair is unfinished: %w; %s", r.healErr, remedyRefused)
	}
	return forgetFindings(ctx, r.storage.Store(), r.opt)
}

func (r *repair) runRounds(ctx context.Context) error {
	for range maxRounds {
		before := r.report.Repaired
		if err := r.runRound(ctx); err != nil {
			return err
		}
		if r.report.Repaired == before {
			return nil
		}
	}
	return nil
}

func (r *repair) runRound(ctx context.Context) error {
	isFirst := r.lost == nil
	opt := r.stepOptions()
	// Scrub lifts the quarantine of content whose checksums are valid, even if its digest is wrong.
	opt.Digests = isFirst || slices.ContainsFunc(r.left, func(f check.Finding) bool { return f.Problem == check.WrongDigest })
	r.left = nil
	r.healErr = nil
	if err := r.runStep(ctx, Scrub, opt); err != nil {
		return err
	}
	r.chunks.isComplete = true
	// This must precede Fsck, which drops the names of lost records, and makes damaged lists look
	// intact.
	if isFirst {
		if err := r.recoverImages(ctx); err != nil {
			return err
		}
	}
	if r.bucketErr != nil {
		// Fsck would end a pending loss, and the next run would not search the bucket.
		loss, err := r.storage.Store().PendingLoss(ctx)
		if err != nil {
			return err
		}
		if !loss.IsZero() {
			return nil
		}
	}
	opt.usesReserve = true
	return r.runStep(ctx, Fsck, opt)
}

func (r *repair) stepOptions() Options {
	opt := r.opt
	opt.Consent = check.NoConsent
	opt.isRepairStep = true
	opt.chunks = &r.chunks
	opt.Found = func(f check.Finding) {
		if f.Repaired {
			r.add(f)
		} else if len(r.left) < maxFindings {
			r.left = append(r.left, f)
		}
	}
	return opt
}

// runStep runs Scrub or Fsck, and records the run for the status, as the commands do.
func (r *repair) runStep(ctx context.Context, step func(context.Context, *backend.Storage, Options) (*Report, error), opt Options) error {
	result, err := step(ctx, r.storage, opt)
	if result == nil {
		return err
	}
	r.report.Records = result.Records
	r.report.Bytes = result.Bytes
	r.report.Read += result.Read
	r.report.Unreachable = result.Unreachable
	r.report.Evicted = result.Evicted
	r.healErr = cmp.Or(r.healErr, result.healErr)
	if err != nil {
		return err
	}
	if opt.DryRun {
		return nil
	}
	r.lastStep = result
	r.saveLastStep(ctx)
	return nil
}

func (r *repair) saveLastStep(ctx context.Context) {
	if err := SaveLastRun(kv.UseReserve(ctx), r.storage, r.lastStep); err != nil {
		r.storage.Store().Options().Logger.Warn("cannot record this run for the status", "error", err)
	}
}

// recoverImages notes which tags and manifests are lost, and restores them from the backup.
func (r *repair) recoverImages(ctx context.Context) (err error) {
	r.showPhase("lost images")
	r.lost, err = findLostImages(ctx, r.storage, r.opt)
	if err != nil {
		return err
	}
	if len(r.left)+len(r.lost.Lost)+len(r.lost.Incomplete) == 0 && !r.lost.HasGaps {
		return nil
	}
	var restored []check.Finding
	restored, r.bucketErr = r.lost.searchBackup(ctx, r.opt)
	for _, f := range restored {
		r.add(f)
	}
	return ctx.Err()
}

// findUnlisted looks for the images that were lost together with their list entries.
func (r *repair) findUnlisted(ctx context.Context) error {
	if !r.lost.HasGaps {
		return nil
	}
	r.showPhase("lost tags")
	var unreadable []string
	for _, f := range r.left {
		if f.Problem == check.UnreadableRecord || f.Problem == check.UnreadableUnlisted {
			unreadable = append(unreadable, f.Key)
		}
	}
	unlisted, err := r.lost.checker.FindUnlisted(ctx, r.lost.Survey, unreadable)
	if err != nil {
		return err
	}
	for _, image := range unlisted.Lost {
		r.lost.Lost[image] = true
	}
	// A dry run has not listed the readable records again.
	r.report.MayLackImages = !unlisted.IsComplete || r.opt.DryRun || len(r.left) == maxFindings
	for image, pushed := range unlisted.MayLackTags {
		r.report.MayLackTags = append(r.report.MayLackTags, PushedImage{image.String(), pushed.UTC()})
	}
	slices.SortFunc(r.report.MayLackTags, func(a, b PushedImage) int { return a.Pushed.Compare(b.Pushed) })
	return nil
}

// nameImages adds the images that still cannot be pulled to the report. Those whose records were
// discarded are named too, but are no longer a problem.
func (r *repair) nameImages(ctx context.Context, hasDiscarded bool) error {
	if r.report.Repaired+len(r.left) > 0 {
		r.showPhase("incomplete images")
		now, err := r.lost.checker.Survey(ctx, time.Time{})
		if err != nil {
			return err
		}
		r.lost.Incomplete = now.Incomplete
		maps.Copy(r.lost.Incomplete, now.Lost)
	}
	r.report.Images = r.lost.sorted()
	left := len(r.report.Images)
	if hasDiscarded {
		left = len(r.lost.Incomplete)
	}
	if left > 0 {
		r.report.Problems[problemIncomplete] = left
		r.report.Left += left
	}
	// The status must keep warning of an image that lacks a discarded blob, which no step reports.
	if len(r.lost.Incomplete) > 0 && r.lastStep != nil && r.lastStep.Left == 0 {
		r.lastStep.Left = len(r.lost.Incomplete)
		r.saveLastStep(ctx)
	}
	return nil
}

func (r *repair) showPhase(name string) {
	if r.opt.Progress != nil {
		r.opt.Progress(Progress{Phase: name})
	}
}

// reportLeft reports each remaining problem once, although Scrub and Fsck may both have found it.
func (r *repair) reportLeft() {
	details := make(map[[2]string]string) // Only Fsck says what a damaged list costs.
	for _, f := range r.left {
		subject := [2]string{f.Path, f.Key}
		details[subject] = cmp.Or(details[subject], f.Detail)
	}
	seen := make(map[[2]string]bool)
	for _, f := range r.left {
		subject := [2]string{f.Path, f.Key}
		if !seen[subject] || f.Path+f.Key == "" {
			f.Detail = cmp.Or(f.Detail, details[subject])
			f.Remedy = r.remedy(f)
			r.add(f)
		}
		seen[subject] = true
	}
}

// remedy replaces the advice to run Scrub or Fsck.
func (r *repair) remedy(f check.Finding) string {
	switch {
	case r.opt.DryRun:
		return remedyDryRun
	case r.awaitsBucket():
		return "run repair again when the bucket is available"
	case f.Problem == check.DamagedList || f.Problem.IsUnreadableValue():
		return remedyAcceptLoss
	case f.Problem == check.LostContent || f.Problem == check.UnreadableBlob || f.Problem == check.WrongDigest:
		return remedyPushAgain
	}
	return f.Remedy
}

func (r *repair) add(f check.Finding) {
	r.report.count(f)
	if r.opt.Found != nil {
		r.opt.Found(f)
	}
}

// chunkFilter lets the later runs of Scrub skip the chunks that the first run has found intact.
type chunkFilter struct {
	faulty     sync.Map // the IDs of the chunks that had findings
	isComplete bool     // the first run has ended
}

// compareReplicas calls Checker.SyncOnDisk, unless Options.chunks skips the record.
func (r *run) compareReplicas(ctx context.Context, s *check.Copies) ([]check.Finding, error) {
	filter := r.opt.chunks
	if filter == nil || s.Kind() != format.RecordChunk {
		return r.checker.SyncOnDisk(ctx, s)
	}
	if _, isFaulty := filter.faulty.Load(s.ID); filter.isComplete && !isFaulty {
		return nil, nil
	}
	findings, err := r.checker.SyncOnDisk(ctx, s)
	if err != nil || len(findings) > 0 {
		filter.faulty.Store(s.ID, true)
	}
	return findings, err
}
