package images

import (
	"context"
	"crypto/rand"
	"crypto/sha256"
	"encoding/hex"
	"fmt"
	"slices"
	"time"

	"github.com/opencontainers/go-digest"

	"github.com/elliptics-registry/elliptics-registry/internal/images/db"
	"github.com/elliptics-registry/elliptics-registry/internal/store"
	"github.com/elliptics-registry/elliptics-registry/internal/store/format"
	"github.com/elliptics-registry/elliptics-registry/internal/store/kv"
)

// FollowerHeader is the HTTP header that marks the requests of a follower. Such requests do not
// count as pulls, and are never answered from stale data.
const FollowerHeader = "Elliptics-Follower"

// Summary is a page of the repositories that a registry offers to a follower.
type Summary struct {
	Registry     string              `json:"registry"` // the ID of the registry that offers the repositories
	Repositories []RepositorySummary `json:"repositories"`
	Next         string              `json:"next,omitempty"` // where the next page starts (exclusive); "" on the last page
	// Probe is the value that Store.NewProbe stored last. It is set only if the follower has the
	// same ID as this registry. The follower is then talking either to itself or to a copy of its
	// storage, and the probe tells it which.
	Probe string `json:"probe,omitempty"`
	// DeltaVersions lists the formats in which the follower may request deltas (see package delta).
	DeltaVersions []int `json:"delta_versions,omitempty"`
	// Blocks changes with the registry's denylist (see Store.DenylistVersion).
	Blocks string `json:"blocks,omitempty"`
}

// RepositorySummary tells a follower whether a repository may have changed.
type RepositorySummary struct {
	Name string `json:"name"`
	// Fingerprint is a hash of the lists of tags and manifests, including their timestamps.
	Fingerprint string `json:"fingerprint,omitempty"`
	Age         int64  `json:"age"` // seconds since the last addition to the repository's lists of tags and manifests
	// Via lists the IDs of the registries through which the repository's images were replicated to
	// this registry.
	Via []string `json:"via,omitempty"`
}

// Inventory is the part of a repository's state that a follower compares with its own copy.
type Inventory struct {
	Tags []TagState `json:"tags"`
	// Subjects maps each referrer to the manifest that it is attached to.
	Subjects map[digest.Digest]digest.Digest `json:"subjects,omitempty"`
}

// TagState is the last change of a tag, in the form that is sent to a follower.
type TagState struct {
	Name   string        `json:"name"`
	Digest digest.Digest `json:"digest,omitempty"` // "" if the tag does not exist
	// Changed is when the tag was pushed or deleted; zero if it has never existed.
	Changed time.Time `json:"changed,omitzero"`
	// Rank is the original push time of an imported tag, or zero.
	Rank time.Time `json:"rank,omitzero"`
	// Expired means that retention or garbage collection has deleted the tag. It is also set if
	// this registry has accepted the deletion as a follower, so that a chain confirms it only once.
	Expired bool `json:"expired,omitzero"`
}

// ID returns a public identifier that all registries on the same storage share. It is "" for a
// read-only registry whose storage has no ID yet.
func (s *Store) ID(ctx context.Context) (string, error) {
	if s.opt.ReadOnly {
		rec, err := s.records.Read(ctx, db.SharedSecretKey)
		if err != nil {
			return "", err
		}
		if !db.Visible(rec) {
			return "", nil
		}
	}
	secret, err := s.SharedSecret(ctx)
	sum := sha256.Sum256(append([]byte("registry ID "), secret...))
	return hex.EncodeToString(sum[:16]), err
}

// Summarize returns a summary of the given repositories for a follower. It omits the repositories
// that were copied from that follower, so that replication cannot form a loop.
func (s *Store) Summarize(ctx context.Context, repositories []string, followerID string) (Summary, error) {
	id, err := s.ID(ctx)
	if err != nil {
		return Summary{}, err
	}
	via, err := s.vias(ctx, repositories)
	if err != nil {
		return Summary{}, err
	}
	list, err := s.Fingerprints(ctx, slices.DeleteFunc(slices.Clone(repositories), func(name string) bool { return slices.Contains(via[name], followerID) }))
	if err != nil {
		return Summary{}, err
	}
	for i, r := range list {
		list[i].Via = via[r.Name]
	}
	summary := Summary{Registry: id, Repositories: list}
	summary.Blocks, err = s.DenylistVersion(ctx)
	if err != nil && !kv.IsUnreadable(err) { // A block never stops other images.
		return Summary{}, err
	}
	if followerID == id {
		rec, err := s.records.Read(ctx, db.FollowProbeKey)
		if err != nil {
			return Summary{}, err
		}
		if db.Visible(rec) {
			summary.Probe = string(rec.Inline)
		}
	}
	return summary, nil
}

// NewProbe stores and returns a random value that lets a follower detect that it is following
// itself. If the source's Summary contains the new value, the source is this registry. Comparing
// registry IDs is not enough, because a copy of a data directory has the same ID as the original.
func (s *Store) NewProbe(ctx context.Context) (string, error) {
	probe := rand.Text()
	return probe, s.records.Save(ctx, db.FollowProbeKey, []byte(probe))
}

// Fingerprints returns the names and fingerprints of the given repositories, in the same order.
func (s *Store) Fingerprints(ctx context.Context, repositories []string) ([]RepositorySummary, error) {
	return s.fingerprinter.Fingerprints(ctx, repositories)
}

// Inventory returns the tags and referrers of a repository. It fails with ErrNameUnknown if the
// repository does not exist. Any gap is an error too, because a follower takes absence for
// deletion.
//
// It rereads a record only if its list entry has changed, or after maxInventoryAge.
func (s *Store) Inventory(ctx context.Context, repository string) (Inventory, error) {
	if err := s.records.CheckComplete(ctx); err != nil {
		return Inventory{}, err
	}
	return s.OwnInventory(ctx, repository)
}

