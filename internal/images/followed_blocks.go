package images

import (
	"context"
	"crypto/sha256"
	"encoding/hex"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/opencontainers/go-digest"

	"github.com/elliptics-registry/elliptics-registry/internal/base/clip"
	"github.com/elliptics-registry/elliptics-registry/internal/formats/scan"
	"github.com/elliptics-registry/elliptics-registry/internal/images/db"
	"github.com/elliptics-registry/elliptics-registry/internal/images/denylist"
	"github.com/elliptics-registry/elliptics-registry/internal/store"
	"github.com/elliptics-registry/elliptics-registry/internal/store/format"
)

// This file has both sides of the exchange by which a follower adopts the blocks of its source.

// SourceBlock tells a follower that its source refuses a manifest or a layer.
type SourceBlock struct {
	Digest digest.Digest `json:"digest"`
	// Entry identifies the entry at the source. It is a hash, because the entry's name may have the
	// digest of an image that the follower may not pull.
	Entry   string    `json:"entry"`
	Reason  string    `json:"reason,omitempty"`
	Since   time.Time `json:"since"`           // by the source's clock
	IsLayer bool      `json:"layer,omitempty"` // the digest is that of a blob
}

// SourceBlocks is a source's answer about one repository.
type SourceBlocks struct {
	Blocked []SourceBlock `json:"blocked"`
	// Lifted says when each entry was lifted, among those that the follower has asked about. An
	// entry that is merely absent is left out, because the source may have lost it.
	Lifted map[string]time.Time `json:"lifted,omitempty"`
	// Purged holds the manifests and blobs that were purged from the repository.
	Purged []SourceBlock `json:"purged,omitempty"`
	// Present holds the digests that the repository has, among those that the follower has asked
	// about. Only this ends a purge, because the source may have lost its record.
	Present []digest.Digest `json:"present,omitempty"`
	// Incomplete means that a manifest could not be judged, or that a purge is running. The
	// follower must then ask again.
	Incomplete bool `json:"incomplete,omitempty"`
}

// FollowedBlock is a SourceBlock that this registry enforces in one of its repositories.
type FollowedBlock struct {
	SourceBlock
	Repository string
	Source     string // the name of the source in the configuration
}

// followedValue is the Value of an entry in db.FollowedBlocksList, in JSON. The entry is named
// "REPOSITORY DIGEST ENTRY".
type followedValue struct {
	Source  string    `json:"s"`
	Reason  string    `json:"r,omitempty"`
	Since   time.Time `json:"t"`
	IsLayer bool      `json:"l,omitempty"`
}

func (b *FollowedBlock) name() string {
	return b.Repository + " " + string(b.Digest) + " " + b.Entry
}

// entryIDDigits is the length of SourceBlock.Entry.
const entryIDDigits = 32

func entryID(name string) string {
	sum := sha256.Sum256([]byte("denylist entry " + name))
	return hex.EncodeToString(sum[:entryIDDigits/2])
}

// IsValid reports whether the block can be stored.
func (b *SourceBlock) IsValid() bool {
	_, err := hex.DecodeString(b.Entry)
	return err == nil && len(b.Entry) == entryIDDigits && CheckDigest(b.Digest) == nil
}

// FollowedBlocks returns the blocks that this registry has adopted, sorted by repository and
// digest. It can fail with store.ErrListDamaged.
func (s *Store) FollowedBlocks(ctx context.Context) ([]FollowedBlock, error) {
	list, err := s.records.List(ctx, db.FollowedBlocksList)
	if err != nil {
		return nil, err
	}
	return parseFollowedBlocks(slices.Collect(list.All())), nil
}

func parseFollowedBlocks(entries []format.ListEntry) (blocks []FollowedBlock) {
	for _, e := range entries {
		fields := strings.Fields(e.Name)
		if len(fields) != 3 {
			continue // Only a later version can read the entry.
		}
		var v followedValue
		_ = json.Unmarshal(e.Value, &v) // An entry with an unreadable value still blocks the image.
		blocks = append(blocks, FollowedBlock{SourceBlock{digest.Digest(fields[1]), fields[2], v.Reason, v.Since, v.IsLayer}, fields[0], v.Source})
	}
	return blocks
}

