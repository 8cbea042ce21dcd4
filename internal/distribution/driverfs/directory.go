package driverfs

import (
	"cmp"
	"context"
	"errors"
	"path"
	"slices"
	"strings"

	"github.com/elliptics-registry/elliptics-registry/internal/store"
	"github.com/elliptics-registry/elliptics-registry/internal/store/format"
	"github.com/elliptics-registry/elliptics-registry/internal/store/quorum"
)

// directory is the cached journal of a directory. Call Refresh before relying on the cached
// entries.
type directory struct {
	path string
	*store.Journal
}

func (fs *FS) dir(path string) directory {
	return directory{path, fs.dirs.Get(format.DirKey(path))}
}

// emptyDir returns the state of a directory whose journal has no entries.
func emptyDir(key string) *format.LogState {
	return &format.LogState{Path: strings.TrimPrefix(key, format.DirKey(""))}
}

// refreshAll is like Refresh, but fails with ErrIncomplete if damage may hide an entry.
func (d directory) refreshAll(ctx context.Context) error {
	if err := d.Refresh(ctx); err != nil {
		return err
	}
	if d.Damaged() {
		return ErrIncomplete
	}
	return nil
}

// marks returns the timestamps of the newest FENCE, CLEAR, and UP entries.
func (d directory) marks() (fence, clear, up format.Timestamp) {
	store.View(d.Journal, func(s *format.LogState) {
		fence = s.Fence
		clear = s.Clear
		up = s.Up
	})
	return fence, clear, up
}

// isLinked reports whether the directory is known to be listed in its parent. An UP entry proves
// that, unless a deletion of the directory (FENCE) has begun since, or damage may hide a FENCE.
func (d directory) isLinked() bool {
	fence, _, up := d.marks()
	return d.path == "/" || (up > fence && !d.Damaged())
}

// lookup returns the cached state of a name. "visible" is true if the name appears in listings.
// "found" is true if the journal has any entry for the name, even an UNLINK.
func (d directory) lookup(name string) (e format.NameState, visible, found bool) {
	store.View(d.Journal, func(s *format.LogState) {
		e, found = s.Names[name]
		visible = found && s.Visible(e)
	})
	return e, visible, found
}

// Entry is a name in a directory.
type Entry struct {
	Name  string
	Kind  format.Kind
	Size  int64
	Mtime format.Timestamp
}

// entries returns the visible names in order, and the newest timestamp of the directory.
func (d directory) entries() (list []Entry, newest format.Timestamp) {
	store.View(d.Journal, func(s *format.LogState) {
		list, newest = make([]Entry, 0, len(s.Names)), s.Newest()
		for name, e := range s.Names {
			if s.Visible(e) {
				list = append(list, Entry{Name: name, Kind: e.Kind, Size: int64(e.Size), Mtime: e.Timestamp})
			}
		}
	})
	slices.SortFunc(list, func(a, b Entry) int { return cmp.Compare(a.Name, b.Name) })
	return list, newest
}

// appendLog appends entries to the journal of a directory in a majority of the groups.
func (fs *FS) appendLog(ctx context.Context, dir string, ts format.Timestamp, entries ...format.LogEntry) error {
	var b []byte
	for i := range entries {
		b = entries[i].Append(b)
	}
	return fs.groups.AppendLog(ctx, format.DirKey(dir), format.FlagsDirLog, ts, b)
}

// relist appends a LINK entry for rec to the journal of its directory. The LINK normally gets the
// timestamp of rec.
//
// To supersede an existing entry, such as one left by an interrupted overwrite, pass its timestamp
// as "entry". The LINK is then made newer than that entry. Otherwise pass 0.
func (fs *FS) relist(ctx context.Context, rec *format.Record, entry format.Timestamp) error {
	ts := max(rec.Timestamp, entry+1) // add 1, because the existing entry may be an UNLINK, which would win a tie
	return fs.appendLog(ctx, path.Dir(rec.Name), ts, format.LogEntry{Type: format.EntryLink, Timestamp: ts, Kind: rec.Kind(), Size: uint64(rec.Size()), Name: path.Base(rec.Name)})
}

// unlink removes p from its directory by appending an UNLINK entry with the timestamp ts. If p has
// a record, the caller must first replace it with a tombstone at ts.
func (fs *FS) unlink(ctx context.Context, p string, ts format.Timestamp) error {
	return fs.appendLog(ctx, path.Dir(p), ts, format.LogEntry{Type: format.EntryUnlink, Timestamp: ts, Name: path.Base(p)})
}

// ReadJournal reads the journal of a directory from a majority of the groups. The result includes
// deleted names, and is empty for a missing directory. With ErrIncomplete, it is partial.
//
// Unlike List, it bypasses the cache and starts no background repair. The caller can therefore
// remove the journal afterwards without the risk that a repair recreates it.
func (fs *FS) ReadJournal(ctx context.Context, dir string) (format.LogState, error) {
	groups := len(fs.groups.IDs)
	state, err := fs.readJournal(ctx, dir, fs.groups.Need)
	if errors.Is(err, ErrIncomplete) && fs.groups.Need < groups { // The other replicas may be intact.
		if all, err := fs.readJournal(ctx, dir, groups); err == nil {
			return all, nil
		}
	}
	return state, err
}

func (fs *FS) readJournal(ctx context.Context, dir string, groups int) (state format.LogState, err error) {
	tails, err := fs.groups.ReadTails(ctx, format.DirKey(dir), format.FlagsDirLog, make([]quorum.Mark, len(fs.groups.IDs)), groups, quorum.Unlimited)
	if err != nil {
		return state, err
	}
	isDamaged := make([]bool, len(fs.groups.IDs))
	for _, tail := range tails {
		used, _, hasGap := state.Add(tail.Value.Data)
		isDamaged[tail.Index] = hasGap || used < len(tail.Value.Data)
	}
	if quorum.MayLackWrites(fs.groups, tails, func(t quorum.Answer[quorum.Tail]) bool { return isDamaged[t.Index] }) {
		return state, pathError("list", dir, ErrIncomplete)
	}
	return state, nil
}

// Unlist removes p from its directory if it is listed. It is for callers that have removed the
// records below p themselves; all other callers must use Delete.
func (fs *FS) Unlist(ctx context.Context, p string) error {
	parent, err := fs.ReadJournal(ctx, path.Dir(p))
	if err != nil {
		return err
	}
	if e, found := parent.Names[path.Base(p)]; !found || !parent.Visible(e) {
		return nil
	}
	if err := fs.store.Observe(parent.Newest(), p); err != nil {
		return err
	}
	return fs.unlink(ctx, p, fs.store.Now())
}
