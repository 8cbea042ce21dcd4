package teams

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"path"
	"slices"

	"github.com/elliptics-registry/elliptics-registry/internal/config/policy"
	"github.com/elliptics-registry/elliptics-registry/internal/images/db"
	"github.com/elliptics-registry/elliptics-registry/internal/images/statefile"
	"github.com/elliptics-registry/elliptics-registry/internal/store"
)

// savedVersion differs from the versions of tokens and accounts, among which a backup stores teams.
const savedVersion = 4

// partSize is the number of entries in each part of a saved team. With their ancestors, they must
// fit into a line of an export. A whole team may not, as concurrent changes can pass MaxMembers.
const partSize = 500

// saved is a team in a backup, or a part of a large one. Parts can be restored in any order.
type saved struct {
	Version int     `json:"version"`
	Entries []entry `json:"entries"` // parents precede their children
}

func (s *Snapshot) encode() (lines [][]byte, err error) {
	for _, t := range s.All() {
		for part := range slices.Chunk(t.entries, partSize) {
			line, err := json.Marshal(saved{savedVersion, t.withAncestors(part)})
			if err != nil {
				return nil, err
			}
			lines = append(lines, line)
		}
	}
	return lines, nil
}

func (t *Team) withAncestors(part []entry) []entry {
	isNeeded := make(map[string]bool)
	for _, e := range part {
		isNeeded[e.ID] = true
	}
	for _, e := range slices.Backward(t.entries) {
		if isNeeded[e.ID] {
			isNeeded[e.Parent] = true
		}
	}
	return slices.DeleteFunc(slices.Clone(t.entries), func(e entry) bool { return !isNeeded[e.ID] })
}

// Save passes each team to f in JSON, for a backup. f must not change its argument.
func (s *Store) Save(ctx context.Context, f func(stored []byte) error) error {
	snapshot, err := s.read(ctx, s.records.List) // Read would cache what a backup's store.Gaps tolerate.
	if err != nil {
		return err
	}
	lines, err := snapshot.saved()
	if err != nil {
		return err
	}
	for _, line := range lines {
		if err := f(line); err != nil {
			return err
		}
	}
	return nil
}

// IsSaved reports whether a token in a backup is a team that Save has encoded.
func IsSaved(stored []byte) bool {
	var header struct{ Version int }
	return json.Unmarshal(stored, &header) == nil && header.Version == savedVersion
}

// SavedName returns the name of a team that Restore has accepted.
func SavedName(stored []byte) string {
	var t saved
	if json.Unmarshal(stored, &t) != nil || len(t.Entries) == 0 {
		return ""
	}
	return t.name()
}

// SavedNamespace returns the namespace of a valid team among the tokens of a backup, or else "".
func SavedNamespace(stored []byte) string {
	if t, err := decodeSaved(stored); err == nil && IsSaved(stored) {
		return t.Entries[0].Namespace
	}
	return ""
}

func (t saved) name() string { return path.Base(t.Entries[0].Namespace) }

func (t saved) isValid() bool {
	if len(t.Entries) == 0 || policy.CheckTeamName(t.name()) != nil {
		return false
	}
	hasBadID := func(e entry) bool { return len(e.ID) != idLength }
	isBadMember := func(e entry) bool { return e.Parent == "" || CheckMember(t.name(), e.Member, e.Role) != nil }
	return !slices.ContainsFunc(t.Entries, hasBadID) && !slices.ContainsFunc(t.Entries[1:], isBadMember)
}

func decodeSaved(stored []byte) (t saved, err error) {
	if json.Unmarshal(stored, &t) != nil || !t.isValid() {
		return saved{}, InvalidError("a team in the backup is damaged")
	}
	return t, nil
}

// Restore stores the entries of a saved team that the registry neither has nor has ended, and
// reports whether there were any. It fails with an InvalidError if the data is invalid, and with
// statefile.ErrNameTaken if another team has the name.
func (s *Store) Restore(ctx context.Context, stored []byte) (restored bool, err error) {
	t, err := decodeSaved(stored)
	if err != nil {
		return false, err
	}
	return s.restore(ctx, t)
}

func (s *Store) restore(ctx context.Context, t saved) (restored bool, err error) {
	lists, err := s.records.ListAll(ctx, db.TeamsList, db.RevocationsList)
	if err != nil {
		return false, err
	}
	existing, revoked := lists[0], lists[1]
	counts := map[string]bool{"": true}
	var missing []entry
	for _, e := range t.Entries {
		counts[e.ID] = counts[e.Parent] && !revoked.Has(e.ID)
		if counts[e.ID] && !existing.Has(e.ID) {
			missing = append(missing, e)
		}
	}
	if len(missing) == 0 {
		return false, nil
	}
	if missing[0].Parent == "" && hasTeam(existing, revoked, t.name()) {
		return false, fmt.Errorf("the team %q was skipped, because %w", t.name(), statefile.ErrNameTaken)
	}
	err = s.add(ctx, missing)
	return err == nil, err
}

// hasTeam decodes only the likely entries, because a restore calls it once for each team.
func hasTeam(entries, revoked *store.List, name string) bool {
	ending := []byte(name + `"}`)
	for listed := range entries.All() {
		if !bytes.HasSuffix(listed.Value, ending) || revoked.Has(listed.Name) {
			continue
		}
		var e entry
		if json.Unmarshal(listed.Value, &e) == nil && e.Parent == "" && path.Base(e.Namespace) == name {
			return true
		}
	}
	return false
}
