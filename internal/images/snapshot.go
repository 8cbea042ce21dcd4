package images

import (
	"context"
	"fmt"
	"hash/maphash"
	"slices"
	"sync"
	"time"

	"github.com/opencontainers/go-digest"
	"golang.org/x/sync/errgroup"

	"github.com/elliptics-registry/elliptics-registry/internal/images/db"
	"github.com/elliptics-registry/elliptics-registry/internal/store"
	"github.com/elliptics-registry/elliptics-registry/internal/store/format"
)

// Snapshot is a consistent point-in-time view of the registry. Clients can push and delete while it
// is read, because tags have a history and deleted content is kept for a grace period.
//
// It contains every change that was acknowledged before it was taken. It contains a concurrent
// change of a tag either completely or not at all. If the clocks of several registries differ, the
// snapshot may contain one change but miss an earlier change that a different registry
// acknowledged. This happens only if the time between the two changes is less than the clock skew.
type Snapshot struct {
	*Store
	at   format.Timestamp
	busy map[BusyTagError]TagSnapshot
	// listed holds the manifests that each repository listed just before the snapshot. A later push
	// can renew a manifest's timestamps, so that it looks newer than the snapshot.
	listed map[string]nameSet
}

// nameSet is a compact set of the names in a list. It holds their sorted hashes, so it can contain
// a name by mistake, with negligible probability.
type nameSet []uint64

var nameSeed = maphash.MakeSeed()

func newNameSet(list *store.List) nameSet {
	set := make(nameSet, 0, list.Len())
	for e := range list.All() {
		set = append(set, maphash.String(nameSeed, e.Name))
	}
	slices.Sort(set)
	return set
}

func (s nameSet) has(name string) bool {
	_, found := slices.BinarySearch(s, maphash.String(nameSeed, name))
	return found
}

// BusyTagError means that a tag has changed so often since the snapshot that its history no longer
// reaches back to the time of the snapshot. Pass the error to Store.Snapshot to take a new
// snapshot.
type BusyTagError struct{ Repository, Tag string }

func (e BusyTagError) Error() string {
	return fmt.Sprintf("tag %s:%s changes too frequently", e.Repository, e.Tag)
}

// Snapshot returns a point-in-time view of the registry's present state.
//
// If reading a snapshot fails with BusyTagError, take a new snapshot and pass the error in busy.
// Snapshot reads the tags in busy immediately, before further changes can push their current state
// out of their limited history.
//
// Snapshot fails if the view may be incomplete, unless the context tolerates gaps (store.Gaps).
func (s *Store) Snapshot(ctx context.Context, busy ...BusyTagError) (*Snapshot, error) {
	if err := s.records.CheckComplete(ctx); err != nil {
		return nil, err
	}
	// Read the catalog and the lists of every repository before choosing the time of the snapshot.
	// Reading advances this process's clock past the timestamps in the lists, so the snapshot
	// includes the changes of registries whose clocks are ahead.
	repositories, err := s.records.List(ctx, db.CatalogList)
	if err != nil {
		return nil, err
	}
	var mu sync.Mutex
	listed := make(map[string]nameSet)
	g, gctx := errgroup.WithContext(ctx)
	g.SetLimit(snapshotReads)
	for e := range repositories.All() {
		g.Go(func() error {
			manifests, _, err := s.db.Lists(gctx, e.Name)
			if err != nil {
				return err
			}
			mu.Lock()
			defer mu.Unlock()
			listed[e.Name] = newNameSet(manifests)
			return nil
		})
	}
	if err := g.Wait(); err != nil {
		return nil, err
	}
	m := &Snapshot{Store: s, at: s.records.Now(), busy: make(map[BusyTagError]TagSnapshot), listed: listed}
	for _, b := range busy {
		t, err := m.Repository(b.Repository).Tag(ctx, b.Tag)
		if err != nil {
			return nil, err
		}
		m.busy[b] = t
	}
	return m, nil
}

// snapshotReads limits how many reads a Snapshot runs concurrently when it goes through
// repositories, tags, or manifests.
const snapshotReads = 32

// Time returns when the snapshot was taken.
func (s *Snapshot) Time() time.Time { return s.at.Time() }

