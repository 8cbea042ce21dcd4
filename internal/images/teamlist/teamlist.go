// Package teamlist stores the immutability rules and the webhooks of teams. Each is one entry of a
// list, so concurrent additions all apply:
//
//	"ID OWNER JSON", with the user who added it as the entry's value
//
// An entry has a random ID, and is never edited. As in package teams, it ends when its ID is added
// to the list of revoked tokens, so a removal wins over old backups, regardless of timestamps.
package teamlist

import (
	"context"
	"crypto/rand"
	"encoding/hex"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/elliptics-registry/elliptics-registry/internal/images/db"
	"github.com/elliptics-registry/elliptics-registry/internal/store"
	"github.com/elliptics-registry/elliptics-registry/internal/store/format"
	"github.com/elliptics-registry/elliptics-registry/internal/store/kv"
)

// List is the name of a list.
type List string

const (
	// Immutable holds policy.Selection values. Their owner is a namespace, so they outlive a lost
	// team.
	Immutable List = db.TeamImmutableList
	// Webhooks holds the values of package teamhooks. Their owner is a team's ID.
	Webhooks List = db.TeamWebhooksList
)

// All holds every List.
var All = []List{Immutable, Webhooks}

// ErrTooLong means that a value does not fit into an entry.
var ErrTooLong = fmt.Errorf("it needs more than %d bytes", store.MaxListName)

// Entry is a rule or a webhook.
type Entry struct {
	ID, Owner string
	By        string
	Added     time.Time

	data   string
	listed format.ListEntry
}

// Parse returns the parts of a list's entry.
func Parse(listed format.ListEntry) Entry {
	id, rest, _ := strings.Cut(listed.Name, " ")
	owner, data, _ := strings.Cut(rest, " ")
	return Entry{ID: id, Owner: owner, By: string(listed.Value), Added: listed.Timestamp.Time(), data: data, listed: listed}
}

// Decode reports whether this version understands every field of the entry's JSON.
func (e Entry) Decode(value any) bool {
	decoder := json.NewDecoder(strings.NewReader(e.data))
	decoder.DisallowUnknownFields()
	return decoder.Decode(value) == nil
}

// Read returns the entries that have not ended. It fails if the list or the revocations are
// damaged.
func (l List) Read(ctx context.Context, records *store.Records) ([]Entry, error) {
	entries, _, err := l.read(ctx, records.List)
	return entries, err
}

// Salvage is like Read, but returns what is readable, and reports whether an entry may be missing.
// Entries whose removal is lost are included.
func (l List) Salvage(ctx context.Context, records *store.Records) (_ []Entry, isDamaged bool, _ error) {
	return l.read(ctx, records.SalvageList)
}

func (l List) read(ctx context.Context, readList func(context.Context, string) (*store.List, error)) (entries []Entry, isDamaged bool, _ error) {
	ctx = kv.AsOf(ctx, time.Now())
	list, err := readList(ctx, string(l))
	if err != nil {
		return nil, false, err
	}
	if list.Len() == 0 {
		return nil, list.Damaged(), nil
	}
	revoked, err := readList(ctx, db.RevocationsList)
	if err != nil {
		return nil, false, err
	}
	for listed := range list.All() {
		if e := Parse(listed); !revoked.Has(e.ID) {
			entries = append(entries, e)
		}
	}
	slices.SortStableFunc(entries, func(a, b Entry) int { return a.Added.Compare(b.Added) })
	return entries, list.Damaged(), nil
}

// Encode returns the text of a new entry, or fails with ErrTooLong.
func Encode(owner string, value any) (string, error) {
	data, err := json.Marshal(value)
	if err != nil {
		return "", err
	}
	name := fmt.Sprintf("%s %s %s", NewID(), owner, data)
	if len(name) > store.MaxListName {
		return "", ErrTooLong
	}
	return name, nil
}

// Add stores a value, or fails with ErrTooLong.
func (l List) Add(ctx context.Context, records *store.Records, owner string, value any, by string) (Entry, error) {
	name, err := Encode(owner, value)
	if err != nil {
		return Entry{}, err
	}
	ctx, cancel := records.Detach(ctx)
	defer cancel()
	listed := format.Add(name, records.Now())
	listed.Value = []byte(by)
	return Parse(listed), records.Append(ctx, string(l), listed)
}

// NewID returns an ID in the format of a token's, because they share db.RevocationsList.
func NewID() string {
	var id [8]byte
	_, _ = rand.Read(id[:]) // It never fails.
	return hex.EncodeToString(id[:])
}

// End ends an entry permanently, even on a full disk. why is the value of the revocation.
func (l List) End(ctx context.Context, records *store.Records, e Entry, why []byte) error {
	ctx, cancel := records.Detach(kv.UseReserve(ctx))
	defer cancel()
	revocation := format.Add(e.ID, records.Now())
	revocation.Value = why
	if err := records.Append(ctx, db.RevocationsList, revocation); err != nil {
		return err
	}
	return l.drop(ctx, records, e.listed)
}

// drop keeps an entry ended if damage destroys its revocation.
func (l List) drop(ctx context.Context, records *store.Records, listed format.ListEntry) error {
	return records.Append(ctx, string(l), format.Drop(listed.Name, max(records.Now(), listed.Timestamp)))
}

// DropEnded drops the entries that another registry's revocations have ended.
func DropEnded(ctx context.Context, records *store.Records) error {
	for _, l := range All {
		lists, err := records.ListAll(ctx, string(l), db.RevocationsList)
		if err != nil {
			return err
		}
		for listed := range lists[0].All() {
			if lists[1].Has(Parse(listed).ID) {
				err = errors.Join(err, l.drop(ctx, records, listed))
			}
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// Saved is an entry in an export.
type Saved struct {
	List  List      `json:"list"`
	Name  string    `json:"name"`
	By    string    `json:"by"`
	Added time.Time `json:"added"`
}

// Entry returns the parts of the saved entry.
func (s Saved) Entry() Entry {
	listed := format.Add(s.Name, format.Timestamp(s.Added.UnixNano()))
	listed.Value = []byte(s.By)
	return Parse(listed)
}

// Save returns the entries of all lists.
func Save(ctx context.Context, records *store.Records) (saved []Saved, _ error) {
	for _, l := range All {
		entries, err := l.Read(ctx, records)
		if err != nil {
			return nil, err
		}
		for _, e := range entries {
			saved = append(saved, Saved{l, e.listed.Name, e.By, e.Added.UTC()})
		}
	}
	return saved, nil
}

// IsLacking reports whether a registry has neither stored nor ended the entry. It is false for a
// list that this version does not know.
func (s Saved) IsLacking(ctx context.Context, records *store.Records) (bool, error) {
	if !slices.Contains(All, s.List) {
		return false, nil
	}
	list, err := records.SalvageList(ctx, string(s.List))
	if err != nil {
		return false, err
	}
	revoked, err := records.SalvageList(ctx, db.RevocationsList)
	if err != nil {
		return false, err
	}
	_, isKnown := list.Get(s.Name)
	return !isKnown && !revoked.Has(s.Entry().ID), nil
}

// Restore stores the entry if the registry lacks it, and reports whether it did.
func (s Saved) Restore(ctx context.Context, records *store.Records) (restored bool, _ error) {
	isLacking, err := s.IsLacking(ctx, records)
	if err != nil {
		return false, err
	}
	if !isLacking {
		return false, nil
	}
	listed := s.Entry().listed
	listed.Timestamp = min(listed.Timestamp, records.Now())
	err = records.Append(ctx, string(s.List), listed)
	return err == nil, err
}
