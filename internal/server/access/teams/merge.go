package teams

import (
	"context"
	"slices"
)

// Decode returns the teams in all lines that Save has encoded, or fails with an InvalidError.
func Decode(lines [][]byte) (*Snapshot, error) {
	var entries []entry
	seen := make(map[string]bool) // The parts of a large team repeat their ancestors.
	for _, line := range lines {
		t, err := decodeSaved(line)
		if err != nil {
			return nil, err
		}
		for _, e := range t.Entries {
			if !seen[e.ID] {
				seen[e.ID] = true
				entries = append(entries, e)
			}
		}
	}
	return snapshotOf(entries), nil
}

// Without returns the teams as they would be after some revocations.
func (s *Snapshot) Without(isRevoked func(id string) bool) *Snapshot {
	var entries []entry
	for _, t := range s.All() {
		entries = append(entries, t.entries...)
	}
	return snapshotOf(slices.DeleteFunc(entries, func(e entry) bool { return isRevoked(e.ID) }))
}

// Merge is like Restore, for a team from Decode. It leaves out the named members.
func (s *Store) Merge(ctx context.Context, t *Team, without []string) (restored bool, err error) {
	entries := slices.DeleteFunc(slices.Clone(t.entries), func(e entry) bool { return slices.Contains(without, e.Member) })
	return s.restore(ctx, saved{Entries: entries})
}