// Repositories returns the repositories that may have had content at the time of the snapshot,
// including repositories that have been removed since.
func (s *Snapshot) Repositories(ctx context.Context) (names []string, err error) {
	list, err := s.records.List(ctx, db.CatalogList)
	if err != nil {
		return nil, err
	}
	for e := range list.ByAge() {
		if !e.Dropped() || e.Timestamp > s.at {
			names = append(names, e.Name)
		}
	}
	return names, nil
}

// TagSnapshot is the state of a tag in a Snapshot.
type TagSnapshot struct {
	Name string
	// States holds the tag's state at the time of the snapshot, followed by its earlier states,
	// newest first. It is empty if the tag did not exist.
	States []db.TagChange
	// Pushed is the time by which retention ranks the tag (see Store.LastPush). It is zero if the
	// tag did not exist.
	Pushed time.Time
	// Decided is the manifest that the Paxos vote for an immutable tag has chosen as the tag's
	// permanent target. It is "" if no manifest was chosen.
	Decided digest.Digest
	// Lost is true if the tag's record is unreadable, or its manifest's record is missing.
	Lost bool
}

// RepositorySnapshot is the view of one repository in a Snapshot. Callers must read the
// repository's tags before they read its manifests.
type RepositorySnapshot struct {
	*Snapshot
	name string

	mu        sync.Mutex
	manifests map[digest.Digest]*format.Record // cached records, without their content
}

// Repository returns the view of one repository at the time of the snapshot. The repository need
// not exist.
func (s *Snapshot) Repository(name string) *RepositorySnapshot {
	return &RepositorySnapshot{Snapshot: s, name: name, manifests: make(map[digest.Digest]*format.Record)}
}

// Damaged reports whether the repository's list of tags or its list of manifests is corrupted or
// lost, and may therefore lack entries.
func (r *RepositorySnapshot) Damaged(ctx context.Context) (bool, error) {
	manifests, tags, err := r.db.Lists(ctx, r.name)
	if err != nil {
		return manifests.Damaged() || tags.Damaged(), err
	}
	if manifests.Damaged() || tags.Damaged() || manifests.Empty() == tags.Empty() {
		return manifests.Damaged() || tags.Damaged(), nil
	}
	// One of the two lists is empty, and the other is not. That is valid as long as no tag exists.
	// If a tag does exist, the empty list must have been lost, because a push adds entries to both
	// lists before it writes the tag's record. Read the lists again before reporting the loss,
	// because the tag may have been pushed after the first read.
	tagged, err := r.hasTag(ctx, manifests, tags)
	if err != nil {
		return false, err
	}
	if !tagged {
		return false, nil
	}
	manifests, tags, err = r.db.Lists(ctx, r.name)
	return err == nil && (manifests.Empty() || tags.Empty()), err
}

// hasTag reports whether the repository has at least one tag. Either of the two lists may be lost,
// so it checks both the tags in the tag list and the back-references of the listed manifests.
func (r *RepositorySnapshot) hasTag(ctx context.Context, manifests, tags *store.List) (bool, error) {
	for e := range tags.All() {
		t, err := r.db.ReadTag(ctx, r.name, e.Name)
		if err != nil {
			return false, err
		}
		if t.Digest != "" {
			return true, nil
		}
	}
	for e := range manifests.All() {
		d, err := db.UnpackDigest(e.Name)
		if err != nil {
			continue // skip an entry that only a newer release can decode
		}
		names, err := r.db.CurrentTags(ctx, r.name, d)
		if err != nil {
			return false, err
		}
		if len(names) > 0 {
			return true, nil
		}
	}
	return false, nil
}

// Tags calls f for each tag in the snapshot, one at a time and in any order. It includes tags whose
// data is lost (TagSnapshot.Lost). It skips deleted tags, except for an immutable tag whose
// permanent target is still recorded (TagSnapshot.Decided).
func (r *RepositorySnapshot) Tags(ctx context.Context, f func(TagSnapshot) error) error {
	list, err := r.records.List(ctx, db.TagsList(r.name))
	if err != nil {
		return err
	}
	var one sync.Mutex
	g, gctx := errgroup.WithContext(ctx)
	g.SetLimit(snapshotReads)
	// Read recently changed tags first. A tag keeps a limited history, so further changes could
	// drop the state that the snapshot needs.
	for e := range list.ByAge() {
		g.Go(func() error {
			t, err := r.Tag(gctx, e.Name)
			t.Lost = t.Lost && !e.Dropped()
			if err != nil {
				return err
			}
			if len(t.States) == 0 && t.Decided == "" && !t.Lost {
				return nil
			}
			one.Lock()
			defer one.Unlock()
			return f(t)
		})
	}
	return g.Wait()
}

