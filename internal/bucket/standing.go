package bucket

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/elliptics-registry/elliptics-registry/internal/bucket/layout"
	"github.com/elliptics-registry/elliptics-registry/internal/bucket/state"
	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/images/denylist"
	"github.com/elliptics-registry/elliptics-registry/internal/images/kinds"
	"github.com/elliptics-registry/elliptics-registry/internal/store/kv"
)

// Standing says how a registry's storage relates to the other copies that the registry knows of.
type Standing string

// These are the standings of a registry's storage.
const (
	// Current means that no other copy is known to be ahead.
	Current Standing = "current"
	// Diverged means that another copy writes to the bucket on an open branch of its own.
	Diverged Standing = "diverged"
	// Superseded means that another copy has claimed the bucket. The registry is read-only, but
	// stays ready, because that claim may be the mistake.
	Superseded Standing = "superseded"
	// Behind means that the registry found changes in the bucket that it lacked when it started. It
	// is read-only and not ready.
	Behind Standing = "behind"
	// Empty means that the storage is new or was emptied, although the bucket holds a backup.
	// Unfinished means that a restore has begun to fill the storage. The registry serves nothing in
	// either case.
	Empty      Standing = "empty"
	Unfinished Standing = "unfinished"
)

// evidence is what is known about the other copies of a registry.
type evidence struct {
	*state.State
	// open lists the branches on which other copies write.
	open []string
	// hasBackup reports whether the bucket holds a backup. It is called only for an empty store,
	// and is nil if that cannot be known.
	hasBackup func() (bool, error)
}

// classifyStore returns the standing of a store. Startup, readiness, the status, and restores
// all decide by it, and differ only in their evidence.
func classifyStore(ctx context.Context, store *images.Store, e evidence) (Standing, error) {
	if e.Restore != nil {
		return Unfinished, nil
	}
	isEmpty, err := e.isEmpty(ctx, store)
	switch {
	case err != nil:
		return "", err
	case isEmpty:
		return Empty, nil
	case e.Behind:
		return Behind, nil
	case e.SupersededBy != "":
		return Superseded, nil
	case len(e.open) > 0:
		return Diverged, nil
	}
	return Current, nil
}

// isEmpty reports whether the store is new although the bucket holds a backup.
func (e evidence) isEmpty(ctx context.Context, store *images.Store) (bool, error) {
	if e.ID != "" || e.hasBackup == nil {
		return false, nil
	}
	isNew, err := IsNew(ctx, store)
	if err != nil {
		return false, err
	}
	if !isNew {
		return false, nil
	}
	hasBackup, err := e.hasBackup()
	if err != nil {
		return false, err
	}
	if !hasBackup {
		return false, nil
	}
	// Check the store again, because the backup may be this registry's own: another member of its
	// cluster may have written the first snapshot since the check above.
	return IsNew(ctx, store)
}

// backupIsKnown is an evidence.hasBackup for a caller that has seen the backup.
func backupIsKnown() (bool, error) { return true, nil }

var (
	errBehind = errors.New(`this registry is read-only, because its bucket has changes that it lacks; ` +
		`give a staging copy another prefix; "status" names any other remedies`)
	errEmptied = errors.New("the storage of this registry was emptied, but its bucket holds a backup")
)

// startupPeriod is how long after the start of a server a newer bucket still makes the registry
// Behind. A registry that has served for longer may have pushes that only it knows.
const startupPeriod = time.Minute

// CheckStart calls CheckBehind for a starting server or command, unless an earlier call has
// succeeded. Run repeats a failed check during the first minute.
func (b *Backup) CheckStart(ctx context.Context, timeout time.Duration) error {
	if !b.isStartCheckDue() {
		return nil
	}
	err := b.CheckBehind(ctx, timeout)
	b.startChecked.Store(err == nil)
	return err
}

func (b *Backup) isStartCheckDue() bool {
	return !b.created.IsZero() && !b.startChecked.Load() && b.opt.Now().Sub(b.created).Abs() <= startupPeriod
}

// MayProveBehind reports whether CheckStart may still make the registry Behind. A successful round
// of another process rules that out, as of the last Refresh.
func (b *Backup) MayProveBehind() bool {
	s := b.Status()
	hasHealthyLeader := !b.opt.Exclusive && s.Running && s.isChecked && s.Error == ""
	return b.isStartCheckDue() && !hasHealthyLeader
}