func followedEntries(blocks []FollowedBlock) (entries []denylist.Entry) {
	for _, b := range blocks {
		e := denylist.Entry{Image: denylist.FollowedName(b.Repository, b.Digest), Reason: b.Reason, By: FollowActor(b.Source), Since: b.Since}
		if b.IsLayer {
			e.Parts = []digest.Digest{denylist.LayerPart(b.Digest)}
		}
		entries = append(entries, e)
	}
	return entries
}

// maxFollowedBlocks limits the memory that a source can make its follower use. It exceeds
// maxBlocks, because one digest can be in many repositories.
const maxFollowedBlocks = 100_000

// ChangeFollowedBlocks adopts some blocks of a source, and then lifts others.
func (s *Store) ChangeFollowedBlocks(ctx context.Context, adopted, lifted []FollowedBlock) error {
	if len(adopted)+len(lifted) == 0 {
		return nil
	}
	ctx, cancel := s.db.DetachFreeing(ctx) // A block must arrive on a full disk too.
	defer cancel()
	list, err := s.records.SalvageList(ctx, db.FollowedBlocksList)
	if err != nil {
		return err
	}
	if len(adopted) > len(lifted) && list.Len()+len(adopted)-len(lifted) > maxFollowedBlocks {
		return fmt.Errorf("a follower keeps at most %d blocked manifests; lift old blocks at the source", maxFollowedBlocks)
	}
	ts := s.records.Now()
	var entries []format.ListEntry
	for _, b := range adopted {
		e := format.Add(b.name(), ts)
		v := followedValue{b.Source, clip.Line(scan.CleanText(b.Reason), MaxReason), b.Since, b.IsLayer}
		e.Value, err = json.Marshal(v)
		if len(e.Value) > format.MaxEntryValue {
			v.Reason = ""
			e.Value, err = json.Marshal(v)
		}
		if err != nil {
			return err
		}
		entries = append(entries, e)
	}
	for _, b := range lifted {
		entries = append(entries, format.Drop(b.name(), ts))
	}
	return s.changeDenylist(ctx, db.FollowedBlocksList, entries)
}

// DenylistVersion returns a text that changes with the denylist, and with each purge. It is "" if
// nothing is blocked or purged, and nothing is known to have been lifted.
func (s *Store) DenylistVersion(ctx context.Context) (string, error) {
	version := fmt.Sprint(s.denylist.withheld.Load().Entries())
	isEmpty := s.denylist.withheld.Load().IsEmpty()
	for _, name := range []string{db.BlocksList, db.FollowedBlocksList} {
		list, err := s.records.SalvageList(ctx, name)
		if err != nil {
			return "", err
		}
		if !list.Empty() {
			isEmpty = false
			version += fmt.Sprint(name, list.Checksum(), list.Damaged())
		}
	}
	purges, err := s.records.SalvageList(ctx, db.PurgedList)
	if err != nil {
		return "", err
	}
	if purges.Len() > 0 {
		isEmpty = false
		version += fmt.Sprint(db.PurgedList, purges.Checksum())
	}
	if isEmpty {
		return "", nil
	}
	return entryID(version), nil
}

