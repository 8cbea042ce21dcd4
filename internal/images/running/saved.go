package running

import (
	"cmp"
	"context"
	"fmt"
	"iter"
	"slices"

	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/images/running/runlist"
	"github.com/elliptics-registry/elliptics-registry/internal/store/format"
)

// Saved is an entry of the list in an export, together with the header of its environment.
type Saved struct {
	Environment string           `json:"environment"`
	Reporter    string           `json:"reporter,omitempty"`
	Reported    format.Timestamp `json:"reported"`
	Repository  string           `json:"repository"`
	Reference   string           `json:"reference"`
	State       runlist.State    `json:"state,omitempty"`
	Since       format.Timestamp `json:"since"`
	Existed     bool             `json:"existed,omitempty"`
}

// Save yields all entries for an export. It does no I/O.
func (l *List) Save() iter.Seq[Saved] {
	return func(yield func(Saved) bool) {
		for e := range l.entries("") {
			header, _ := l.list.Get(runlist.Separator + e.Environment) // A damaged list may lack it.
			saved := Saved{
				Environment: e.Environment, Reporter: string(header.Value), Reported: cmp.Or(header.Timestamp, e.Since),
				Repository: e.Repository, Reference: e.Reference, State: e.State, Since: e.Since, Existed: e.Existed,
			}
			if !yield(saved) {
				return
			}
		}
	}
}

// Restore adds the entries of an export, so that their images are protected until the reporters
// work again. It skips an environment of which the registry has a different report, or which was
// removed here. Repeating an interrupted Restore completes it. It can fail with ErrInvalid or
// ErrFull.
func Restore(ctx context.Context, s *images.Store, saved []Saved) error {
	if len(saved) == 0 {
		return nil
	}
	l, err := Read(ctx, s)
	if err != nil {
		return err
	}
	now := s.DB().Records().Now() // A timestamp from the future would win over later reports.
	var headers, additions []format.ListEntry
	isClaimed := make(map[string]bool)
	for _, v := range saved {
		e := runlist.Entry{Repository: v.Repository, Reference: v.Reference, Environment: v.Environment, Existed: v.Existed}
		if err := cmp.Or(CheckName(e.Environment), imageOf(e).check()); err != nil {
			return fmt.Errorf("%w: %w", ErrInvalid, err)
		}
		header, isKnown := l.list.Get(runlist.Separator + e.Environment)
		if isKnown && (header.Dropped() || header.Timestamp != v.Reported) {
			continue
		}
		if !isKnown && !isClaimed[e.Environment] {
			isClaimed[e.Environment] = true
			headers = append(headers, newHeader(e.Environment, v.Reporter, min(v.Reported, now)))
		}
		if !l.list.Has(e.Name()) {
			additions = append(additions, e.In(v.State, min(v.Since, now)))
		}
	}
	if err := l.checkRoom("", len(additions)); err != nil {
		return err
	}
	return l.write(ctx, slices.Concat(headers, additions))
}
