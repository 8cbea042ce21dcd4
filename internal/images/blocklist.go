package images

import (
	"context"
	"maps"
	"slices"
	"sync/atomic"
	"time"

	"github.com/opencontainers/go-digest"
	v1 "github.com/opencontainers/image-spec/specs-go/v1"

	"github.com/elliptics-registry/elliptics-registry/internal/base/ctxlock"
	"github.com/elliptics-registry/elliptics-registry/internal/base/loop"
	"github.com/elliptics-registry/elliptics-registry/internal/base/problem"
	"github.com/elliptics-registry/elliptics-registry/internal/images/db"
	"github.com/elliptics-registry/elliptics-registry/internal/store"
	"github.com/elliptics-registry/elliptics-registry/internal/store/format"
	"github.com/elliptics-registry/elliptics-registry/internal/store/kv"
)

const (
	// blocksInterval is the pause between two reads of the blocks.
	blocksInterval = 5 * time.Second
	// blocksTimeout bounds one read of the blocks.
	blocksTimeout = 9 * time.Second
)

// Blocklist looks up registry-wide blocks. A nil Blocklist is empty.
type Blocklist struct {
	byDigest map[digest.Digest][]*Block
	allowed  directCache[bool] // saves parsing the manifests that no block covers
}

// NewBlocklist returns the Blocklist of those blocks that are registry-wide.
func NewBlocklist(blocks []Block) *Blocklist {
	l := &Blocklist{byDigest: make(map[digest.Digest][]*Block)}
	for _, b := range blocks {
		if !b.IsRegistryWide() {
			continue
		}
		for _, d := range b.Digests() {
			l.byDigest[d] = append(l.byDigest[d], &b)
		}
	}
	return l
}

// IsEmpty reports whether the list blocks nothing.
func (l *Blocklist) IsEmpty() bool { return l == nil || len(l.byDigest) == 0 }

// Naming returns the blocks that have one of the digests of manifests or configurations.
func (l *Blocklist) Naming(digests ...digest.Digest) (blocks []*Block) {
	if l.IsEmpty() {
		return nil
	}
	for _, d := range digests {
		for _, b := range l.byDigest[d] {
			if !slices.Contains(blocks, b) {
				blocks = append(blocks, b)
			}
		}
	}
	return blocks
}

// Of returns the block that refuses a manifest, or nil. It does no I/O.
func (l *Blocklist) Of(m *Manifest) *Block {
	if l.IsEmpty() || l.allowed.get(string(m.Digest)) {
		return nil
	}
	doc := m.Document()
	if blocks := l.Naming(BlockableDigests(m, doc)...); len(blocks) > 0 {
		return blocks[0]
	}
	platforms := Platforms(doc)
	isServed := func(d digest.Digest) bool { return l.byDigest[d] == nil }
	if len(platforms) > 0 && !slices.ContainsFunc(platforms, isServed) {
		return l.byDigest[platforms[0]][0]
	}
	l.allowed.set(string(m.Digest), true)
	return nil
}

// Check fails with the block's refusal if a manifest is blocked.
func (l *Blocklist) Check(m *Manifest) error {
	if b := l.Of(m); b != nil {
		return b.Refusal()
	}
	return nil
}

// BlockableDigests returns the digests by which a block can name a manifest, whose document is doc.
func BlockableDigests(m *Manifest, doc *db.Document) []digest.Digest {
	digests := []digest.Digest{m.Digest}
	if m.Digest.Algorithm() != digest.SHA256 {
		digests = append(digests, digest.FromBytes(m.Content))
	}
	if doc.Config != nil {
		digests = append(digests, doc.Config.Digest)
	}
	return digests
}

// Platforms returns the manifests that an index lists, except for BuildKit's attestations.
func Platforms(index *db.Document) (platforms []digest.Digest) {
	for _, d := range index.Manifests {
		if db.IsManifestType(d.MediaType) && !isListedAsAttestation(d) {
			platforms = append(platforms, d.Digest)
		}
	}
	return platforms
}

