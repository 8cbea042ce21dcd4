package restore

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/elliptics-registry/elliptics-registry/internal/bucket/layout"
)

// Choice selects a snapshot. The zero value selects the newest snapshot of the only open branch.
type Choice struct {
	// Snapshot is the name of a snapshot, or a branch.
	Snapshot string
	// At, unless it is zero, excludes the snapshots that were taken after that time.
	At time.Time
}

// ErrChoice matches the errors about a Choice that selects no snapshot, or is ambiguous.
var ErrChoice = errors.New(`"bucket snapshots" lists the choices for --snapshot`)

// candidates returns the snapshots that a choice permits, newest first.
func (c Choice) candidates(ctx context.Context, b *layout.Bucket, h *layout.History) ([]layout.Entry, error) {
	if i := slices.IndexFunc(h.Entries, func(e layout.Entry) bool { return e.String() == c.Snapshot }); i >= 0 {
		if !c.At.IsZero() {
			return nil, fmt.Errorf("--at cannot be combined with the name of a snapshot, only with a branch; %w", ErrChoice)
		}
		return h.Entries[i : i+1], nil
	}
	branches := h.Open()
	switch {
	case c.Snapshot != "":
		branches = []string{c.Snapshot}
		if len(h.Of(c.Snapshot)) == 0 {
			return nil, fmt.Errorf("%s has no snapshot or branch %q; %w", b, c.Snapshot, ErrChoice)
		}
	case len(branches) != 1:
		return nil, fmt.Errorf("several registries have written to %s, on the branches %s; %w", b, strings.Join(branches, " and "), ErrChoice)
	}
	found, err := c.before(ctx, b, h.Of(branches[0]))
	if err != nil || len(found) > 0 {
		return found, err
	}
	// The time may precede a restore or a claim, which began the open branch.
	for _, branch := range h.Branches() {
		if c.Snapshot != "" || branch == branches[0] {
			continue
		}
		earlier, err := c.before(ctx, b, h.Of(branch))
		if err != nil {
			return nil, err
		}
		if len(earlier) > 0 && len(found) > 0 {
			return nil, fmt.Errorf("the branches %s and %s both have snapshots before that time; %w", found[0].Branch, branch, ErrChoice)
		}
		found = append(found, earlier...)
	}
	if len(found) == 0 {
		return nil, fmt.Errorf("%s has no snapshot before %s; %w", b, c.At.Format(time.RFC3339), ErrChoice)
	}
	return found, nil
}

// before returns the snapshots of one branch that At permits, newest first.
func (c Choice) before(ctx context.Context, b *layout.Bucket, entries []layout.Entry) ([]layout.Entry, error) {
	slices.Reverse(entries)
	for ; len(entries) > 0 && !c.At.IsZero(); entries = entries[1:] {
		s, err := b.ReadSnapshot(ctx, entries[0].Name)
		if err == nil && !s.Time.After(c.At) {
			break
		}
		if err != nil && !isUnreadable(err) {
			return nil, err
		}
	}
	return entries, nil
}

func isUnreadable(err error) bool {
	return errors.Is(err, layout.ErrDamaged) || errors.Is(err, layout.ErrExpired)
}