// CheckBehind makes the registry Behind if, since it last ran, another copy has written changes to
// the bucket that it lacks. The timeout limits the listing of the snapshots, but not the comparison
// that follows in the rare case that another copy has written one.
func (b *Backup) CheckBehind(ctx context.Context, timeout time.Duration) error {
	listing, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	saved, err := state.Load(listing, b.store)
	if err != nil {
		return err
	}
	if saved.Value.Branch == "" || !saved.Value.MayWrite() {
		return nil
	}
	saved, h, err := b.listAndLoad(listing)
	if err != nil {
		return err
	}
	s := &saved.Value
	if s.Successor(h) == "" && !s.IsShared(h) {
		return nil
	}
	for _, rival := range s.Rivals(h) {
		c := b.compare(ctx, s, rival)
		if ignore(c.err, layout.ErrDamaged) != nil {
			return c.err
		}
		if !c.isEmpty() {
			s.Behind = true
			s.SupersededBy = s.Successor(h)
			b.opt.Logger.Warn(errBehind.Error(), "difference", c.difference(s, maxSample).String())
			// Save the result at once, so that a later failure cannot discard it.
			_, err := b.withhold(ctx, s, c)
			if err := errors.Join(err, saved.Save(ctx)); err != nil {
				return err
			}
		}
	}
	return nil
}

// withhold adds the tokens that a rival has revoked, and the exceptions that it has withdrawn, to
// s.Withheld, and its blocks and purges to s.WithheldImages. It applies none of them permanently,
// because the rival may be a staging copy.
func (b *Backup) withhold(ctx context.Context, s *state.State, c *comparison) (changed bool, err error) {
	ids, err := kinds.EndedBy(ctx, b.store, c.decisions)
	s.Withheld, changed = s.Withheld.With(ids)
	entries, refusedErr := kinds.RefusedBy(ctx, b.store, c.decisions)
	union, grown, overflows := s.WithheldImages.With(entries)
	s.WithheldImages = union
	if overflows {
		_, wasKnown := b.overflow.Swap(c.rival.Branch, entries)
		if !wasKnown {
			b.opt.Logger.Warn("the bucket has too many blocks and purges to store them all, so only the process that runs the backup refuses the rest", "branch", c.rival.Branch)
		}
	}
	return changed || grown, errors.Join(err, refusedErr)
}

// withheldImages returns what the registry refuses in a status.
func (b *Backup) withheldImages(s *Status) []denylist.Entry {
	if s.Standing != Behind {
		return nil
	}
	entries := s.withheldImages.Entries()
	for _, all := range b.overflow.Range {
		entries = append(entries, all.([]denylist.Entry)...)
	}
	return entries
}

// Withholds reports whether the registry must refuse the token or exception with the given ID,
// because it is Behind a copy that has ended it. The answer is as of the last Refresh.
func (b *Backup) Withholds(id string) bool { return b.status.Load().withheld.Has(id) }

// listAndLoad lists the snapshots, and then loads the state. In this order, the state names every
// listed snapshot that this registry has written, even if another of its processes runs the backup.
func (b *Backup) listAndLoad(ctx context.Context) (*state.Record[state.State], *layout.History, error) {
	h, err := b.bucket.History(ctx)
	if err != nil {
		return nil, nil, err
	}
	saved, err := state.Load(kv.AsOf(ctx, time.Now()), b.store)
	return saved, h, err
}

// Adopted describes the decisions that Adopt has applied, and those that it could not apply.
type Adopted struct{ Applied, Refused []string }

// Adopt applies the decisions (see kinds.Decision) that the registry lacks of its own later
// history, as after a start on an older disk. Call it before Claim. If foreign is set, it also
// applies those of all other rivals, which may come from a staging copy.
func (b *Backup) Adopt(ctx context.Context, foreign bool, revoke kinds.Revoke) (done Adopted, err error) {
	saved, h, err := b.listAndLoad(ctx)
	if err != nil {
		return done, err
	}
	if saved.Value.Restore != nil {
		return done, nil
	}
	s := &saved.Value
	for _, rival := range s.Rivals(h) {
		isOwn := s.Behind && rival.Branch == s.Branch
		if !isOwn && !foreign {
			continue
		}
		if _, _, err := identify(ctx, b.bucket, s); err != nil {
			return done, err
		}
		c := b.compare(ctx, s, rival)
		if errors.Is(c.err, layout.ErrDamaged) {
			done.Refused = append(done.Refused, c.difference(s, maxSample).String())
			continue
		}
		if c.err != nil {
			return done, c.err
		}
		if err := b.apply(ctx, c.decisions, revoke, &done); err != nil {
			return done, err
		}
	}
	return done, nil
}

// apply applies decisions. It repeats the refused ones as long as it makes progress, because a
// purge fails until the manifests that refer to its target have been purged.
func (b *Backup) apply(ctx context.Context, decisions []kinds.Decision, revoke kinds.Revoke, done *Adopted) error {
	var reasons []string
	refused, err := filter(decisions, func(d kinds.Decision) (bool, error) {
		err := d.Apply(ctx, b.store, revoke)
		switch {
		case err == nil:
			done.Applied = append(done.Applied, d.String())
		case images.IsUnavailable(err), ctx.Err() != nil:
			return false, err
		default:
			reasons = append(reasons, fmt.Sprintf("%s: %v", d, err))
		}
		return err != nil, nil
	})
	if err == nil && len(refused) > 0 && len(refused) < len(decisions) {
		return b.apply(ctx, refused, revoke, done)
	}
	done.Refused = append(done.Refused, reasons...)
	return err
}