// isListedAsAttestation also checks the platform, because runtimes ignore the annotation.
func isListedAsAttestation(d v1.Descriptor) bool {
	return d.Annotations["vnd.docker.reference.type"] == "attestation-manifest" && d.Platform != nil && d.Platform.OS == "unknown"
}

// blockWatch holds the blocks that a Store enforces.
type blockWatch struct {
	isOn    atomic.Bool
	current atomic.Pointer[Blocklist] // nil until the first read

	reading ctxlock.Mutex
	// The reading lock guards these fields.
	entries  map[string]format.ListEntry // the source of current, with the tombstones
	checksum uint64                      // of the list that was last read; 0 if it was damaged
}

// WatchBlocks keeps Blocklist current until stop is called. newContext supplies the context of each
// read.
func (s *Store) WatchBlocks(newContext func(context.Context) context.Context) (stop func()) {
	s.blocks.isOn.Store(true)
	return loop.Start(context.Background(), func(ctx context.Context) {
		for range loop.NowAndEvery(ctx, blocksInterval) {
			_ = s.ReadBlocks(newContext(ctx)) // BlockProblems reports the error.
		}
	})
}

// Blocklist returns the registry-wide blocks as they were last read. It does no I/O, unless
// WatchBlocks has not reached the storage yet.
func (s *Store) Blocklist(ctx context.Context) *Blocklist {
	if s.blocks.isOn.Load() && s.blocks.current.Load() == nil {
		_ = s.ReadBlocks(ctx) // A block never stops other pulls.
	}
	return s.blocks.current.Load()
}

// ReadBlocks updates Blocklist. If the stored list is damaged, it adds the readable entries to the
// known ones, and fails with an error for which kv.IsDamage is true.
func (s *Store) ReadBlocks(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, blocksTimeout)
	defer cancel()
	w := &s.blocks
	if err := w.reading.LockContext(ctx); err != nil {
		return err
	}
	defer w.reading.Unlock()
	list, err := s.records.SalvageList(kv.AsOf(ctx, time.Now()), db.BlocksList)
	switch {
	case kv.IsUnreadable(err):
		w.current.CompareAndSwap(nil, NewBlocklist(nil))
		return store.ErrListDamaged
	case err != nil:
		return err
	case list.Damaged():
		w.merge(list)
		w.checksum = 0
		return store.ErrListDamaged
	case w.checksum == 0 || w.checksum != list.Checksum():
		w.entries = nil
		w.merge(list)
		w.checksum = list.Checksum()
	}
	return nil
}

// merge adds the entries of a list to the known ones, and enforces the result.
func (w *blockWatch) merge(list *store.List) {
	if w.entries == nil {
		w.entries = make(map[string]format.ListEntry)
	}
	for e := range list.WithTombstones() {
		if known, ok := w.entries[e.Name]; !ok || e.Wins(&known) {
			w.entries[e.Name] = e
		}
	}
	var live []format.ListEntry
	for _, name := range slices.Sorted(maps.Keys(w.entries)) {
		if e := w.entries[name]; !e.Dropped() {
			live = append(live, e)
		}
	}
	w.current.Store(NewBlocklist(parseBlocks(slices.Values(live))))
}

var blocksUnreadable = problem.Define("blocks-unreadable", problem.Critical)

// BlockProblems reports that the list of blocks is damaged.
func (s *Store) BlockProblems(ctx context.Context) ([]problem.Problem, error) {
	if err := s.ReadBlocks(ctx); !kv.IsDamage(err) {
		return nil, err
	}
	return []problem.Problem{blocksUnreadable.New(
		"The list of blocks is damaged, so a blocked image may be served, and the cache serves nothing.",
		`Run "repair". If the damage stays, run "repair --accept-loss", compare "block list" with the audit log, and repeat the missing blocks.`,
	)}, nil
}