// OwnInventory is like Inventory, for a follower's own copy. It also works during a pending loss,
// because the follower deletes nothing for being absent from its copy.
func (s *Store) OwnInventory(ctx context.Context, repository string) (Inventory, error) {
	return s.inventory(ctx, s.inventories, repository)
}

// UncachedInventory is like OwnInventory, but reads every record.
func (s *Store) UncachedInventory(ctx context.Context, repository string) (Inventory, error) {
	return s.inventory(ctx, newInventoryCache(0), repository)
}

func (s *Store) inventory(ctx context.Context, cache *inventoryCache, repository string) (Inventory, error) {
	manifests, tags, err := s.db.Lists(ctx, repository)
	if err != nil {
		return Inventory{}, err
	}
	if manifests.Len()+tags.Len() == 0 {
		return Inventory{}, fmt.Errorf("%s: %w", repository, ErrNameUnknown)
	}
	targets, err := s.readValues(ctx, cache, tagTargets(repository, tags))
	if err != nil {
		return Inventory{}, err
	}
	// Read the manifests after the tags, so that no tag is newer than the list of its referrers.
	if manifests, err = s.records.List(ctx, db.ManifestsList(repository)); err != nil {
		return Inventory{}, err
	}
	subjects, err := s.readValues(ctx, cache, manifestSubjects(repository, manifests))
	if err != nil {
		return Inventory{}, err
	}
	inventory := Inventory{Tags: make([]TagState, 0, len(targets)), Subjects: make(map[digest.Digest]digest.Digest)}
	for e := range tags.All() {
		target, ok := targets[e.Name]
		if !ok {
			continue
		}
		state := TagState{Name: e.Name, Digest: target.digest, Changed: db.TagSet(e)}
		if target.rank != 0 {
			state.Rank = target.rank.Time().UTC()
		}
		inventory.Tags = append(inventory.Tags, state)
	}
	for name, subject := range subjects {
		d, _ := db.UnpackDigest(name) // Invalid names were skipped.
		inventory.Subjects[d] = subject.digest
	}
	return inventory, nil
}

func tagTargets(repository string, tags *store.List) listedRecords {
	return listedRecords{
		listKey: db.TagsList(repository),
		list:    tags,
		key:     func(name string) string { return db.TagKey(repository, name) },
		value: func(name string, rec *format.Record) (listValue, error) {
			t, err := db.ParseTagState(repository, name, rec)
			if err == nil && t.Undeleted { // Its rank is in the history.
				t, err = db.ParseTag(repository, name, rec)
			}
			if err != nil {
				return listValue{}, err
			}
			e, _ := tags.Get(name)
			rank := t.WithConversion(db.TagSet(e)).ImportedRank()
			return listValue{digest: t.Digest, rank: timestampOf(rank)}, checkKnown(rec)
		},
	}
}

func manifestSubjects(repository string, manifests *store.List) listedRecords {
	return listedRecords{
		listKey: db.ManifestsList(repository),
		list:    manifests,
		key: func(name string) string {
			d, err := db.UnpackDigest(name)
			if err != nil {
				return ""
			}
			return db.ManifestKey(repository, d)
		},
		value: func(name string, rec *format.Record) (listValue, error) {
			if !db.Visible(rec) && !db.Unreadable(rec) {
				return listValue{}, checkKnown(rec)
			}
			d, _ := db.UnpackDigest(name) // Invalid names were skipped.
			m, err := db.DescribeManifest(d, rec)
			if err != nil {
				return listValue{}, err
			}
			return listValue{digest: m.Subject}, nil
		},
	}
}

// checkKnown fails if a record is so damaged that it may or may not exist.
func checkKnown(rec *format.Record) error {
	if rec.Unknown() {
		return fmt.Errorf("%s: %w", rec.Name, kv.ErrCorrupt)
	}
	return nil
}

// TagState returns the last change of a tag, including its deletion.
func (s *Store) TagState(ctx context.Context, repository, tag string) (TagState, error) {
	if err := CheckTag(tag); err != nil {
		return TagState{}, err
	}
	t, err := s.db.ReadTag(ctx, repository, tag)
	if err != nil {
		return TagState{}, err
	}
	if err := checkKnown(t.Record); err != nil {
		return TagState{}, err
	}
	// Prefer the time in the tag's list entry to the time in its record. If the tag was copied from
	// another registry or undeleted, only the list entry has the time of the original push.
	tags, err := s.records.List(ctx, db.TagsList(repository))
	if e, ok := tags.Get(tag); ok && !e.Dropped() && t.Digest != "" {
		set := db.TagSet(e)
		return TagState{Name: tag, Digest: t.Digest, Changed: set, Rank: t.WithConversion(set).ImportedRank()}, nil
	}
	automatic := t.IsCleanup() || IsFollowActor(t.By)
	return TagState{Name: tag, Digest: t.Digest, Changed: t.Set, Expired: t.Digest == "" && automatic}, err
}

// eachRecord calls f with each of the names and its record, in order. The function key converts a
// name into the key of its record. The records are read in batches, and f receives nil for a record
// that has never existed.
func (s *Store) eachRecord(ctx context.Context, names []string, key func(name string) string, f func(name string, rec *format.Record) error) error {
	for batch := range slices.Chunk(names, announceBatch) {
		keys := make([]string, len(batch))
		for i, name := range batch {
			keys[i] = key(name)
		}
		if err := s.records.EachRecord(ctx, keys, func(i int, rec *format.Record) error { return f(batch[i], rec) }); err != nil {
			return err
		}
	}
	return nil
}
