package kinds

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"sync"

	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/images/db"
	"github.com/elliptics-registry/elliptics-registry/internal/images/denylist"
	"github.com/elliptics-registry/elliptics-registry/internal/images/statefile"
	"github.com/elliptics-registry/elliptics-registry/internal/store"
	"github.com/elliptics-registry/elliptics-registry/internal/store/format"
	"github.com/elliptics-registry/elliptics-registry/internal/store/kv"
)

// ReadSaved calls f, one line at a time, for the lines of the newest snapshot that belong
// to the named kind. The kind "" stands for manifests and tags.
type ReadSaved func(ctx context.Context, kind string, f func(*statefile.Line) error) error

// Saved provides the backup's version of the registry's lists. It downloads each kind at most once,
// and is safe for concurrent use.
type Saved struct {
	read ReadSaved

	mu       sync.Mutex
	isLoaded map[string]bool               // by kind
	entries  map[string][]format.ListEntry // by list
	grants   []statefile.Line
	purges   []statefile.Line
}

// NewSaved does no I/O. If read is nil, there is no backup.
func NewSaved(read ReadSaved) *Saved {
	return &Saved{read: read, isLoaded: make(map[string]bool), entries: make(map[string][]format.ListEntry)}
}

// Entries returns the saved entries of a list. Those of an index may have only their names.
func (s *Saved) Entries(ctx context.Context, list string) ([]format.ListEntry, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	var err error
	if k := Of(list); k != nil && (k.Treatment == AsFacts || k == listings) {
		err = s.load(ctx, k.Name)
	}
	return s.entries[list], err
}

// Grants returns the lines that are saved among the tokens without being tokens, such as accounts.
// Entries cannot decode them.
func (s *Saved) Grants(ctx context.Context) ([]statefile.Line, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	err := s.load(ctx, Tokens.Name)
	return s.grants, err
}

// Purges returns the lines of the saved purges.
func (s *Saved) Purges(ctx context.Context) ([]statefile.Line, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	err := s.load(ctx, Purges.Name)
	return s.purges, err
}

// Merge appends the saved entries that a list has lost. The list must not be an index.
func (s *Saved) Merge(ctx context.Context, records *store.Records, name string) error {
	saved, err := s.Entries(ctx, name)
	if err != nil {
		return err
	}
	list, err := records.SalvageList(ctx, name)
	if err != nil {
		return err
	}
	for _, e := range saved {
		if own, _ := list.Get(e.Name); own.Timestamp >= e.Timestamp {
			continue
		}
		if err := records.Append(kv.UseReserve(ctx), name, e); err != nil {
			return err
		}
	}
	return nil
}

// MergeProhibitions calls Merge for the lists in which a lost entry would permit something.
func (s *Saved) MergeProhibitions(ctx context.Context, records *store.Records) error {
	for _, k := range table {
		if !k.ListsProhibitions {
			continue
		}
		if err := s.Merge(ctx, records, k.Keys[0]); err != nil {
			return err
		}
	}
	return nil
}

func (s *Saved) load(ctx context.Context, kind string) error {
	if s.read == nil || s.isLoaded[kind] {
		return nil
	}
	loaded := NewSaved(nil)
	if err := s.read(ctx, kind, loaded.addLine); err != nil {
		return fmt.Errorf("cannot read the backup's version of a damaged list: %w", err)
	}
	maps.Copy(s.entries, loaded.entries)
	s.grants = append(s.grants, loaded.grants...)
	s.purges = append(s.purges, loaded.purges...)
	s.isLoaded[kind] = true
	return nil
}

// oldest is the timestamp of an entry that any readable entry supersedes.
const oldest format.Timestamp = 1

// addLine adds the list entries from which a line was saved.
func (s *Saved) addLine(l *statefile.Line) error {
	add := func(list string, entries ...format.ListEntry) { s.entries[list] = append(s.entries[list], entries...) }
	switch {
	case l.Entry != nil:
		e := format.Add(string(l.Entry.Name), l.Entry.Timestamp)
		e.Size = l.Entry.Size
		e.Value = l.Entry.Value
		add(l.Entry.List, e)
	case l.Blocked != nil:
		entries, err := images.BlockEntries((*denylist.Entry)(l.Blocked), format.Timestamp(l.Blocked.Since.UnixNano()))
		add(db.BlocksList, entries...)
		return err
	case l.Manifest != nil && images.CheckDigest(l.Manifest.Digest) == nil:
		add(db.CatalogList, format.Add(l.Manifest.Repository, oldest))
		add(db.ManifestsList(l.Manifest.Repository), format.Add(db.PackDigest(l.Manifest.Digest), l.Manifest.Version))
	case l.Tag != nil && len(l.Tag.States) > 0:
		e := format.Add(l.Tag.Name, l.Tag.Version)
		e.Value = db.TagEntryValue(cmp.Or(l.Tag.Listed, l.Tag.States[0].Set))
		add(db.TagsList(l.Tag.Repository), e)
	case l.Tag != nil:
		add(db.TagsList(l.Tag.Repository), format.Drop(l.Tag.Name, oldest))
	case l.Scan != nil && images.CheckDigest(l.Scan.Digest) == nil:
		e := format.Add(db.PackDigest(l.Scan.Digest), l.Scan.Attempted)
		e.Value = []byte(l.Scan.Failure)
		add(db.ScansList(l.Scan.Repository), e)
	case l.Purged != nil:
		add(db.PurgedList, format.Add(l.Purged.Key(), oldest))
		s.purges = append(s.purges, *l)
	case l.Followed != nil:
		add(db.FollowedList, format.Add(l.Followed.Repository, oldest))
	case l.Token != nil:
		if e := db.TokenEntry(l.Token, oldest); e.Name != "" {
			add(db.TokensList, e)
		} else {
			s.grants = append(s.grants, *l)
		}
	}
	return nil
}
