package teamlist

import (
	"context"
	"time"

	"github.com/elliptics-registry/elliptics-registry/internal/images/revocable"
	"github.com/elliptics-registry/elliptics-registry/internal/store"
	"github.com/elliptics-registry/elliptics-registry/internal/store/format"
)

// Saved is a team's setting in an export.
type Saved struct {
	List  string    `json:"list"`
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

// Save returns the current entries of all kinds that exports carry.
func Save(ctx context.Context, records *store.Records) (saved []Saved, _ error) {
	for k := range revocable.All() {
		if !k.InExports {
			continue
		}
		entries, err := List{k}.Read(ctx, records)
		if err != nil {
			return nil, err
		}
		for _, e := range entries {
			saved = append(saved, Saved{k.List, e.listed.Name, e.By, e.Added.UTC()})
		}
	}
	return saved, nil
}

// IsLacking reports whether a registry has neither stored nor ended the entry. It is false for a
// list that this version does not import.
func (s Saved) IsLacking(ctx context.Context, records *store.Records) (bool, error) {
	k := revocable.Of(s.List)
	if k == nil || !k.InExports {
		return false, nil
	}
	return k.IsLacking(ctx, records, s.Entry().listed)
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
	err = records.Append(ctx, s.List, listed)
	return err == nil, err
}
