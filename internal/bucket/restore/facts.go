package restore

import (
	"context"
	"errors"
	"fmt"
	"io"
	"slices"

	"github.com/elliptics-registry/elliptics-registry/internal/bucket/layout"
	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/images/kinds"
	"github.com/elliptics-registry/elliptics-registry/internal/images/statefile"
)

// factReader finds and reads the facts for a restored snapshot.
type factReader struct {
	*Source
	// newest is the snapshot from which security-related data, such as tokens and blocked images,
	// is read even if an older snapshot is being restored. See kinds.Kind.FromNewest.
	newest layout.Name
	// report is called for each damaged part. Calls may be concurrent.
	report    func(images.Problem)
	snapshots map[layout.Name]*layout.Snapshot // caches the snapshots; an unreadable one maps to nil
}

// holder pairs a snapshot with its name. It identifies the snapshot from which one kind of facts is
// read. That can differ from the snapshot whose images are restored; see factReader.find.
type holder struct {
	layout.Name
	*layout.Snapshot
}

// newestOf returns the newest snapshot of a branch.
func (s *Source) newestOf(branch string) layout.Name {
	own := s.history.Of(branch)
	return own[len(own)-1].Name
}

// find returns the snapshot from which to read the facts of kind k. That is normally the restored
// snapshot, or r.newest if k.FromNewest is set. If that snapshot is unreadable, or was written by a
// version that lacks the kind, find falls back to earlier snapshots. It returns nil if none of them
// has the kind.
func (r *factReader) find(ctx context.Context, k *kinds.Kind) (*holder, error) {
	candidates := r.history.Chain(r.Snapshot)
	if k.FromNewest {
		candidates = append(candidates, r.history.Chain(r.newest)...)
	}
	for _, e := range slices.Backward(candidates) {
		snapshot, err := r.readSnapshot(ctx, e.Name)
		if err != nil {
			return nil, err
		}
		if snapshot != nil && (slices.Contains(snapshot.Kinds, k.Name) || snapshot.Kinds == nil && k.InMixedParts != nil) {
			return &holder{e.Name, snapshot}, nil
		}
	}
	return nil, nil
}

// readSnapshot reads and caches a snapshot. It returns nil without an error if the snapshot is
// damaged or no longer exists.
func (r *factReader) readSnapshot(ctx context.Context, name layout.Name) (*layout.Snapshot, error) {
	if snapshot, known := r.snapshots[name]; known {
		return snapshot, nil
	}
	snapshot, err := r.bucket.ReadSnapshot(ctx, name)
	if isUnreadable(err) {
		snapshot = nil
	} else if err != nil {
		return nil, err
	}
	if r.snapshots == nil {
		r.snapshots = make(map[layout.Name]*layout.Snapshot)
	}
	r.snapshots[name] = snapshot
	return snapshot, nil
}

// each calls f concurrently for each fact of the kind k in the snapshot h. It skips damaged parts
// of the snapshot, and reports whether all parts were intact.
func (r *factReader) each(ctx context.Context, h *holder, k *kinds.Kind, f func(context.Context, *layout.Line) error) (intact bool, err error) {
	isMixed := h.Kinds == nil
	parts := slices.DeleteFunc(slices.Clone(h.Parts), func(p layout.Part) bool { return !isMixed && p.Kind != k.Name })
	failures := make([]error, len(parts))
	err = r.bucket.Each(ctx, len(parts), func(ctx context.Context, i int) error {
		lines, err := r.factsIn(ctx, parts[i])
		if isUnreadable(err) && ctx.Err() == nil {
			failures[i] = err
			r.report(images.Problem{Reason: fmt.Sprintf("%v, so the %s in it are left out", err, k.Name)})
			return nil
		}
		for _, l := range lines {
			if err == nil && (!isMixed || k.InMixedParts(l)) {
				err = f(ctx, l)
			}
		}
		return err
	})
	return errors.Join(failures...) == nil, err
}

// factsIn returns the lines of a part that are neither manifests nor tags. It returns them only
// after the whole part has been verified.
func (s *Source) factsIn(ctx context.Context, p layout.Part) (facts []*layout.Line, err error) {
	s.mu.Lock()
	facts, known := s.mixed[p.Key]
	s.mu.Unlock()
	if known {
		return facts, nil
	}
	err = s.bucket.ReadPart(ctx, p.Key, func(l *layout.Line) error {
		if isFact(l) {
			facts = append(facts, l)
		}
		return nil
	})
	if err != nil {
		return nil, err
	}
	if p.Kind == "" {
		s.rememberMixed(p.Key, facts)
	}
	return facts, nil
}

func isFact(l *layout.Line) bool { return l.Manifest == nil && l.Tag == nil }

// rememberMixed caches the facts that were found in a part with manifests and tags, so that the
// part need not be downloaded again. Only older versions wrote such mixed parts.
func (s *Source) rememberMixed(key string, facts []*layout.Line) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.mixed[key] = facts
}

// PrepareImport builds the _registry.jsonl file, which an import then reads through File. The file
// holds the tag histories, the blocked images, the tokens, and their days of last use.
//
// The blocked images and the tokens come from the newest snapshot of the chosen branch. Later
// branches are ignored, because their registries may have been restored without tokens.
func (s *Source) PrepareImport(ctx context.Context) error {
	start := s.spool.size
	if _, err := s.spool.appendLine(statefile.Header(s.Time)); err != nil {
		return err
	}
	facts := factReader{Source: s, newest: s.newestOf(s.Snapshot.Branch), report: func(p images.Problem) {
		s.mu.Lock()
		defer s.mu.Unlock()
		s.Skipped = append(s.Skipped, p)
	}}
	for _, k := range []*kinds.Kind{kinds.Blocks, kinds.Tokens} {
		h, err := facts.find(ctx, k)
		if err == nil && h != nil {
			_, err = facts.each(ctx, h, k, func(_ context.Context, l *layout.Line) error {
				s.mu.Lock()
				defer s.mu.Unlock()
				_, err := s.spool.appendLine(*l)
				return err
			})
		}
		if err == nil && h != nil && k == kinds.Tokens {
			err = s.spoolUses(ctx, h.Parts)
		}
		if err != nil {
			return err
		}
	}
	for _, r := range s.repositories {
		for _, t := range r.tags {
			if _, err := io.Copy(s.spool, s.spool.open(t.line)); err != nil {
				return err
			}
		}
	}
	_, err := s.spool.appendLine(statefile.Line{End: &statefile.Counts{Repositories: len(s.repositories)}})
	s.state = section{start, s.spool.size - start}
	return err
}

// spoolUses appends the days of last use in a snapshot's parts to the state file.
func (s *Source) spoolUses(ctx context.Context, parts []layout.Part) error {
	for _, p := range parts {
		if !kinds.HoldsUses(p.Kind) {
			continue
		}
		for _, use := range readUses(ctx, s.bucket, p) {
			if _, err := s.spool.appendLine(statefile.Line{Entry: use}); err != nil {
				return err
			}
		}
	}
	return nil
}
