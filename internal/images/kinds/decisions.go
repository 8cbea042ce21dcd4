package kinds

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/images/db"
	"github.com/elliptics-registry/elliptics-registry/internal/images/denylist"
	"github.com/elliptics-registry/elliptics-registry/internal/images/exceptions"
	"github.com/elliptics-registry/elliptics-registry/internal/images/gc"
	"github.com/elliptics-registry/elliptics-registry/internal/images/scans"
	"github.com/elliptics-registry/elliptics-registry/internal/images/statefile"
)

// Decision is a fact that forbids something: a revocation, a purge, a block, the withdrawal of an
// exception, a team's immutability rule, or the findings of a scan. Unlike other facts, a decision
// can be applied to a registry that is in use.
type Decision interface {
	fmt.Stringer
	// IsLacking reports whether a registry has neither the decision nor a later change that
	// replaces it.
	IsLacking(ctx context.Context, store *images.Store) (bool, error)
	// Apply makes the decision in a registry that lacks it.
	Apply(ctx context.Context, store *images.Store, revoke Revoke) error
}

// Revoke revokes the token with the given ID. It succeeds if there is no such token.
type Revoke func(ctx context.Context, id string) error

// HoldsDecisions reports whether the facts of the named kind are decisions.
func HoldsDecisions(name string) bool { return named(name).Decision != nil }

// DecisionOf returns the decision in a line of a backup, or nil if the line holds no valid one.
func DecisionOf(l *statefile.Line) Decision {
	for _, k := range table {
		isOfOtherList := l.Entry != nil && !k.has(l.Entry.List)
		if k.Decision == nil || isOfOtherList {
			continue
		}
		if d := k.Decision(l); d != nil {
			return d
		}
	}
	return nil
}

// loadOne stores a single fact with its original timestamp, so that it cannot replace a later one.
func loadOne(ctx context.Context, store *images.Store, k *Kind, l *statefile.Line) error {
	loader := store.NewLoader()
	if err := k.Load(ctx, k, Target{Loader: loader}, l); err != nil {
		return err
	}
	return loader.Flush(ctx)
}

type revocation struct{ *statefile.Line }

func revocationOf(l *statefile.Line) Decision {
	if l.Entry == nil {
		return nil
	}
	return revocation{l}
}

func (r revocation) String() string {
	if change, user, ok := ParseAccountChange(r.Entry.Value); ok {
		return change.describe(user)
	}
	return "the revocation of the token " + string(r.Entry.Name)
}

func (r revocation) IsLacking(ctx context.Context, store *images.Store) (bool, error) {
	// The entry's size is the expiry of the token, after which a registry forgets the revocation.
	if expires := int64(r.Entry.Size); expires != 0 && expires <= store.Now().Unix() {
		return false, nil
	}
	list, err := store.DB().Records().SalvageList(ctx, db.RevocationsList)
	return err == nil && !list.Has(string(r.Entry.Name)), err
}

func (r revocation) Apply(ctx context.Context, store *images.Store, revoke Revoke) error {
	if err := revoke(ctx, string(r.Entry.Name)); err != nil {
		return err
	}
	return loadOne(ctx, store, Revocations, r.Line)
}

type withdrawal struct {
	id    string
	until time.Time // the expiry of the exception
}

func withdrawalOf(l *statefile.Line) Decision {
	if l.Entry == nil {
		return nil
	}
	return withdrawal{id: string(l.Entry.Name), until: time.Unix(int64(l.Entry.Size), 0)}
}

func (w withdrawal) String() string { return "the withdrawal of the exception " + w.id }

func (w withdrawal) IsLacking(ctx context.Context, store *images.Store) (bool, error) {
	stored, err := exceptions.Read(ctx, store)
	return err == nil && w.until.After(store.Now()) && !stored.IsWithdrawn(w.id), err
}

func (w withdrawal) Apply(ctx context.Context, store *images.Store, _ Revoke) error {
	return exceptions.Withdraw(ctx, store, w.id, w.until)
}

type purge struct{ *statefile.Line }

func purgeOf(l *statefile.Line) Decision {
	if l.Purged == nil || images.CheckRepository(l.Purged.Repository) != nil || images.CheckDigest(l.Purged.Digest) != nil {
		return nil
	}
	return purge{l}
}

func (p purge) String() string {
	return "the purge of " + images.Name(p.Purged.Repository, "", p.Purged.Digest)
}

func (p purge) IsLacking(ctx context.Context, store *images.Store) (bool, error) {
	return store.LacksPurge(ctx, *p.Purged)
}

func (p purge) Apply(ctx context.Context, store *images.Store, _ Revoke) error {
	request := gc.Purge{Repository: p.Purged.Repository, Digest: p.Purged.Digest, By: images.ByPurge}
	_, err := gc.New(store, gc.Options{}).Purge(ctx, request)
	if err != nil && !errors.Is(err, images.ErrManifestUnknown) {
		return err
	}
	// Content that this registry never had still needs its marker, which keeps imports from adding
	// the content.
	return loadOne(ctx, store, Purges, p.Line)
}

type block struct{ *statefile.Line }

func blockOf(l *statefile.Line) Decision {
	if l.Blocked == nil || images.CheckRepository(l.Blocked.Repository()) != nil {
		return nil
	}
	return block{l}
}

func (b block) String() string { return "the block of " + (*denylist.Entry)(b.Blocked).String() }

func (b block) IsLacking(ctx context.Context, store *images.Store) (bool, error) {
	return store.LacksBlock(ctx, denylist.Entry(*b.Blocked))
}

func (b block) Apply(ctx context.Context, store *images.Store, _ Revoke) error {
	return loadOne(ctx, store, Blocks, b.Line)
}

type findings struct{ *statefile.Line }

func findingsOf(l *statefile.Line) Decision {
	if l.Scan == nil || l.Scan.Summary == nil || images.CheckRepository(l.Scan.Repository) != nil || images.CheckDigest(l.Scan.Digest) != nil {
		return nil
	}
	return findings{l}
}

func (f findings) String() string {
	return "the findings of " + images.Name(f.Scan.Repository, "", f.Scan.Digest)
}

func (f findings) IsLacking(ctx context.Context, store *images.Store) (bool, error) {
	manifest, err := store.DB().Records().Read(ctx, db.ManifestKey(f.Scan.Repository, f.Scan.Digest))
	if err != nil {
		return false, err
	}
	if !db.Visible(manifest) {
		return false, nil
	}
	own, err := scans.New(store).Result(ctx, f.Scan.Repository, f.Scan.Digest)
	if err != nil {
		return false, err
	}
	isNewer := own.Summary == nil || own.Summary.Scanned.Before(f.Scan.Summary.Scanned)
	return isNewer && f.Scan.Summary.Differs(own.Summary), nil
}

func (f findings) Apply(ctx context.Context, store *images.Store, _ Revoke) error {
	return loadOne(ctx, store, Findings, f.Line)
}
