package restore

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/elliptics-registry/elliptics-registry/internal/bucket/layout"
	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/images/gc"
	"github.com/elliptics-registry/elliptics-registry/internal/images/kinds"
	"github.com/elliptics-registry/elliptics-registry/internal/images/scans"
)

// maxPullsAge is the age of a snapshot beyond which its pull times are too old to show which images
// are in use.
const maxPullsAge = 24 * time.Hour

// newest returns the newest snapshot of the bucket's open branch, which is the branch that no other
// branch supersedes. If the bucket has no open branch, or several, newest returns the newest
// snapshot of the branch that is being restored.
func (s *Source) newest() layout.Name {
	return cmp.Or(s.history.Newest(), s.newestOf(s.Snapshot.Branch))
}

// checkNewest reports a problem if the newest snapshot is unreadable. Every restore takes the purge
// markers, the list of blocked images, and the tokens from the newest snapshot. If that snapshot is
// unreadable, they come from an older one, and may be outdated.
func (l *loader) checkNewest(ctx context.Context) error {
	snapshot, err := l.facts.readSnapshot(ctx, l.facts.newest)
	if err == nil && snapshot == nil {
		l.problem(images.Problem{Reason: fmt.Sprintf("the newest snapshot %s is unreadable, so the purges, blocks, findings, exceptions, and tokens may be outdated", l.facts.newest)})
	}
	return err
}

// follows reports whether the snapshot that is being restored descends from the snapshot other.
// Comparing sequence numbers would not be enough, because the two snapshots may be on unrelated
// branches.
func (s *Source) follows(other layout.Name) bool {
	return other != s.Snapshot && slices.ContainsFunc(s.history.Chain(s.Snapshot), func(e layout.Entry) bool { return e.Name == other })
}

// eachPurge calls f concurrently for each of the backup's purge markers, which name erased content
// that must not be restored. The markers normally come from the newest snapshot, but can come from
// an earlier one (see find). If they predate the restored snapshot, eachPurge ignores them, because
// the content may have been pushed again on purpose in between.
func (r *factReader) eachPurge(ctx context.Context, f func(context.Context, images.PurgeMarker) error) error {
	h, err := r.find(ctx, kinds.Purges)
	if err != nil {
		return err
	}
	if h == nil || r.follows(h.Name) {
		return nil
	}
	quiet := *r
	quiet.report = func(images.Problem) {} // loadFacts reads the same parts, and reports their damage.
	_, err = quiet.each(ctx, h, kinds.Purges, func(ctx context.Context, line *layout.Line) error {
		if line.Purged == nil {
			return nil
		}
		return f(ctx, *line.Purged)
	})
	return err
}

// checkNoLogins fails with ErrHasLogins if a restore would find logins. The snapshot's unreadable
// parts are left to the restore, which reports them.
func (s *Source) checkNoLogins(ctx context.Context) error {
	facts := factReader{Source: s, newest: s.newest(), report: func(images.Problem) {}}
	h, err := facts.find(ctx, kinds.Tokens)
	if err != nil {
		return err
	}
	if h == nil {
		return nil
	}
	_, err = facts.each(ctx, h, kinds.Tokens, func(context.Context, *layout.Line) error { return ErrHasLogins })
	return err
}

// readPurges fills l.purged from the backup's purge markers.
func (l *loader) readPurges(ctx context.Context) error {
	var mu sync.Mutex
	return l.facts.eachPurge(ctx, func(_ context.Context, m images.PurgeMarker) error {
		mu.Lock()
		defer mu.Unlock()
		l.purged[m.Repository+"@"+string(m.Digest)] = true
		return nil
	})
}

