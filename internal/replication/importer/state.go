package importer

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/images/db"
	"github.com/elliptics-registry/elliptics-registry/internal/images/denylist"
	"github.com/elliptics-registry/elliptics-registry/internal/images/running"
	"github.com/elliptics-registry/elliptics-registry/internal/images/statefile"
	"github.com/elliptics-registry/elliptics-registry/internal/replication/transfer"
)

// readState reads the state file of a backup. From it, readState learns which manifests came from
// the pull-through cache, when the tags were pushed, and which blobs an incremental export omits.
// It also reports the repositories that the file names, but that are not among presentRepositories.
// Finally, it restores the blocks and the running images.
func (im *Importer) readState(ctx context.Context, presentRepositories []string) error {
	im.origins = make(map[string]string)
	there := make(map[string]bool)
	for _, name := range presentRepositories {
		there[name] = true
	}
	missing := make(map[string]bool)
	total := 0
	hasTokens := false
	var refusal error
	var runs []running.Saved
	var blocks []denylist.Entry
	var moment time.Time
	if err := im.chain.read(ctx, im.target); err != nil {
		return err
	}
	err := statefile.Read(ctx, im.source, func(l statefile.Line) error {
		im.chain.add(l)
		if m := l.Mirrored; m != nil && transfer.Within(m.Repository, im.opt.Repositories) {
			im.origins[m.Repository+"@"+string(m.Digest)] = m.Origin
		}
		if t := l.Tag; t != nil && len(t.States) > 0 && !there[t.Repository] && transfer.Within(t.Repository, im.opt.Repositories) {
			missing[t.Repository] = true
		}
		if t := l.Tag; t != nil && len(t.States) > 0 && transfer.Within(t.Repository, im.opt.Repositories) {
			im.addPushTime(t)
		}
		if o := l.Omitted; o != nil {
			im.omitted[o.Digest] = o.Export
			// This export is incremental, so it is not the last copy of its images: a missing blob
			// may be in an earlier export. Do not store an index without some of its children.
			im.salvage = false
		}
		if r := l.Running; r != nil && transfer.Within(r.Repository, im.opt.Repositories) {
			runs = append(runs, *r)
		}
		if l.Moment != nil {
			moment = *l.Moment
		}
		if l.Blocked != nil {
			blocks = append(blocks, l.Blocked.AsOf(moment))
		}
		hasTokens = hasTokens || l.Token != nil
		if l.Token != nil && im.opt.CheckToken != nil && refusal == nil {
			refusal = im.opt.CheckToken(l.Token)
		}
		if l.End != nil {
			total = l.End.Repositories
		}
		return nil
	})
	switch {
	case ctx.Err() != nil:
		return context.Cause(ctx)
	case refusal != nil:
		return refusal
	case errors.Is(err, statefile.ErrMissing):
		return nil
	case err != nil:
		im.badState = true
		im.problem(Problem{Reason: err.Error() + "; histories of tags, blocks, and tokens may be missing: import another backup if you need them"})
	}
	if hasTokens && im.opt.Tokens == nil {
		im.note("the backup's tokens, accounts, and teams are skipped; --tokens restores them")
	}
	for name := range missing {
		im.problem(Problem{Repository: name, Reason: "the backup lacks this repository; import another one"})
	}
	if n := total - len(presentRepositories) - len(missing); n > 0 && len(im.opt.Repositories) == 0 {
		im.problem(Problem{Reason: fmt.Sprintf("the backup lacks %d of its %d repositories; import another one", n, total)})
	}
	if err := im.restoreBlocks(ctx, blocks); err != nil {
		return err
	}
	return im.restoreRunning(ctx, runs)
}

// restoreRunning restores the backup's running images. They precede the images themselves, because
// retention may run during the import.
func (im *Importer) restoreRunning(ctx context.Context, runs []running.Saved) error {
	if im.opt.DryRun || im.opt.NoTags {
		return nil
	}
	err := transfer.RetryStorage(ctx, func() error { return running.Restore(ctx, im.target, runs) })
	if errors.Is(err, running.ErrInvalid) || errors.Is(err, running.ErrFull) {
		im.problem(Problem{Reason: "the running images were not restored, so report them again: " + err.Error()})
		return nil
	}
	return err
}

// recordMove saves the tag's previous state for noteRollbacks.
func (im *Importer) recordMove(repository string, old images.Tag) {
	im.mu.Lock()
	defer im.mu.Unlock()
	if len(im.moved) < maxListed {
		im.moved[repository+":"+old.Name] = images.Tag{TagChange: old.TagChange, History: old.History}
	}
}

