// Package teamlist stores the immutability rules and the webhooks of teams. Each is one entry of a
// list, so concurrent additions all apply:
//
//	"ID OWNER JSON", with the user who added it as the entry's value
//
// An entry is never edited. It ends as package revocable describes.
package teamlist

import (
	"context"
	"encoding/json"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/elliptics-registry/elliptics-registry/internal/images/revocable"
	"github.com/elliptics-registry/elliptics-registry/internal/store"
	"github.com/elliptics-registry/elliptics-registry/internal/store/format"
	"github.com/elliptics-registry/elliptics-registry/internal/store/kv"
)

// List is a kind whose entries have that form.
type List struct{ kind *revocable.Kind }

var (
	// Immutable holds policy.Selection values. Their owner is a namespace, so they outlive a lost
	// team.
	Immutable = List{revocable.TeamImmutable}
	// Webhooks holds the values of package teamhooks. Their owner is a team's ID.
	Webhooks = List{revocable.TeamWebhooks}
)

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

func (l List) read(ctx context.Context, readList revocable.ReadList) (entries []Entry, isDamaged bool, _ error) {
	view, err := l.kind.Read(kv.AsOf(ctx, time.Now()), readList)
	if err != nil {
		return nil, false, err
	}
	for _, listed := range view.Current() {
		entries = append(entries, Parse(listed))
	}
	slices.SortStableFunc(entries, func(a, b Entry) int { return a.Added.Compare(b.Added) })
	return entries, view.Entries.Damaged(), nil
}

// Encode returns the text of a new entry, or fails with ErrTooLong.
func Encode(owner string, value any) (string, error) {
	data, err := json.Marshal(value)
	if err != nil {
		return "", err
	}
	name := fmt.Sprintf("%s %s %s", revocable.NewID(), owner, data)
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
	return Parse(listed), records.Append(ctx, l.kind.List, listed)
}

// End ends an entry permanently, even on a full disk. why is the value of the revocation.
func (l List) End(ctx context.Context, records *store.Records, e Entry, why []byte) error {
	return l.kind.End(ctx, records, why, e.listed.Name)
}
