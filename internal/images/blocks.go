package images

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"strings"
	"unicode/utf8"

	"github.com/opencontainers/go-digest"

	"github.com/elliptics-registry/elliptics-registry/internal/images/db"
	"github.com/elliptics-registry/elliptics-registry/internal/images/denylist"
	"github.com/elliptics-registry/elliptics-registry/internal/store"
	"github.com/elliptics-registry/elliptics-registry/internal/store/format"
)

const (
	// MaxReason bounds the reason of a block in bytes.
	MaxReason = 200
	// maxBlocks limits the number of denylist entries, because each server keeps the whole denylist
	// in memory.
	maxBlocks = 10_000
	// maxBlockedParts limits how many children of a blocked index are recorded as its parts.
	maxBlockedParts = 1000
	// denylistBatch limits the entries of one append, because only small writes may use the reserve
	// of a full disk.
	denylistBatch = 1000
)

var (
	// ErrBlocked matches the result of denylist.Entry.Refusal.
	ErrBlocked = db.ErrBlocked
	// ErrNotBlocked means that the denylist has no entry for an image.
	ErrNotBlocked = errors.New("the image is not blocked")
	// ErrReasonInvalid means that the reason of a block is too long, or is not UTF-8.
	ErrReasonInvalid = errors.New("invalid reason")
	// ErrTooManyBlocks means that the denylist is full.
	ErrTooManyBlocks = fmt.Errorf("the list of blocks is limited to %d entries; lift old blocks, or block entire repositories of the cache instead", maxBlocks)
)

// blockEntry holds the details of a denylist entry. It is stored as JSON in the Value field of the
// entry in db.BlocksList.
type blockEntry struct {
	Digest digest.Digest `json:"d,omitempty"`
	Reason string        `json:"r,omitempty"`
	By     string        `json:"b,omitempty"`
}

// CheckReason can fail with ErrReasonInvalid.
func CheckReason(reason string) error {
	if len(reason) > MaxReason || !utf8.ValidString(reason) {
		return fmt.Errorf("%w: it has %d bytes, and must be UTF-8 text of at most %d bytes", ErrReasonInvalid, len(reason), MaxReason)
	}
	return nil
}

// Block adds an entry to the denylist of all registries that use this storage. It replaces any
// entry for the same image, but keeps its parts, except for those that mark it as incomplete. If
// the image is an index that is stored in this registry, the index's children are added to Parts.
func (s *Store) Block(ctx context.Context, b denylist.Entry) error {
	if err := CheckReason(b.Reason); err != nil {
		return err
	}
	ctx, cancel := s.db.DetachFreeing(ctx) // An incident does not wait for free space.
	defer cancel()
	list, err := s.records.SalvageList(ctx, db.BlocksList)
	if err != nil {
		return err
	}
	ts := s.records.Now()
	if _, replaces := list.Get(b.Image); !replaces && !b.Since.IsZero() {
		ts = min(ts, timestampOf(b.Since))
	}
	var partsErr error
	if !b.IsRegistryWide() {
		partsErr = s.AddBlockedParts(ctx, &b)
	}
	entries, err := BlockEntries(&b, ts)
	if err != nil {
		return err
	}
	if _, fits := fitBlock(list, list.Len(), &b, entries); !fits {
		return ErrTooManyBlocks
	}
	prefix := b.Image + partOf
	for e := range list.All() {
		part, isOwn := strings.CutPrefix(e.Name, prefix)
		if isOwn && denylist.MarksIncomplete(digest.Digest(part)) && !slices.Contains(b.Parts, digest.Digest(part)) {
			entries = append(entries, format.Drop(e.Name, ts))
		}
	}
	return errors.Join(partsErr, s.changeDenylist(ctx, db.BlocksList, entries))
}

