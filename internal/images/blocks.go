package images

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"iter"
	"slices"
	"strings"
	"time"
	"unicode/utf8"

	"github.com/opencontainers/go-digest"

	"github.com/elliptics-registry/elliptics-registry/internal/base/shell"
	"github.com/elliptics-registry/elliptics-registry/internal/formats/scan"
	"github.com/elliptics-registry/elliptics-registry/internal/images/db"
	"github.com/elliptics-registry/elliptics-registry/internal/store/format"
)

// Block is a denylist entry. It either keeps an upstream image out of the cache, or is
// registry-wide, and refuses an image in every repository.
type Block struct {
	// Image has the form REPOSITORY, REPOSITORY:TAG, or REPOSITORY@DIGEST. That of a registry-wide
	// block is a result of ImageBlock or BuiltOnBlock.
	Image string
	// Digest is the manifest that the blocked tag pointed to in this registry when the block was
	// added, or "" if that is unknown. That manifest is also blocked.
	Digest digest.Digest
	// Parts lists the manifests that a blocked index contains, including those in nested indexes.
	// These manifests are blocked too. Store.Block keeps the parts that the caller passes, and can
	// find others only if the index is stored in this registry. A registry-wide block lists all the
	// manifests that it covers, and the configurations of those that are runnable.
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

// Registry-wide blocks are stored under these reserved names, which earlier versions accept in the
// list and in its backups.
const (
	imageBlocks   = "blocked.invalid@"
	builtOnBlocks = "blocked.invalid/built-on@"
)

// ImageBlock returns the name of the registry-wide block of an image and its copies.
func ImageBlock(d digest.Digest) string { return imageBlocks + string(d) }

// BuiltOnBlock returns the name of the registry-wide block of the images that extend an image.
func BuiltOnBlock(d digest.Digest) string { return builtOnBlocks + string(d) }

// IsRegistryWide reports whether the block applies to pushed images too.
func (b *Block) IsRegistryWide() bool {
	return strings.HasPrefix(b.Image, imageBlocks) || b.IsBuiltOn()
}

// IsBuiltOn reports whether the block covers the descendants of the image that it names.
func (b *Block) IsBuiltOn() bool { return strings.HasPrefix(b.Image, builtOnBlocks) }

func (b *Block) ref() ImageRef {
	name, d, _ := strings.Cut(b.Image, "@")
	repository, tag, _ := strings.Cut(name, ":")
	return ImageRef{Repository: repository, Tag: tag, Digest: digest.Digest(d)}
}

// Repository returns the repository in the block's name.
func (b *Block) Repository() string { return b.ref().Repository }

// Named returns the digest in the block's name, or "".
func (b *Block) Named() digest.Digest { return b.ref().Digest }

// Digests returns all digests that the block covers.
func (b *Block) Digests() []digest.Digest {
	if own := cmp.Or(b.Named(), b.Digest); own != "" && !b.IsBuiltOn() {
		return append([]digest.Digest{own}, b.Parts...)
	}
	return b.Parts
}

// String names what is blocked, for messages.
func (b *Block) String() string {
	switch {
	case b.IsBuiltOn():
		return "the images that are built on " + string(b.Named())
	case b.IsRegistryWide():
		return string(b.Named())
	}
	return b.Image
}

// Command returns the command that adds the block.
func (b *Block) Command() string {
	if !b.IsRegistryWide() {
		return "mirror block " + b.Image
	}
	return "block add " + b.arguments() + " --reason " + shell.Word(cmp.Or(scan.CleanText(b.Reason), "unknown"))
}

// LiftCommand returns the command that lifts the block.
func (b *Block) LiftCommand() string {
	if !b.IsRegistryWide() {
		return "mirror unblock " + b.Image
	}
	return "block rm " + b.arguments()
}

func (b *Block) arguments() string {
	if b.IsBuiltOn() {
		return string(b.Named()) + " --built-on"
	}
	return string(b.Named())
}

// BlockOf returns the denylist entry that keeps a manifest or tag out of a repository, or nil if
// there is none. The tag and the digest d may be "".
//
// A blocked digest normally matches only in the repository that its entry names. If the content
// comes from an upstream registry (mirrored is true), or the block is registry-wide, the digest
// matches in every repository. Only a Blocklist also judges a manifest by its content.
func BlockOf(blocks []Block, repository, tag string, d digest.Digest, mirrored bool) *Block {
	for i := range blocks {
		b := &blocks[i]
		named := b.ref()
		isInRepository := named.Repository == repository
		if isInRepository && named.Digest == "" && (named.Tag == "" || named.Tag == tag) {
			return b
		}
		if (mirrored || isInRepository || b.IsRegistryWide()) && b.covers(d) {
			return b
		}
	}
	return nil
}

func (b *Block) covers(d digest.Digest) bool {
	isOwn := d == b.Digest || (d == b.Named() && !b.IsBuiltOn())
	return d != "" && (isOwn || slices.Contains(b.Parts, d))
}

// Refusal returns the error for a client that requests the blocked image. That of a registry-wide
// block names no image, because the client may not be allowed to see it.
func (b *Block) Refusal() *PolicyError {
	refusal := &PolicyError{Rule: "mirror block", Blocked: true, Message: b.Image + " " + ErrBlocked.Error()}
	if b.IsRegistryWide() {
		refusal.Rule = "block"
		refusal.Message = "the image " + ErrBlocked.Error()
	}
	if b.IsBuiltOn() {
		refusal.Message += ", because of its base"
	}
	if b.Reason != "" {
		refusal.Message += ": " + scan.CleanText(b.Reason) // Clients print control characters unchanged.
	}
	return refusal
}

var (
	// ErrBlocked matches the result of Block.Refusal.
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
// entry for the same image, but keeps its parts. If the image is an index that is stored in this
// registry, the index's children are added to Parts.
func (s *Store) Block(ctx context.Context, b Block) error {
	if err := CheckReason(b.Reason); err != nil {
		return err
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
	var partsErr error
	if !b.IsRegistryWide() {
		partsErr = s.addParts(ctx, &b)
	}
	entries, err := b.Entries(ts)
	if err != nil {
		return err
	}
	limit := maxBlocks + maxBlockedParts // An image is blocked whole if its first entry fits.
	if b.IsBuiltOn() {
		limit = maxBlocks
	}
	added := slices.DeleteFunc(slices.Clone(entries), func(e format.ListEntry) bool { return list.Has(e.Name) })
	if len(added) > 0 && list.Len()+len(added) > limit {
		return ErrTooManyBlocks
	}
	return errors.Join(partsErr, s.changeBlocks(ctx, &b, entries))
}

// changeBlocks appends the entries of a block. Other Stores enforce them after their next read.
func (s *Store) changeBlocks(ctx context.Context, b *Block, entries []format.ListEntry) error {
	if err := s.records.Append(ctx, db.BlocksList, entries...); err != nil {
		return err
	}
	if b.IsRegistryWide() && s.blocks.current.Load() != nil {
		_ = s.ReadBlocks(ctx) // The next read tries again.
	}
	return nil
}

// LacksBlock reports whether RestoreBlock would add anything.
func (s *Store) LacksBlock(ctx context.Context, b Block) (bool, error) {
	entries, err := s.lackingEntries(ctx, b)
	return len(entries) > 0, err
}

// RestoreBlock adds the block of a backup with its original time, unless it was lifted after that
// time. It ignores the limit of the list, because a block must not be lost.
func (s *Store) RestoreBlock(ctx context.Context, b Block) error {
	entries, err := s.lackingEntries(ctx, b)
	if len(entries) == 0 {
		return err
	}
	return s.changeBlocks(ctx, &b, entries)
}

func (s *Store) lackingEntries(ctx context.Context, b Block) ([]format.ListEntry, error) {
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
	entries, err := b.Entries(ts)
	return slices.DeleteFunc(entries, func(e format.ListEntry) bool {
		own, isKnown := list.Get(e.Name)
		return isKnown && (!own.Dropped() || own.Timestamp >= ts)
	}), err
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

func isPart(entry string) bool { return strings.Contains(entry, partOf) }

// addParts adds the manifests that a blocked index contains to b.Parts, so that they are blocked
// too. It does nothing if the index is not stored in this registry.
func (s *Store) addParts(ctx context.Context, b *Block) error {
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
	return s.changeBlocks(ctx, &Block{Image: image}, entries)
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
	return parseBlocks(list.All()), nil
}

// parseBlocks needs the entries in the order of their names.
func parseBlocks(entries iter.Seq[format.ListEntry]) []Block {
	blocks := []Block{}
	for e := range entries {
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
	return blocks
}
