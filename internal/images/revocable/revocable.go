// Package revocable stores the lists whose entries end permanently: accounts, teams, and the
// settings of teams. An entry has a random ID, and ends when that ID is added to the list of
// revoked tokens. A removal therefore wins over old backups, regardless of timestamps.
//
// table.go declares each such list once. Backups, restores, exports, imports, and repairs iterate
// over that table.
package revocable

import (
	"context"
	"crypto/rand"
	"encoding/hex"
	"iter"
	"slices"

	"github.com/elliptics-registry/elliptics-registry/internal/images/db"
	"github.com/elliptics-registry/elliptics-registry/internal/store"
	"github.com/elliptics-registry/elliptics-registry/internal/store/format"
	"github.com/elliptics-registry/elliptics-registry/internal/store/kv"
)

// All yields the declared kinds.
func All() iter.Seq[*Kind] { return slices.Values(table) }

// Of returns the kind of a list, or nil.
func Of(list string) *Kind {
	for _, k := range table {
		if k.List == list {
			return k
		}
	}
	return nil
}

// NewID returns an ID in the format of a token's, because they share db.RevocationsList.
func NewID() string {
	var id [8]byte
	_, _ = rand.Read(id[:]) // It never fails.
	return hex.EncodeToString(id[:])
}

// ReadList is Records.List, which fails on damage, or Records.SalvageList.
type ReadList func(context.Context, string) (*store.List, error)

// View holds the entries of a kind at one moment, including those that have ended.
type View struct {
	Entries *store.List
	// Revoked is nil if there are no entries, which saves a read.
	Revoked *store.List

	kind *Kind
}

// Read reads the kind's list and the revocations.
func (k *Kind) Read(ctx context.Context, readList ReadList) (v View, err error) {
	v.kind = k
	v.Entries, err = readList(ctx, k.List)
	if err == nil && v.Entries.Len() > 0 {
		v.Revoked, err = readList(ctx, db.RevocationsList)
	}
	return v, err
}

// Current returns the entries that have not ended.
func (v View) Current() []format.ListEntry {
	return slices.DeleteFunc(slices.Collect(v.Entries.All()), v.hasEnded)
}

func (v View) hasEnded(e format.ListEntry) bool {
	return v.Revoked.Has(v.kind.ID(e.Name)) || v.Revoked.Has(v.kind.parent(e))
}

func (k *Kind) parent(e format.ListEntry) string {
	if k.Parent == nil {
		return ""
	}
	if parent := k.Parent(e); parent != k.ID(e.Name) {
		return parent
	}
	return ""
}

// End ends the named entries permanently, even on a full disk. why is the value of their
// revocations. An entry needs no revocation of its own if its parent ends with it.
func (k *Kind) End(ctx context.Context, records *store.Records, why []byte, names ...string) error {
	if len(names) == 0 {
		return nil
	}
	ctx, cancel := records.Detach(kv.UseReserve(ctx))
	defer cancel()
	list, err := records.SalvageList(ctx, k.List)
	if err != nil {
		return err
	}
	isEnding := make(map[string]bool)
	for _, name := range names {
		isEnding[k.ID(name)] = true
	}
	now := records.Now()
	var entries, revocations []format.ListEntry
	for _, name := range names {
		e, _ := list.Get(name)
		e.Name = name
		entries = append(entries, e)
		if !isEnding[k.parent(e)] {
			revocation := format.Add(k.ID(name), now)
			revocation.Value = why
			revocations = append(revocations, revocation)
		}
	}
	if err := records.Append(ctx, db.RevocationsList, revocations...); err != nil {
		return err
	}
	return k.drop(ctx, records, entries)
}

// drop removes ended entries from their list, so that they stay ended if damage destroys a
// revocation, and so that their secrets disappear.
func (k *Kind) drop(ctx context.Context, records *store.Records, entries []format.ListEntry) error {
	if len(entries) == 0 {
		return nil
	}
	now := records.Now()
	var drops []format.ListEntry
	for _, e := range entries {
		drops = append(drops, format.Drop(e.Name, max(now, e.Timestamp))) // Its writer's clock may be ahead.
	}
	return records.Append(ctx, k.List, drops...)
}

// DropEnded drops the entries of all kinds that another registry's revocations have ended.
func DropEnded(ctx context.Context, records *store.Records) error {
	for _, k := range table {
		v, err := k.Read(ctx, records.List)
		if err != nil {
			return err
		}
		ended := slices.DeleteFunc(slices.Collect(v.Entries.All()), func(e format.ListEntry) bool { return !v.hasEnded(e) })
		if err := k.drop(ctx, records, ended); err != nil {
			return err
		}
	}
	return nil
}

// CheckIntact fails if damage could hide the end of an entry of any kind.
func CheckIntact(ctx context.Context, records *store.Records) error {
	lists := []string{db.RevocationsList}
	for _, k := range table {
		lists = append(lists, k.List)
	}
	_, err := records.ListAll(ctx, lists...)
	return err
}

// IsLacking reports whether a registry has neither stored nor ended another registry's entry.
func (k *Kind) IsLacking(ctx context.Context, records *store.Records, e format.ListEntry) (bool, error) {
	list, err := records.SalvageList(ctx, k.List)
	if err != nil {
		return false, err
	}
	revoked, err := records.SalvageList(ctx, db.RevocationsList)
	if err != nil {
		return false, err
	}
	_, isKnown := list.Get(e.Name)
	return !isKnown && !View{list, revoked, k}.hasEnded(e), nil
}