// loadFacts loads the data other than images, such as tokens and pull times. It also keeps
// retention rules from acting on outdated data: it marks all images as just pulled if recent pull
// times are missing, and pauses retention if the snapshot is not the newest.
func (l *loader) loadFacts(ctx context.Context) error {
	if err := l.records.SkipEarlierPurges(ctx); err != nil {
		return err
	}
	var lacking []string
	knowsPulls := false
	for _, k := range kinds.Facts() {
		// Flush the pending writes first, because loading one kind of facts may need to read the
		// images, or the facts that were loaded earlier.
		if err := l.records.Flush(ctx); err != nil {
			return err
		}
		h, err := l.facts.find(ctx, k)
		if err != nil {
			return err
		}
		if h == nil {
			lacking = append(lacking, k.Name)
			continue
		}
		if k.OnlyNewest && h.Name != l.facts.newest {
			l.note("the newest snapshot has no readable %s, and those of earlier snapshots are left out, because they may have been withdrawn", k.Name)
			continue
		}
		intact, err := l.facts.each(ctx, h, k, func(ctx context.Context, line *layout.Line) error { return l.loadFact(ctx, k, line) })
		if err != nil {
			return err
		}
		if k == kinds.Findings {
			if err := l.loadEarlierFindings(ctx, h); err != nil {
				return err
			}
		}
		// KeepTokens revokes every token that was not loaded, so call it only if the tokens came
		// intact from the newest snapshot. Otherwise, it could revoke a valid token, and that
		// revocation would spread to follower registries.
		isCurrent := intact && h.Name == l.facts.newest
		if k == kinds.Tokens && isCurrent && l.opt.KeepTokens != nil {
			if err := l.opt.KeepTokens(ctx, l.tokens); err != nil {
				return err
			}
		}
		if k == kinds.Pulls {
			knowsPulls = intact && l.records.Store().Now().Sub(h.Time) <= maxPullsAge
		}
	}
	if len(lacking) > 0 {
		l.note("an earlier version wrote this backup, which lacks these kinds of records: %s", strings.Join(lacking, ", "))
	}
	if !knowsPulls {
		l.note("the backup has no recent record of pulls, so every image counts as just pulled")
		if err := l.markAllPulled(ctx); err != nil {
			return err
		}
	}
	if err := l.records.Flush(ctx); err != nil {
		return err
	}
	if l.source.Snapshot == l.facts.newest {
		return nil
	}
	until, err := gc.PauseRetention(ctx, l.records.Store())
	l.note("this is not the newest snapshot, so retention rules delete nothing until %s", until.UTC().Format(time.RFC3339))
	return err
}

// loadEarlierFindings loads the findings of the restored snapshot for the images that have no scan
// in the snapshot newest, usually because they were deleted in between.
func (l *loader) loadEarlierFindings(ctx context.Context, newest *holder) error {
	restored, err := l.facts.readSnapshot(ctx, l.source.Snapshot)
	if err != nil {
		return err
	}
	if restored == nil || restored.Kinds == nil || newest.Name == l.source.Snapshot {
		return nil
	}
	if err := l.records.Flush(ctx); err != nil {
		return err
	}
	results := scans.New(l.records.Store())
	_, err = l.facts.each(ctx, &holder{l.source.Snapshot, restored}, kinds.Findings, func(ctx context.Context, line *layout.Line) error {
		if line.Scan != nil {
			result, err := results.Result(ctx, line.Scan.Repository, line.Scan.Digest)
			if images.IsUnavailable(err) || result.Summary != nil {
				return err
			}
		}
		return l.loadFact(ctx, kinds.Findings, line)
	})
	return err
}

// loadFact loads one fact. It reports an invalid fact as a problem.
func (l *loader) loadFact(ctx context.Context, k *kinds.Kind, line *layout.Line) error {
	err := k.Load(ctx, k, kinds.Target{Loader: l.records, Token: l.loadToken}, line)
	if err == nil || images.IsUnavailable(err) || ctx.Err() != nil {
		return err
	}
	l.problem(images.Problem{Reason: fmt.Sprintf("one of the %s cannot be restored: %v", k.Name, err)})
	return nil
}

func (l *loader) loadToken(ctx context.Context, stored []byte) (err error) {
	restored := false
	if l.opt.Tokens != nil {
		restored, err = l.opt.Tokens(ctx, stored)
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	l.tokens = append(l.tokens, stored)
	if restored {
		l.report.Tokens++
	}
	return err
}

func (l *loader) markAllPulled(ctx context.Context) error {
	now := l.records.Timestamp(0)
	for name, r := range l.source.repositories {
		for _, m := range r.manifests {
			if images.CheckRepository(name) != nil || images.CheckDigest(m.digest) != nil {
				continue // The load has refused this manifest for its invalid name or digest.
			}
			if err := l.records.AddPull(ctx, name, m.digest, now); err != nil {
				return err
			}
		}
	}
	return nil
}
