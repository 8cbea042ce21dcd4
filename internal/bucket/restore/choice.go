package restore

import (
	"cmp"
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
	// Snapshot is the name of a snapshot or of a branch. A branch name selects that branch's newest
	// snapshot.
	Snapshot string
	// At, unless it is zero, excludes the snapshots that were taken after that time. If Snapshot is
	// empty, At also selects the branch that was open at that time.
	At time.Time
}

// ErrChoice is wrapped by the errors that are returned if a Choice matches no snapshot, or is
// ambiguous.
var ErrChoice = errors.New(`"bucket snapshots" lists the choices for --snapshot`)

// candidates returns the snapshots that match a choice, newest first.
func (c Choice) candidates(ctx context.Context, b *layout.Bucket, h *layout.History) ([]layout.Entry, error) {
	if i := slices.IndexFunc(h.Entries, func(e layout.Entry) bool { return e.String() == c.Snapshot }); i >= 0 {
		if !c.At.IsZero() {
			return nil, fmt.Errorf("--at cannot be combined with the name of a snapshot, only with a branch; %w", ErrChoice)
		}
		return h.Entries[i : i+1], nil
	}
	branch, err := c.branch(ctx, b, h)
	if err != nil {
		return nil, err
	}
	var found []layout.Entry
	if own := h.Of(branch); len(own) > 0 {
		found, err = c.before(ctx, b, h.Chain(own[len(own)-1].Name))
	}
	if err == nil && len(found) == 0 {
		err = fmt.Errorf("%s has no snapshot before %s; %w", b, c.At.Format(time.RFC3339), ErrChoice)
	}
	return found, err
}

// branch returns the branch that a choice selects. It returns "" if no branch existed at c.At.
func (c Choice) branch(ctx context.Context, b *layout.Bucket, h *layout.History) (branch string, err error) {
	if c.Snapshot != "" {
		if len(h.Of(c.Snapshot)) == 0 {
			return "", fmt.Errorf("%s has no snapshot or branch %q; %w", b, c.Snapshot, ErrChoice)
		}
		return c.Snapshot, nil
	}
	open := h.Open()
	if !c.At.IsZero() {
		open, err = openAt(ctx, b, h, c.At)
		if err != nil {
			return "", err
		}
		if len(open) == 0 {
			return "", nil
		}
	}
	if len(open) != 1 {
		return "", fmt.Errorf("several registries have written to %s, on the branches %s; %w", b, strings.Join(open, " and "), ErrChoice)
	}
	return open[0], nil
}

// openAt returns the branches that were open at the given time: they had been started, and had not
// been superseded yet.
func openAt(ctx context.Context, b *layout.Bucket, h *layout.History, at time.Time) (open []string, err error) {
	examined := make(map[string]bool)
	superseded := make(map[string]bool)
	for _, e := range slices.Backward(h.Entries) {
		if examined[e.Branch] || superseded[e.Branch] {
			continue
		}
		examined[e.Branch] = true
		first, err := firstReadable(ctx, b, h.Of(e.Branch))
		if err != nil {
			return nil, err
		}
		if first == nil || cmp.Or(first.Opened, first.Time).After(at) {
			continue
		}
		open = append(open, e.Branch)
		for _, branch := range first.Supersedes {
			superseded[branch] = true
		}
	}
	slices.Sort(open)
	return slices.DeleteFunc(open, func(branch string) bool { return superseded[branch] }), nil
}

// firstReadable reads the first of the snapshots that is readable. It returns nil if none is.
func firstReadable(ctx context.Context, b *layout.Bucket, entries []layout.Entry) (*layout.Snapshot, error) {
	for _, e := range entries {
		if s, err := b.ReadSnapshot(ctx, e.Name); !isUnreadable(err) {
			return s, err
		}
	}
	return nil, nil
}

// before returns the given snapshots newest first, without those that were taken after c.At. It
// reverses entries in place.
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
