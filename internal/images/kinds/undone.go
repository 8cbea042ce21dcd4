package kinds

import (
	"cmp"
	"context"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/images/db"
	"github.com/elliptics-registry/elliptics-registry/internal/images/denylist"
	"github.com/elliptics-registry/elliptics-registry/internal/images/exceptions"
	"github.com/elliptics-registry/elliptics-registry/internal/images/statefile"
	"github.com/elliptics-registry/elliptics-registry/internal/images/teamlist"
)

// Undone finds the revocations, purges, blocks, and withdrawals of a registry that would be undone
// if it were replaced with another copy's snapshot. It is safe for concurrent use.
type Undone struct {
	// These maps hold the time of each decision, by the ID of the token or exception, and by
	// REPOSITORY@DIGEST.
	revoked, withdrawn, purged map[string]time.Time

	mu       sync.Mutex
	commands map[string]time.Time // the time of the decision that each command repeats
	// accountChanges holds the commands for the changes of accounts that the snapshot lacks, by the
	// ID of the revocation.
	accountChanges map[string]string
}

// NewUndone reads the decisions of a registry whose changes up to backedUp are in its backup. Pass
// the snapshot's manifests, tokens, blocks, and exceptions to See, and then call Commands.
func NewUndone(ctx context.Context, store *images.Store, backedUp time.Time) (*Undone, error) {
	revoked, err := entryTimes(ctx, store, db.RevocationsList)
	if err != nil {
		return nil, err
	}
	withdrawn, err := entryTimes(ctx, store, db.WithdrawalsList)
	if err != nil {
		return nil, err
	}
	u := &Undone{revoked: revoked, withdrawn: withdrawn, purged: make(map[string]time.Time), commands: make(map[string]time.Time)}
	u.accountChanges, err = accountChangesSince(ctx, store, backedUp)
	if err != nil {
		return nil, err
	}
	blocks, err := store.Blocks(ctx)
	if err != nil {
		return nil, err
	}
	for _, b := range blocks {
		// If the snapshot lacks an earlier block, the other copy has lifted it.
		if !b.Since.Before(backedUp) {
			u.commands[b.Command()] = b.Since
		}
	}
	rules, _, err := teamlist.Immutable.Salvage(ctx, store.Records())
	if err != nil {
		return nil, err
	}
	for _, rule := range rules {
		if !rule.Added.Before(backedUp) {
			u.commands[immutableCommand(rule)] = rule.Added
		}
	}
	return u, store.EachPurge(ctx, nil, func(m images.PurgeMarker) error {
		u.purged[images.Name(m.Repository, "", m.Digest)] = m.Erased
		return nil
	})
}

// entryTimes returns the time of each entry in a list, by the entry's name.
func entryTimes(ctx context.Context, store *images.Store, name string) (map[string]time.Time, error) {
	list, err := store.DB().Records().List(ctx, name)
	if err != nil {
		return nil, err
	}
	times := make(map[string]time.Time)
	for e := range list.All() {
		times[e.Name] = e.Timestamp.Time()
	}
	return times, nil
}

func accountChangesSince(ctx context.Context, store *images.Store, since time.Time) (map[string]string, error) {
	list, err := store.DB().Records().List(ctx, db.RevocationsList)
	commands := make(map[string]string)
	for e := range list.All() {
		if change, user, ok := ParseAccountChange(e.Value); ok && !e.Timestamp.Time().Before(since) {
			commands[e.Name] = change.Command(user)
		}
	}
	return commands, err
}

// See examines a line of the snapshot.
func (u *Undone) See(l *statefile.Line) {
	u.mu.Lock()
	defer u.mu.Unlock()
	switch {
	case l.Blocked != nil:
		delete(u.commands, (*denylist.Entry)(l.Blocked).Command())
	case l.Entry != nil && l.Entry.List == db.TeamImmutableList:
		delete(u.commands, immutableCommand(TeamEntryOf(l).Entry()))
	case l.Token != nil:
		id := db.TokenEntry(l.Token, oldest).Name
		if when, ok := u.revoked[id]; ok {
			u.commands["token revoke "+id] = when
		}
	case l.Entry != nil && l.Entry.List == db.RevocationsList:
		delete(u.accountChanges, string(l.Entry.Name))
	case l.Entry != nil && l.Entry.List == db.ExceptionsList:
		id := exceptions.IDOf(string(l.Entry.Name))
		if when, ok := u.withdrawn[id]; ok {
			u.commands["exception withdraw URL "+id] = when
		}
	case l.Manifest != nil:
		m := l.Manifest
		if u.repeatPurge(images.Name(m.Repository, "", m.Digest), m.Pushed) {
			return // The purge of a manifest includes its blobs.
		}
		for _, blob := range m.Blobs {
			u.repeatPurge(images.Name(m.Repository, "", blob), m.Pushed)
		}
	}
}

// repeatPurge adds a command if the named content was purged after the other copy received it.
func (u *Undone) repeatPurge(name string, pushed time.Time) (added bool) {
	when, ok := u.purged[name]
	if !ok || when.Before(pushed) {
		return false
	}
	u.commands["purge --yes "+name] = when
	return true
}

// Commands returns the commands that repeat the undone decisions. They keep the original order,
// because an index must be purged before its images.
func (u *Undone) Commands() []string {
	u.mu.Lock()
	defer u.mu.Unlock()
	for id, command := range u.accountChanges {
		u.commands[command] = u.revoked[id]
	}
	return slices.SortedFunc(maps.Keys(u.commands), func(a, b string) int {
		return cmp.Or(u.commands[a].Compare(u.commands[b]), cmp.Compare(a, b))
	})
}

// EndedBy returns the IDs of the registry's tokens and parts of accounts that some of the decisions
// revoke, and those of its exceptions that they withdraw.
func EndedBy(ctx context.Context, store *images.Store, decisions []Decision) (ids []string, err error) {
	list, err := store.DB().Records().List(ctx, db.TokensList)
	if err != nil {
		return nil, err
	}
	stored, err := exceptions.Read(ctx, store)
	if err != nil {
		return nil, err
	}
	for _, e := range stored.Current(store.Now()) {
		if slices.ContainsFunc(decisions, func(d Decision) bool { w, ok := d.(withdrawal); return ok && w.id == e.ID }) {
			ids = append(ids, e.ID)
		}
	}
	for _, d := range decisions {
		r, ok := d.(revocation)
		if !ok {
			continue
		}
		if _, _, isOfAccount := ParseAccountChange(r.Entry.Value); isOfAccount || list.Has(string(r.Entry.Name)) {
			ids = append(ids, string(r.Entry.Name))
		}
	}
	return ids, nil
}
