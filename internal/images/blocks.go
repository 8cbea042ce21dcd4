package images

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"
	"unicode/utf8"

	"github.com/opencontainers/go-digest"

	"github.com/elliptics-registry/elliptics-registry/internal/formats/scan"
	"github.com/elliptics-registry/elliptics-registry/internal/images/db"
	"github.com/elliptics-registry/elliptics-registry/internal/store/format"
)

// Block is a denylist entry that keeps an upstream image out of this registry.
type Block struct {
	// Image has the form REPOSITORY, REPOSITORY:TAG, or REPOSITORY@DIGEST.
	Image string
	// Digest is the manifest that the blocked tag pointed to in this registry when the block was
	// added, or "" if that is unknown. That manifest is also blocked.
	Digest digest.Digest
	// Parts lists the manifests that a blocked index contains, including those in nested indexes.
	// These manifests are blocked too. Store.Block keeps the parts that the caller passes, and can
	// find others only if the index is stored in this registry.
	Parts  []digest.Digest
	Reason string // why the image is blocked; at most MaxReason bytes
	By     string
	// Since is when the image was blocked. Store.Block normally records the current time. It keeps
	// the caller's value only if that is a nonzero time in the past, and the entry is new.
	Since time.Time
}

const (
	// MaxReason bounds Block.Reason in bytes.
	MaxReason = 200
	// maxBlocks limits the number of denylist entries, because each server keeps the whole denylist
	// in memory.
	maxBlocks = 10_000
	// maxBlockedParts limits how many children of a blocked index are recorded in Block.Parts.
	maxBlockedParts = 1000
)

// BlockOf returns the denylist entry that keeps a manifest or tag out of a repository, or nil if
// there is none. The tag and the digest d may be "".
//
// A blocked digest normally matches only in the repository that its entry names. If the content
// comes from an upstream registry (mirrored is true), the digest matches in every repository.
func BlockOf(blocks []Block, repository, tag string, d digest.Digest, mirrored bool) *Block {
	for i := range blocks {
		b := &blocks[i]
		name, blocked, _ := strings.Cut(b.Image, "@")
		if name == repository && blocked == "" || tag != "" && name == repository+":"+tag {
			return b
		}
		in, _, _ := strings.Cut(name, ":")
		if d != "" && (mirrored || in == repository) && (blocked == string(d) || b.Digest == d || slices.Contains(b.Parts, d)) {
			return b
		}
	}
	return nil
}

// Refusal returns the error for a client that requests the blocked image.
func (b *Block) Refusal() *PolicyError {
	text := b.Image + " is blocked in this registry"
	if b.Reason != "" {
		text += ": " + scan.CleanText(b.Reason) // Clients print control characters unchanged.
	}
	return &PolicyError{Rule: "mirror block", Message: text}
}

var (
	// ErrNotBlocked means that the denylist has no entry for an image.
	ErrNotBlocked = errors.New("the image is not blocked")
	// ErrReasonInvalid means that the reason of a block is too long, or is not UTF-8.
	ErrReasonInvalid = errors.New("invalid reason")
	// ErrTooManyBlocks means that the denylist is full.
	ErrTooManyBlocks = fmt.Errorf("%d images are blocked, which is the maximum; block entire repositories instead", maxBlocks)
)

// blockEntry holds the details of a denylist entry. It is stored as JSON in the Value field of the
// entry in db.BlocksList.
type blockEntry struct {
	Digest digest.Digest `json:"d,omitempty"`
	Reason string        `json:"r,omitempty"`
	By     string        `json:"b,omitempty"`
}

// Block adds an entry to the denylist of all registries that use this storage, and replaces any
// entry for the same image. A registry enforces the entry after its next call of Blocks. If the
// image is an index that is stored in this registry, the index's children are added to Parts.
func (s *Store) Block(ctx context.Context, b Block) error {
	if len(b.Reason) > MaxReason || !utf8.ValidString(b.Reason) {
		return fmt.Errorf("%w: it has %d bytes, and must be UTF-8 text of at most %d bytes", ErrReasonInvalid, len(b.Reason), MaxReason)
	}
	ctx, cancel := s.db.Detach(ctx)
	defer cancel()
	list, err := s.records.SalvageList(ctx, db.BlocksList)
	if err != nil {
		return err
	}
	if list.Len() >= maxBlocks && !list.Has(b.Image) {
		return ErrTooManyBlocks
	}
	ts := s.records.Now()
	if _, replaces := list.Get(b.Image); !replaces && !b.Since.IsZero() {
		ts = min(ts, timestampOf(b.Since))
	}
	partsErr := s.addParts(ctx, &b)
	entries, err := b.Entries(ts)
	if err != nil {
		return err
	}
	return errors.Join(partsErr, s.records.Append(ctx, db.BlocksList, entries...))
}

// Entries returns the block's entries in db.BlocksList. It can fail with ErrReasonInvalid.
func (b *Block) Entries(ts format.Timestamp) (_ []format.ListEntry, err error) {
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

// addParts adds the manifests that a blocked index contains to b.Parts, so that they are blocked
// too. It does nothing if the index is not stored in this registry.
func (s *Store) addParts(ctx context.Context, b *Block) error {
	name, d, _ := strings.Cut(b.Image, "@")
	repository, _, _ := strings.Cut(name, ":")
	top := cmp.Or(digest.Digest(d), b.Digest)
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
	ctx, cancel := s.db.Detach(ctx)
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
	return s.records.Append(ctx, db.BlocksList, entries...)
}

// EnforcedBlocks is like Blocks, for a caller that serves every image that is not blocked. It can
// also fail with store.ErrSuspended.
func (s *Store) EnforcedBlocks(ctx context.Context) ([]Block, error) {
	if err := s.records.CheckNotSuspended(ctx); err != nil {
		return nil, err
	}
	return s.Blocks(ctx)
}

// Blocks returns all entries of the denylist, ordered by Block.Image. It can fail with
// store.ErrListDamaged.
func (s *Store) Blocks(ctx context.Context) ([]Block, error) {
	list, err := s.records.List(ctx, db.BlocksList)
	if err != nil {
		return nil, err
	}
	blocks := make([]Block, 0, list.Len())
	for e := range list.All() {
		if image, part, ok := strings.Cut(e.Name, partOf); ok {
			if last := len(blocks) - 1; last >= 0 && blocks[last].Image == image {
				blocks[last].Parts = append(blocks[last].Parts, digest.Digest(part))
			}
			continue
		}
		var n blockEntry
		_ = json.Unmarshal(e.Value, &n) // an entry with an unreadable value still blocks the image
		blocks = append(blocks, Block{Image: e.Name, Digest: n.Digest, Reason: n.Reason, By: n.By, Since: e.Timestamp.Time()})
	}
	return blocks, nil
}