// noteRollbacks warns about tags that were moved back to an earlier image because an older export
// was imported. This is not an error, because a restore does it on purpose.
//
// Suppose that the import has moved a tag from image B to image A. Push times cannot always show
// which image is older, because the target may know only when it imported B.
// noteRollbacks therefore looks for B in the export's history of the tag. If B is not there, the
// export predates B, so the move was a rollback.
func (im *Importer) noteRollbacks(ctx context.Context) {
	if len(im.moved) == 0 {
		return
	}
	has := func(states []images.TagChange, wanted images.TagChange) bool {
		return slices.ContainsFunc(states, func(s images.TagChange) bool { return s.Digest == wanted.Digest })
	}
	var moment time.Time
	// Ignore the error: any damage to the file was reported when it was first read.
	_ = statefile.Read(ctx, im.source, func(l statefile.Line) error {
		if l.Moment != nil {
			moment = *l.Moment
		}
		if t := l.Tag; t != nil && len(t.States) > 0 {
			old, moved := im.moved[t.Repository+":"+t.Name]
			complete := len(t.States) < db.MaxHistory
			if moved && moment.Before(old.Set) && !has(t.States, old.TagChange) && (complete || has(old.History, t.States[0])) {
				im.note(fmt.Sprintf("%s:%s moves back to its state of %s, and no longer points to %s; unless this is a restore, import the newest export again",
					t.Repository, t.Name, moment.Format(time.RFC3339), old.Digest))
			}
		}
		return nil
	})
}

// restoreState restores the data that the backup's state file holds: tag histories, the digests of
// immutable tags, tokens, and the days of last use.
func (im *Importer) restoreState(ctx context.Context) error {
	var uses []*statefile.Entry
	g, gctx := errgroup.WithContext(ctx)
	g.SetLimit(max(im.atOnce, tagsAtOnce))
	err := statefile.Read(gctx, im.source, func(l statefile.Line) error {
		if t := l.Tag; t != nil && transfer.Within(t.Repository, im.opt.Repositories) && !im.opt.NoTags {
			g.Go(func() error { return im.tagState(gctx, t) })
		}
		if l.Entry != nil && im.opt.Uses != nil {
			uses = append(uses, l.Entry)
		}
		if l.OfTeam != nil && im.opt.Tokens != nil {
			return transfer.RetryStorage(gctx, func() error {
				_, err := l.OfTeam.Restore(gctx, im.target.Records())
				return err
			})
		}
		if l.Token == nil || im.opt.Tokens == nil {
			return nil
		}
		return transfer.RetryStorage(gctx, func() error {
			restored, err := im.opt.Tokens(gctx, l.Token)
			if restored {
				im.report.Tokens++
			}
			if errors.Is(err, statefile.ErrNameTaken) {
				im.problem(Problem{Reason: err.Error()})
				return nil
			}
			return err
		})
	})
	if failed := g.Wait(); failed != nil {
		return failed
	}
	if err == nil && len(uses) > 0 {
		err = transfer.RetryStorage(ctx, func() error { return im.opt.Uses(ctx, uses) })
	}
	switch {
	case err == nil || errors.Is(err, statefile.ErrMissing) || im.badState:
		return nil
	case ctx.Err() != nil:
		return err
	}
	im.problem(Problem{Reason: "not all histories of tags and tokens were restored: " + err.Error()})
	return nil
}

func (im *Importer) tagState(ctx context.Context, t *statefile.Tag) error {
	if err := cmp.Or(images.CheckRepository(t.Repository), images.CheckTag(t.Name)); err != nil {
		return err
	}
	if len(t.States) > 0 {
		err := transfer.RetryStorage(ctx, func() error {
			now, err := im.target.Tag(ctx, t.Repository, t.Name)
			if errors.Is(err, images.ErrTagUnknown) || err == nil && (now.By != Actor || now.Digest != t.States[0].Digest) {
				return nil // the tag was not set by this import
			}
			if err != nil {
				return err
			}
			return im.target.AddHistory(ctx, t.Repository, t.Name, t.States)
		})
		if err != nil {
			return err
		}
	}
	if t.Immutable.Validate() != nil {
		return nil
	}
	if IsProblem(ctx, im.checkWritable(ctx, t.Repository)) {
		return nil // The problem with this repository has already been reported.
	}
	return transfer.RetryStorage(ctx, func() error { return im.target.DecideTag(ctx, t.Repository, t.Name, t.Immutable) })
}
