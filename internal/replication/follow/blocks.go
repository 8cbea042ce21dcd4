package follow

import (
	"context"
	"errors"
	"maps"
	"net/http"
	"net/url"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/opencontainers/go-digest"

	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/store"
)

// entriesPerRequest keeps the URL of a question about held blocks short.
const entriesPerRequest = 50

var errUnjudged = errors.New("the source is still purging, or cannot read some images; if this lasts, see its status")

// blocksVersion changes whenever the source's answer about a repository's blocks may change what
// this registry stores.
type blocksVersion struct {
	denylist, fingerprint string // of the source
	held                  int    // the blocks that this registry has for the repository
}

// copyBlocks adopts the source's blocks in the followed repositories, even in those that the source
// no longer lists. It returns its failures as differences, because they must not stop the images.
func (f *Follower) copyBlocks(ctx context.Context) (failures []difference) {
	if f.source.denylistVersion == "" {
		return nil
	}
	all, err := f.store.FollowedBlocks(store.IgnoreGaps(ctx))
	if err != nil {
		return []difference{{kind: kindUnfollowed, name: "blocks", message: err.Error()}}
	}
	held := make(map[string][]images.FollowedBlock)
	for _, b := range all {
		if b.Source == f.opt.Name {
			held[b.Repository] = append(held[b.Repository], b)
		}
	}
	versionOf := func(r *repository) blocksVersion {
		return blocksVersion{f.source.denylistVersion, r.offered.Fingerprint, len(held[r.name])}
	}
	var due []*repository
	for _, r := range f.repositories {
		if r.followed.Load() && f.sourceName(r.name) != "" && r.blocksCopied != versionOf(r) {
			due = append(due, r)
		}
	}
	var mu sync.Mutex
	_ = each(ctx, due, f.concurrency(maxConcurrentRepositories), func(ctx context.Context, r *repository) error {
		err := f.copyBlocksOf(ctx, r.name, held[r.name])
		if err == nil {
			r.blocksCopied = versionOf(r)
			return nil
		}
		mu.Lock()
		defer mu.Unlock()
		// The status already reports a repository that the follower may no longer pull.
		isHidden := slices.Contains([]int{http.StatusUnauthorized, http.StatusForbidden, http.StatusNotFound}, statusOf(err))
		switch {
		case isHidden, len(failures) >= maxItemFailures:
		case errors.As(err, new(stillServedError)):
			failures = append(failures, difference{kind: kindServed, name: r.name, message: err.Error()})
		default:
			failures = append(failures, difference{kind: kindUnfollowed, name: r.name, message: "cannot copy the source's blocks: " + err.Error()})
		}
		if isInterruption(ctx, err) {
			return err
		}
		return nil
	})
	return failures
}

// copyBlocksOf asks the source about one repository, for which this registry holds some blocks.
func (f *Follower) copyBlocksOf(ctx context.Context, repository string, held []images.FollowedBlock) error {
	type key struct {
		digest  digest.Digest
		entry   string
		isLayer bool
	}
	var entries []string
	known := make(map[key]time.Time)
	for _, b := range held {
		if b.IsPurge() {
			entries = append(entries, string(b.Digest))
			continue
		}
		entries = append(entries, b.Entry)
		known[key{b.Digest, b.Entry, b.IsLayer}] = b.Since
	}
	slices.Sort(entries)
	answer, err := f.source.blocks(ctx, f.sourceName(repository), slices.Compact(entries))
	if err != nil {
		return err
	}
	var adopted, lifted []images.FollowedBlock
	for _, b := range answer.Blocked {
		if since, isKnown := known[key{b.Digest, b.Entry, b.IsLayer}]; !isKnown || since.Before(b.Since) {
			adopted = append(adopted, images.FollowedBlock{SourceBlock: b, Repository: repository, Source: f.opt.Name})
		}
		delete(answer.Lifted, b.Entry)
	}
	for _, b := range held {
		// A source on an older disk may know only that an earlier block was lifted.
		if at, isLifted := answer.Lifted[b.Entry]; isLifted && !at.Before(b.Since) {
			lifted = append(lifted, b)
		}
	}
	if len(adopted)+len(lifted) > 0 {
		f.opt.Logger.Info("the source's blocks have changed", "repository", repository, "blocked", len(adopted), "lifted", len(lifted))
	}
	if answer.Incomplete { // Another entry may still cover a manifest that the source could not judge.
		lifted = nil
	}
	if err := f.store.ChangeFollowedBlocks(ctx, adopted, lifted); err != nil {
		return err
	}
	if err := f.copyPurges(ctx, repository, held, answer); err != nil {
		return err
	}
	if answer.Incomplete {
		return errUnjudged
	}
	return nil
}

// blocks asks what a repository refuses or has purged, and which of some entries have ended.
func (s *source) blocks(ctx context.Context, repository string, entries []string) (*images.SourceBlocks, error) {
	all := &images.SourceBlocks{Lifted: make(map[string]time.Time)}
	isInvalid := func(b images.SourceBlock) bool { return !b.IsValid() }
	isInvalidPurge := func(b images.SourceBlock) bool { return !b.IsValid() || !b.IsPurge() }
	for {
		asked := entries[:min(len(entries), entriesPerRequest)]
		entries = entries[len(asked):]
		var answer images.SourceBlocks
		if err := s.get(ctx, repository, "inventory", url.Values{"blocks": {strings.Join(asked, ",")}}, maxResponse, &answer); err != nil {
			return nil, err
		}
		if answer.Blocked == nil || slices.ContainsFunc(answer.Blocked, isInvalid) || slices.ContainsFunc(answer.Purged, isInvalidPurge) {
			return nil, errMalformed
		}
		all.Blocked = answer.Blocked
		all.Purged = answer.Purged
		all.Present = append(all.Present, answer.Present...)
		all.Incomplete = answer.Incomplete
		maps.Copy(all.Lifted, answer.Lifted)
		if len(entries) == 0 {
			return all, nil
		}
	}
}