// Tag returns the state of a tag at the time of the snapshot. If the tag did not exist then, the
// result has no States. Tag fails with BusyTagError if the tag's history does not reach back to the
// snapshot.
func (r *RepositorySnapshot) Tag(ctx context.Context, name string) (TagSnapshot, error) {
	if t, ok := r.busy[BusyTagError{r.name, name}]; ok {
		return t, nil
	}
	now, err := r.db.ReadTag(ctx, r.name, name)
	if err != nil {
		return TagSnapshot{}, err
	}
	decided, err := r.records.Decided(ctx, db.BallotKey(r.name, name))
	if err != nil {
		return TagSnapshot{}, err
	}
	t := TagSnapshot{Name: name, Decided: digest.Digest(decided), Lost: now.Record.Unknown()}
	states := append([]db.TagChange{now.TagChange}, now.History...)
	for len(states) > 0 && states[0].Set.After(r.Time()) {
		states = states[1:]
		if len(states) == 0 && len(now.History) == db.MaxHistory {
			return t, BusyTagError{r.name, name}
		}
	}
	// Deleting a manifest deletes its tags one by one, but the snapshot must show either all of
	// these deletions or none. So if the manifest's deletion finished after the time of the
	// snapshot, ignore the deletion of this tag.
	if len(states) > 1 && states[0].Digest == "" && states[0].With != "" {
		went, err := r.deletedSince(ctx, states[0])
		if err != nil {
			return t, err
		}
		if went {
			states = states[1:]
		}
	}
	if len(states) == 0 || states[0].Digest == "" || states[0].Set.IsZero() {
		return t, nil
	}
	target, err := r.target(ctx, states[0])
	// Even a deleted manifest leaves a tombstone, so a missing record means that data was lost.
	t.Lost = target == nil
	if err != nil {
		return t, err
	}
	if !r.existed(target) {
		return t, nil
	}
	t.States = states
	t.Pushed, err = r.db.LastPush(ctx, r.name, name, states[0])
	if states[0].Set.Equal(now.Set) {
		states[0] = now.WithConversion(t.Pushed).TagChange
	}
	t.Pushed = db.RankIn(states, states[0].Digest, orDefault(t.Pushed, states[0].Set))
	return t, err
}

