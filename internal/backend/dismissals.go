package backend

import (
	"context"
	"slices"
	"strings"
)

// dismissalsKey names the record with the IDs of the dismissed problems, one per line. Its prefix
// keeps it out of backups, so a restored registry reports all of its problems again.
const dismissalsKey = "elliptics-registry:dismissed"

// maxDismissals limits the number of stored dismissals. The oldest are dropped first.
const maxDismissals = 64

// Dismissals returns the IDs of the problems that an operator has dismissed.
func (s *Storage) Dismissals(ctx context.Context) ([]string, error) {
	record, err := s.store.Read(ctx, dismissalsKey)
	if err != nil {
		return nil, err
	}
	if record == nil || !record.Exists() {
		return nil, nil
	}
	return strings.Fields(string(record.Inline)), nil
}

// SetDismissed dismisses a problem, or undoes its dismissal. It reports whether that was a change.
func (s *Storage) SetDismissed(ctx context.Context, id string, dismissed bool) (changed bool, err error) {
	ids, err := s.Dismissals(ctx)
	if err != nil {
		return false, err
	}
	if slices.Contains(ids, id) == dismissed {
		return false, nil
	}
	if dismissed {
		ids = append(ids, id)
	} else {
		ids = slices.DeleteFunc(ids, func(other string) bool { return other == id })
	}
	ids = ids[max(len(ids)-maxDismissals, 0):]
	return true, s.store.Save(ctx, dismissalsKey, []byte(strings.Join(ids, "\n")+"\n"))
}
