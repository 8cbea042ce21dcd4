package delay

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"github.com/opencontainers/go-digest"

	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/images/db"
	"github.com/elliptics-registry/elliptics-registry/internal/store"
	"github.com/elliptics-registry/elliptics-registry/internal/store/format"
	"github.com/elliptics-registry/elliptics-registry/internal/store/kv"
)

// ErrDamaged means that the list of delayed tags is corrupted and has no entry for the requested
// tag. The tag may be new, or the corruption may have destroyed its entries.
var ErrDamaged = errors.New(`the list of delayed tags is damaged, and may have lost this tag; "status" shows the remedy`)

// Store keeps the states of tags in db.DelayedList, and is safe for concurrent use.
//
// Each digest of a tag is one list entry, named REPOSITORY:TAG@DIGEST. For a waiting digest, the
// entry's field Size holds Candidate.Since, in nanoseconds since 1970, and Value is stableMark if
// the digest is stable. For a served digest, Size is 0, and the timestamps of the entries give the
// order in which the digests were served.
//
// Registries that share the storage need no lock. Write appends only the entries that have changed,
// and gives them the timestamp of the preceding Read. If a registry waits a long time for upstream
// between Read and Write, its entries are therefore older than any decision that another registry
// has stored in the meantime, and cannot overwrite that decision.
type Store struct {
	records *store.Records
	last    atomic.Pointer[store.List] // the result of the last successful read
}

// stableMark is ignored by versions without Rules.MinLifetime.
const stableMark = "stable"

// NewStore returns a Store. It does no I/O.
func NewStore(records *store.Records) *Store { return &Store{records: records} }

// Stored is the state of a tag, as read from a Store.
type Stored struct {
	Tag
	Repository, Name string
	Moved            time.Time // when the served digest (Tag.Current) last changed
	// Damaged is true if the stored list of delayed tags is corrupted. An empty Tag then does not
	// prove that the tag is new, because its entries may have been lost.
	Damaged bool

	read format.Timestamp
}

// Read returns the state of a tag. If the storage fails, Read returns the error together with the
// last state that this Store has seen, which may be empty.
func (s *Store) Read(ctx context.Context, repository, tag string) (Stored, error) {
	list, err := s.list(ctx)
	found := Stored{Repository: repository, Name: tag}
	if all := decode(list, repository+":"+tag+"@"); len(all) > 0 {
		found = all[0]
	}
	found.Damaged = list.Damaged()
	found.read = s.records.Now()
	return found, err
}

// Waiting returns the tags for which a new digest is waiting for the delay to pass. It considers
// only the tags whose full name, REPOSITORY:TAG, begins with prefix.
func (s *Store) Waiting(ctx context.Context, prefix string) ([]Stored, error) {
	list, err := s.list(ctx)
	if err != nil {
		return nil, err
	}
	return slices.DeleteFunc(decode(list, prefix), func(t Stored) bool { return len(t.Waiting) == 0 }), nil
}

// Damaged reports whether the stored list of delayed tags is corrupted, in which case it may have
// lost entries.
func (s *Store) Damaged(ctx context.Context) (bool, error) {
	list, err := s.list(ctx)
	return list.Damaged(), err
}

func (s *Store) list(ctx context.Context) (*store.List, error) {
	list, err := s.records.List(ctx, db.DelayedList)
	if err != nil {
		return s.last.Load(), err
	}
	s.last.Store(list)
	return list, nil
}

// Write stores next as the new state of a tag. old is the previous state, as returned by Read. Of
// the digests in next.Served, only the last may be new. All others must be in old.Served.
func (s *Store) Write(ctx context.Context, old Stored, next Tag) error {
	name := func(d digest.Digest) string { return images.Name(old.Repository, old.Name, d) }
	var entries []format.ListEntry
	if next.Current() != old.Current() {
		entries = append(entries, format.Add(name(next.Current()), old.read))
	}
	for _, c := range next.Waiting {
		if i := old.Position(c.Digest); i >= 0 && old.Waiting[i].Stable == c.Stable {
			continue
		}
		e := format.Add(name(c.Digest), old.read)
		e.Size = uint64(max(c.Since.UnixNano(), 1))
		if c.Stable {
			e.Value = []byte(stableMark)
		}
		entries = append(entries, e)
	}
	kept := next.digests()
	for _, d := range old.digests() {
		if !slices.Contains(kept, d) {
			entries = append(entries, format.Drop(name(d), old.read))
		}
	}
	if len(entries) == 0 {
		return nil
	}
	// Use the reserved disk space, because a mirror keeps serving on a full disk. It must still be
	// able to record the first digest of a new tag, and the withdrawal of a waiting digest.
	if err := s.records.Append(kv.UseReserve(ctx), db.DelayedList, entries...); err != nil {
		return err
	}
	// Reread the list to refresh s.last, so that Read's fallback for storage failures includes this
	// write. The write has succeeded even if this read fails.
	_, _ = s.list(ctx)
	return nil
}

func (t Tag) digests() []digest.Digest {
	all := slices.Clone(t.Served)
	for _, c := range t.Waiting {
		all = append(all, c.Digest)
	}
	return all
}

// decode returns the states of the tags whose entries begin with prefix. It skips invalid names,
// because a restore copies entries from the bucket unchecked.
func decode(list *store.List, prefix string) (tags []Stored) {
	entries := entriesWith(list, prefix)
	slices.SortStableFunc(entries, func(a, b format.ListEntry) int {
		tagA, _, _ := strings.Cut(a.Name, "@")
		tagB, _, _ := strings.Cut(b.Name, "@")
		return cmp.Or(cmp.Compare(tagA, tagB), cmp.Compare(a.Size, b.Size), cmp.Compare(a.Timestamp, b.Timestamp))
	})
	for _, e := range entries {
		name, hash, _ := strings.Cut(e.Name, "@")
		repository, tag, _ := strings.Cut(name, ":")
		d := digest.Digest(hash)
		if images.CheckRepository(repository) != nil || images.CheckTag(tag) != nil || images.CheckDigest(d) != nil {
			continue
		}
		if n := len(tags); n == 0 || tags[n-1].Repository != repository || tags[n-1].Name != tag {
			tags = append(tags, Stored{Repository: repository, Name: tag})
		}
		t := &tags[len(tags)-1]
		if e.Size == 0 {
			t.Served = append(t.Served, d)
			t.Moved = e.Timestamp.Time()
		} else {
			t.Waiting = append(t.Waiting, Candidate{Digest: d, Since: time.Unix(0, int64(e.Size)), Stable: string(e.Value) == stableMark})
		}
	}
	return tags
}

// entriesWith returns the entries whose names begin with prefix.
func entriesWith(list *store.List, prefix string) (entries []format.ListEntry) {
	const pageSize = 16
	for after := prefix; ; {
		page, more := list.Page(after, pageSize, nil)
		for _, e := range page {
			if !strings.HasPrefix(e.Name, prefix) {
				return entries
			}
			entries = append(entries, e)
			after = e.Name
		}
		if !more {
			return entries
		}
	}
}