// manifest returns the record of a manifest. It caches the record, so that all tags that point to
// the manifest see the same version. It reads the record again if the cached version was last
// modified before notBefore.
func (r *RepositorySnapshot) manifest(ctx context.Context, d digest.Digest, notBefore time.Time) (*format.Record, error) {
	r.mu.Lock()
	rec, known := r.manifests[d]
	r.mu.Unlock()
	if known && (rec == nil && notBefore.IsZero() || rec != nil && !notBefore.After(rec.Mtime.Time())) {
		return rec, nil
	}
	rec, err := r.readManifest(ctx, d)
	if err == nil {
		rec, err = db.AbridgeRecord(rec)
	}
	if err != nil {
		return nil, err
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	r.manifests[d] = rec
	return rec, nil
}

// readManifest returns the record of a manifest without its content, or nil if there is no record.
//
// A manifest in StateDeleting still belongs in the snapshot if none of its tags was deleted,
// because its deletion may have been refused or abandoned. For such a manifest, readManifest moves
// the time of the deletion (Mtime) in the returned copy to just after the snapshot. Callers then
// treat the manifest as existing at the time of the snapshot.
func (r *RepositorySnapshot) readManifest(ctx context.Context, d digest.Digest) (*format.Record, error) {
	stored, err := r.records.Read(ctx, db.ManifestKey(r.name, d))
	if err != nil {
		return nil, err
	}
	if stored == nil {
		return nil, nil
	}
	rec := &format.Record{State: stored.State, Timestamp: stored.Timestamp, Mtime: stored.Mtime, Name: stored.Name, Attrs: stored.Attrs}
	if rec.State != format.StateDeleting || rec.Mtime > r.at {
		return rec, nil
	}
	_, begun, err := r.DeletedBy(ctx, r.name, d, stored)
	if !begun {
		rec.Mtime = r.at + 1
	}
	return rec, err
}

// deletedSince reports whether the deletion of a manifest was still unfinished at the time of the
// snapshot. tagDeletion identifies that deletion: it is the history entry of a tag that was deleted
// with the manifest.
//
// The result is false if the manifest has since been pushed and deleted again, because its record
// then describes a different deletion.
func (r *RepositorySnapshot) deletedSince(ctx context.Context, tagDeletion db.TagChange) (bool, error) {
	rec, err := r.manifest(ctx, tagDeletion.With, time.Time{})
	if err != nil {
		return false, err
	}
	if rec == nil || rec.State != format.StateDeleting && rec.State != format.StateDeleted {
		return false, nil
	}
	return rec.Mtime > r.at && (tagDeletion.Version == 0 || tagDeletion.Version == db.DeletedVersion(rec).Step(0)), nil
}

// target returns the record of the manifest that a tag pointed to in the given state. The caller
// must still check that the manifest existed at the time of the snapshot. A deletion marks the
// manifest before it deletes the tags, so a tag can briefly outlive its manifest.
func (r *RepositorySnapshot) target(ctx context.Context, state db.TagChange) (*format.Record, error) {
	rec, err := r.manifest(ctx, state.Digest, time.Time{})
	// If the manifest seems not to have existed, the cached record may be stale: the manifest and
	// this tag may have been pushed after the record was cached. Read the record again if it is
	// older than the tag.
	if err == nil && !r.existed(rec) {
		rec, err = r.manifest(ctx, state.Digest, state.Set)
	}
	return rec, err
}

// existed reports whether the manifest whose current record is rec existed at the time of the
// snapshot.
func (r *RepositorySnapshot) existed(rec *format.Record) bool {
	switch {
	case rec == nil || rec.State == format.StateTombstone:
		return false
	case rec.State == format.StateDeleting || rec.State == format.StateDeleted:
		return rec.Mtime > r.at
	}
	return true
}

// Manifests calls f, one call at a time, for each manifest that existed at the time of the
// snapshot, whether tagged or not.
func (r *RepositorySnapshot) Manifests(ctx context.Context, f func(digest.Digest) error) error {
	list, err := r.records.List(ctx, db.ManifestsList(r.name))
	if err != nil {
		return err
	}
	var one sync.Mutex
	g, gctx := errgroup.WithContext(ctx)
	g.SetLimit(snapshotReads)
	for e := range list.ByAge() {
		d, err := db.UnpackDigest(e.Name)
		if err != nil {
			continue // skip an entry that only a newer release can decode
		}
		if e.Timestamp > r.at && !r.listed[r.name].has(e.Name) {
			continue // the manifest was first pushed after the snapshot
		}
		g.Go(func() error {
			ctx, release := store.AsWorker(gctx)
			defer release()
			rec, err := r.readManifest(ctx, d)
			if err != nil {
				return err
			}
			if !r.existed(rec) || rec.State == format.StateCondemned && rec.Mtime <= r.at {
				return nil
			}
			one.Lock()
			defer one.Unlock()
			return f(d)
		})
	}
	return g.Wait()
}

// Content returns a manifest with its content, even if the manifest was deleted after the snapshot.
// It fails with ErrManifestUnknown if the manifest is not available.
func (r *RepositorySnapshot) Content(ctx context.Context, d digest.Digest) (*Manifest, error) {
	if err := CheckDigest(d); err != nil {
		return nil, err
	}
	rec, err := r.records.Read(ctx, db.ManifestKey(r.name, d))
	if err != nil {
		return nil, err
	}
	if !db.Visible(rec) && !db.Restorable(rec) {
		return nil, fmt.Errorf("%s: %w in %s", d, ErrManifestUnknown, r.name)
	}
	m, err := db.DescribeManifest(d, rec)
	if err != nil {
		return nil, err
	}
	m.Content, err = r.db.Content(ctx, rec)
	return m, err
}

// Blob returns a blob of the snapshot, even if it was deleted since. It fails with ErrBlobUnknown
// if the blob's content was removed.
func (s *Snapshot) Blob(ctx context.Context, d digest.Digest) (*Blob, error) {
	if err := CheckDigest(d); err != nil {
		return nil, err
	}
	rec, err := s.records.Read(ctx, db.BlobKey(d))
	if err != nil {
		return nil, err
	}
	if !db.Visible(rec) && !db.Revivable(rec) {
		return nil, fmt.Errorf("%s: %w", d, ErrBlobUnknown)
	}
	return s.blob(d, rec), nil
}