// BlocksForFollower names the blocked manifests and layers that a repository has, or is known to
// have had, and its purges. asked holds the entries and the purged digests that the follower still
// refuses, and the answer says which of them have ended.
func (s *Store) BlocksForFollower(ctx context.Context, p denylist.Place, asked []string) (*SourceBlocks, error) {
	l, err := s.StoredDenylist(ctx)
	if err != nil {
		return nil, err
	}
	digests, err := s.pastAndPresentManifests(store.IgnoreGaps(ctx), p.Repository)
	if err != nil {
		return nil, err
	}
	answer := &SourceBlocks{Blocked: []SourceBlock{}}
	for _, d := range digests {
		entries, err := s.Judge(l).Covering(ctx, p, d)
		if ctx.Err() != nil {
			return nil, context.Cause(ctx)
		}
		answer.Incomplete = answer.Incomplete || err != nil // The other blocks must not wait.
		for _, e := range entries {
			if e.Kind() != denylist.Purged {
				answer.Blocked = append(answer.Blocked, SourceBlock{d, entryID(e.Image), e.Reason, e.Since, false})
			}
		}
	}
	layers, err := s.blockedLayersIn(ctx, l, p)
	if err != nil {
		return nil, err
	}
	answer.Blocked = append(answer.Blocked, layers...)
	if err := s.addPurges(ctx, p.Repository, answer); err != nil {
		return nil, err
	}
	if err := s.addPresent(ctx, p.Repository, asked, answer); err != nil {
		return nil, err
	}
	answer.Lifted, err = s.liftedAmong(ctx, l, asked)
	return answer, err
}

// blockedLayersIn returns the blocked layers whose link to a repository exists, or has a tombstone.
func (s *Store) blockedLayersIn(ctx context.Context, l *denylist.List, p denylist.Place) (linked []SourceBlock, _ error) {
	var blocks []SourceBlock
	var keys []string
	for _, e := range l.Entries() {
		if !e.AppliesAt(p) {
			continue
		}
		for _, d := range e.Layers() {
			blocks = append(blocks, SourceBlock{d, entryID(e.Image), e.Reason, e.Since, true})
			keys = append(keys, db.LinkKey(p.Repository, d))
		}
	}
	err := s.records.EachRecord(ctx, keys, func(i int, link *format.Record) error {
		if link != nil {
			linked = append(linked, blocks[i])
		}
		return nil
	})
	return linked, err
}

func (s *Store) pastAndPresentManifests(ctx context.Context, repository string) (digests []digest.Digest, _ error) {
	lists, err := s.records.ListAll(ctx, db.ManifestsList(repository), db.PurgedList)
	if err != nil {
		return nil, err
	}
	for e := range lists[0].WithTombstones() {
		if d, err := db.UnpackDigest(e.Name); err == nil {
			digests = append(digests, d)
		}
	}
	for e := range lists[1].All() {
		if d, ok := strings.CutPrefix(e.Name, db.ManifestKey(repository, "")); ok {
			digests = append(digests, digest.Digest(d))
		}
	}
	slices.Sort(digests)
	return slices.Compact(digests), nil
}

// liftedAmong finds the tombstones of the asked entries, unless l still has these entries. A
// tombstone in a damaged list proves nothing, because a later addition may be lost.
func (s *Store) liftedAmong(ctx context.Context, l *denylist.List, asked []string) (map[string]time.Time, error) {
	if len(asked) == 0 {
		return nil, nil
	}
	err := s.records.CheckNotSuspended(ctx)
	if errors.Is(err, store.ErrSuspended) {
		return nil, nil
	}
	if err != nil {
		return nil, err
	}
	lifted := make(map[string]time.Time)
	for _, key := range []string{db.BlocksList, db.FollowedBlocksList} {
		list, err := s.records.SalvageList(ctx, key)
		if err != nil {
			return nil, err
		}
		for e := range list.WithTombstones() {
			name := e.Name
			if key == db.FollowedBlocksList {
				for _, b := range parseFollowedBlocks([]format.ListEntry{e}) {
					name = denylist.FollowedName(b.Repository, b.Digest)
				}
			}
			id, at := entryID(name), e.Timestamp.Time()
			if e.Dropped() && !list.Damaged() && slices.Contains(asked, id) && at.After(lifted[id]) {
				lifted[id] = at
			}
		}
	}
	for _, e := range l.Entries() {
		delete(lifted, entryID(e.Image))
	}
	return lifted, nil
}
