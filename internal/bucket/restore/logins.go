package restore

import (
	"context"
	"fmt"
	"slices"
	"strings"

	"github.com/elliptics-registry/elliptics-registry/internal/bucket/layout"
	"github.com/elliptics-registry/elliptics-registry/internal/images/kinds"
	"github.com/elliptics-registry/elliptics-registry/internal/images/statefile"
	"github.com/elliptics-registry/elliptics-registry/internal/s3"
)

// ReadLogins reads the logins in the newest snapshot of a branch, which may be "" if only one is
// open. It reads no manifests or tags, and lists no blobs.
//
// Unlike Open, it fails with layout.ErrDamaged if anything is unreadable, because an older snapshot
// would lack the latest revocations. It can also fail with ErrNoBackup or ErrChoice.
func ReadLogins(ctx context.Context, b *layout.Bucket, branch string) (*kinds.Logins, error) {
	ctx = s3.WithBackoff(ctx)
	if strings.Contains(branch, "/") {
		return nil, fmt.Errorf("logins come from the newest snapshot, so name only its branch, which precedes the slash; %w", ErrChoice)
	}
	h, err := readHistory(ctx, b)
	if err != nil {
		return nil, err
	}
	branch, err = Choice{Snapshot: branch}.branch(ctx, b, h)
	if err != nil {
		return nil, err
	}
	own := h.Of(branch)
	name := own[len(own)-1].Name
	snapshot, err := b.ReadSnapshot(ctx, name)
	if err != nil {
		return nil, err
	}
	if snapshot.Kinds == nil {
		return nil, fmt.Errorf(`an earlier version has mixed the tokens of %s with its images; use "import --tokens"`, name)
	}
	logins := &kinds.Logins{
		Snapshot: name.String(), Time: snapshot.Time, Problems: snapshot.Problems,
		HasRevocations: slices.Contains(snapshot.Kinds, kinds.Revocations.Name),
	}
	for _, p := range snapshot.Parts {
		if kinds.HoldsUses(p.Kind) {
			logins.Uses = append(logins.Uses, readUses(ctx, b, p)...)
		}
		if !kinds.HoldsLogins(p.Kind) {
			continue
		}
		err := b.ReadPart(ctx, p.Key, func(l *layout.Line) error {
			if !logins.Add(l) {
				return fmt.Errorf("%w: %w", layout.ErrDamaged, kinds.ErrInvalid)
			}
			return nil
		})
		if err != nil {
			return nil, fmt.Errorf("cannot read the %s of the newest snapshot: %w", p.Kind, err)
		}
	}
	return logins, nil
}

// readUses returns the days of last use in a part, or none if the part is unreadable.
func readUses(ctx context.Context, b *layout.Bucket, p layout.Part) []*statefile.Entry {
	var part kinds.Logins
	if b.ReadPart(ctx, p.Key, func(l *layout.Line) error { part.Add(l); return nil }) != nil {
		return nil
	}
	return part.Uses
}