// fitBlock returns the length that a list of the given length has with a block's entries, and
// whether its limit allows that.
func fitBlock(list *store.List, length int, b *denylist.Entry, entries []format.ListEntry) (newLength int, fits bool) {
	newLength = length
	for _, e := range entries {
		if !list.Has(e.Name) {
			newLength++
		}
	}
	const limitWithParts = maxBlocks + maxBlockedParts
	switch {
	case newLength == length:
		return newLength, true
	case !b.IsBuiltOn(): // An image is blocked whole if its first entry fits.
		hasFirstEntry := length < maxBlocks || list.Has(b.Image)
		return newLength, hasFirstEntry && newLength <= limitWithParts
	case len(b.Digests()) == 0: // The fingerprints of a base count as parts of its image.
		return newLength, newLength <= limitWithParts
	}
	return newLength, newLength <= maxBlocks
}

// FittingBlocks returns how many of the planned blocks the method Block would accept, in order.
func (s *Store) FittingBlocks(ctx context.Context, planned []denylist.Entry) (int, error) {
	list, err := s.records.SalvageList(ctx, db.BlocksList)
	if err != nil {
		return 0, err
	}
	length := list.Len()
	for i, b := range planned {
		entries, err := BlockEntries(&b, 0)
		if err != nil {
			return i, err
		}
		newLength, fits := fitBlock(list, length, &b, entries)
		if !fits {
			return i, nil
		}
		length = newLength
	}
	return len(planned), nil
}

// changeDenylist appends to one of its lists. Other Stores enforce that after their next read.
func (s *Store) changeDenylist(ctx context.Context, list string, entries []format.ListEntry) error {
	for batch := range slices.Chunk(entries, denylistBatch) {
		if err := s.records.Append(ctx, list, batch...); err != nil {
			return err
		}
	}
	_ = s.ReadDenylist(ctx) // The next read tries again.
	return nil
}

// LacksBlock reports whether RestoreBlock would add anything.
func (s *Store) LacksBlock(ctx context.Context, b denylist.Entry) (bool, error) {
	entries, err := s.lackingEntries(ctx, b)
	return len(entries) > 0, err
}

// RestoreBlock adds the block of a backup with its original time, unless it was lifted after that
// time. It ignores the limit of the list, because a block must not be lost.
func (s *Store) RestoreBlock(ctx context.Context, b denylist.Entry) error {
	entries, err := s.lackingEntries(ctx, b)
	if len(entries) == 0 {
		return err
	}
	if s.denylist.current.Load() == nil { // A restore would read the list again for each block.
		return s.records.Append(ctx, db.BlocksList, entries...)
	}
	return s.changeDenylist(ctx, db.BlocksList, entries)
}

func (s *Store) lackingEntries(ctx context.Context, b denylist.Entry) ([]format.ListEntry, error) {
	if err := cmp.Or(CheckRepository(b.Repository()), CheckReason(b.Reason)); err != nil {
		return nil, fmt.Errorf("the block of %q: %w", b.Image, err)
	}
	list, err := s.records.SalvageList(ctx, db.BlocksList)
	if err != nil {
		return nil, err
	}
	ts := s.records.Now()
	if !b.Since.IsZero() {
		ts = min(ts, timestampOf(b.Since))
	}
	own, isKnown := list.Get(b.Image)
	isLifted := isKnown && own.Dropped() && own.Timestamp >= ts
	// Here, a blocked tag may have another image, whose parts must not be mixed with these.
	if isLifted || (list.Has(b.Image) && !b.IsRegistryWide()) {
		return nil, nil
	}
	entries, err := BlockEntries(&b, ts)
	return slices.DeleteFunc(entries, func(e format.ListEntry) bool {
		own, isKnown := list.Get(e.Name)
		return isKnown && (!own.Dropped() || own.Timestamp >= ts)
	}), err
}

