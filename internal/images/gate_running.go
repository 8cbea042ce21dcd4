package images

import (
	"context"
	"errors"
	"fmt"
	"sync"

	"github.com/opencontainers/go-digest"

	"github.com/elliptics-registry/elliptics-registry/internal/images/db"
	"github.com/elliptics-registry/elliptics-registry/internal/images/permit"
	"github.com/elliptics-registry/elliptics-registry/internal/images/running/runlist"
	"github.com/elliptics-registry/elliptics-registry/internal/store/format"
	"github.com/elliptics-registry/elliptics-registry/internal/store/kv"
)

// ErrRunning means that a removal was refused, because an environment may run the image. The
// message names no environment, because not every user may know them.
var ErrRunning = errors.New("running")

// checkRunning refuses the removal of a running manifest or, if image has no digest, of a running
// tag. An image without either stands for the whole repository.
func (g *Gate) checkRunning(ctx context.Context, image ImageRef) error {
	if !g.actor.Obeys(permit.Running) {
		return nil
	}
	if g.actor.Way == permit.Remove {
		return g.checkRunsNow(ctx, image)
	}
	spared, err := g.spared(ctx, image.Repository)
	if err != nil {
		return err
	}
	d := image.Digest
	if d == "" && len(spared.manifests) > 0 {
		t, err := g.store.db.ReadTag(ctx, image.Repository, image.Tag)
		if err != nil {
			return err
		}
		d = t.Digest
	}
	if spared.has(d) {
		return fmt.Errorf("%s may be %w", image, ErrRunning)
	}
	return nil
}

// checkRunsNow judges what a person has named. Unlike a job, that person may remove an image that
// is only kept for a rollback, and an unreported tag of an image that stays.
func (g *Gate) checkRunsNow(ctx context.Context, image ImageRef) error {
	list, err := g.store.records.List(ctx, db.RunningList)
	if kv.IsUnreadable(err) || (err == nil && list.Damaged()) {
		return fmt.Errorf("%s may be %w, because the reports are damaged", image, ErrRunning)
	}
	if err != nil {
		return err
	}
	environments := runlist.Where(list, image.Repository, image.Tag)
	if image.Digest != "" {
		running, err := runlist.Resolve(ctx, g.store.db, list, image.Repository, runlist.Entry.Runs)
		if err != nil {
			return err
		}
		environments = running[image.Digest]
	}
	if len(environments) > 0 {
		return fmt.Errorf("%s is %w", image, ErrRunning)
	}
	return nil
}

// Spares reports whether the actor must leave a manifest, because it belongs to a running image, or
// is kept for a rollback. It lets a job plan its deletions, and preview them.
func (g *Gate) Spares(ctx context.Context, repository string, d digest.Digest) (bool, error) {
	spared, err := g.spared(ctx, repository)
	return spared.has(d), err
}

// Spared returns the current answers of Spares for a repository, as a function that does no I/O.
func (g *Gate) Spared(ctx context.Context, repository string) (func(digest.Digest) bool, error) {
	spared, err := g.spared(ctx, repository)
	return spared.has, err
}

// SparesDeleted is like Spares for the deleted manifest rec. It also spares the platforms and
// attachments that were deleted with a spared manifest, because an undelete restores them too.
func (g *Gate) SparesDeleted(ctx context.Context, repository string, d digest.Digest, rec *format.Record) (bool, error) {
	spared, err := g.spared(ctx, repository)
	if err != nil {
		return false, err
	}
	seen := map[digest.Digest]bool{d: true}
	for queue := []Parent{{Digest: d, Record: rec}}; len(queue) > 0; queue = queue[1:] {
		m := queue[0]
		if spared.has(m.Digest) {
			return true, nil
		}
		if len(spared.manifests) == 0 || !db.Restorable(m.Record) {
			continue
		}
		h, err := g.store.Holds(ctx, HoldQuery{Repository: repository, Digest: m.Digest, Record: m.Record})
		if err != nil {
			return false, err
		}
		for _, parent := range h.Parents {
			if !seen[parent.Digest] {
				seen[parent.Digest] = true
				queue = append(queue, parent)
			}
		}
	}
	return false, nil
}

// sparedSet holds the manifests of a repository that the reports protect.
type sparedSet struct {
	manifests map[digest.Digest][]string
	isAll     bool // entries may be lost, so every image counts as running
}

func (s sparedSet) has(d digest.Digest) bool { return s.isAll || s.manifests[d] != nil }

// runningCache holds the sparedSets of one version of the list of running images.
type runningCache struct {
	mu           sync.Mutex
	newest       format.Timestamp
	entries      int
	byRepository map[string]sparedSet
}

// spared rereads the list, so that a report takes effect during a long job.
func (g *Gate) spared(ctx context.Context, repository string) (sparedSet, error) {
	if !g.actor.Obeys(permit.Running) {
		return sparedSet{}, nil
	}
	list, err := g.store.records.List(ctx, db.RunningList)
	if err != nil {
		return sparedSet{}, err
	}
	if list.Damaged() || list.Len() == 0 {
		return sparedSet{isAll: list.Damaged()}, nil
	}
	c := g.running
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.newest != list.Newest() || c.entries != list.Len() {
		c.newest = list.Newest()
		c.entries = list.Len()
		c.byRepository = make(map[string]sparedSet)
	}
	spared, isKnown := c.byRepository[repository]
	if isKnown {
		return spared, nil
	}
	spared.manifests, err = runlist.Resolve(ctx, g.store.db, list, repository, func(runlist.Entry) bool { return true })
	if err != nil {
		return sparedSet{}, err
	}
	c.byRepository[repository] = spared
	return spared, nil
}