// BlockEntries returns a block's entries in db.BlocksList. It can fail with ErrReasonInvalid.
func BlockEntries(b *denylist.Entry, ts format.Timestamp) (_ []format.ListEntry, err error) {
	e := format.Add(b.Image, ts)
	if e.Value, err = json.Marshal(blockEntry{b.Digest, b.Reason, b.By[:min(len(b.By), 40)]}); err != nil {
		return nil, err
	}
	if len(e.Value) > format.MaxEntryValue { // JSON escaping can make the reason exceed the size limit of a list entry
		return nil, fmt.Errorf("%w: it is too long, because its special characters need more space", ErrReasonInvalid)
	}
	entries := []format.ListEntry{e}
	for _, d := range b.Parts {
		entries = append(entries, format.Add(b.Image+partOf+string(d), ts))
	}
	return entries, nil
}

// partOf is the separator in the denylist entry that each child of a blocked index gets. The entry
// is named INDEX + partOf + CHILD_DIGEST. The separator sorts before every character of an image
// name, so the children directly follow their index in the list.
const partOf = " "

func isPart(entry string) bool { return strings.Contains(entry, partOf) }

// AddBlockedParts adds the manifests that a blocked index contains to b.Parts, so that they are
// blocked too. It does nothing if the index is not stored in this registry.
func (s *Store) AddBlockedParts(ctx context.Context, b *denylist.Entry) error {
	repository := b.Repository()
	top := cmp.Or(b.Named(), b.Digest)
	for i, next := 0, top; ; i++ {
		m, err := s.Manifest(ctx, repository, next)
		switch {
		case errors.Is(err, ErrManifestUnknown), errors.Is(err, ErrDigestInvalid):
			// The manifest is not stored here, so it has no known children to add. ErrDigestInvalid
			// occurs if the block names no digest, which also leaves nothing to add.
		case err != nil:
			return err
		default:
			doc, err := s.db.ParseManifest(m.Content, m.MediaType)
			if err != nil {
				return err
			}
			for _, r := range doc.References {
				if r.Child && r.Digest != top && !slices.Contains(b.Parts, r.Digest) && len(b.Parts) < maxBlockedParts {
					b.Parts = append(b.Parts, r.Digest)
				}
			}
		}
		if i >= len(b.Parts) {
			return nil
		}
		next = b.Parts[i]
	}
}

// Unblock removes an image from the denylist, or fails with ErrNotBlocked.
func (s *Store) Unblock(ctx context.Context, image string) error {
	ctx, cancel := s.db.DetachFreeing(ctx)
	defer cancel()
	list, err := s.records.SalvageList(ctx, db.BlocksList)
	if err != nil {
		return err
	}
	if !list.Has(image) {
		return fmt.Errorf("%s: %w", image, ErrNotBlocked)
	}
	ts := s.records.Now()
	entries := []format.ListEntry{format.Drop(image, ts)}
	for e := range list.All() {
		if strings.HasPrefix(e.Name, image+partOf) {
			entries = append(entries, format.Drop(e.Name, ts))
		}
	}
	return s.changeDenylist(ctx, db.BlocksList, entries)
}

// Blocks returns all entries of the denylist, ordered by their names. It can fail with
// store.ErrListDamaged.
func (s *Store) Blocks(ctx context.Context) ([]denylist.Entry, error) {
	list, err := s.records.List(ctx, db.BlocksList)
	if err != nil {
		return nil, err
	}
	return parseBlocks(slices.Collect(list.All())), nil
}

// parseBlocks needs the entries in the order of their names.
func parseBlocks(entries []format.ListEntry) []denylist.Entry {
	blocks := []denylist.Entry{}
	for _, e := range entries {
		if image, part, ok := strings.Cut(e.Name, partOf); ok {
			if last := len(blocks) - 1; last >= 0 && blocks[last].Image == image {
				blocks[last].Parts = append(blocks[last].Parts, digest.Digest(part))
			}
			continue
		}
		var n blockEntry
		_ = json.Unmarshal(e.Value, &n) // an entry with an unreadable value still blocks the image
		blocks = append(blocks, denylist.Entry{Image: e.Name, Digest: n.Digest, Reason: n.Reason, By: n.By, Since: e.Timestamp.Time()})
	}
	return blocks
}
