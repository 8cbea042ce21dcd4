package driverfs

import (
	"context"
	"path"
	"sync"
	"time"

	"github.com/elliptics-registry/elliptics-registry/internal/store"
	"github.com/elliptics-registry/elliptics-registry/internal/store/format"
	"github.com/elliptics-registry/elliptics-registry/internal/store/quorum"
)

// FS is a filesystem in a Store. It is safe for concurrent use. Any number of FS values, in any
// number of processes, may use the same groups.
type FS struct {
	store  *store.Records
	opt    store.Options
	groups *quorum.Groups
	clock  *format.Clock
	dirs   *store.Journals

	mu      sync.Mutex
	writers map[string][]*Writer // open writers by path
}

// New returns the filesystem in a store. It does no I/O and needs no Close.
func New(s *store.Records) *FS {
	opt := s.Options()
	return &FS{
		store: s, opt: opt, groups: s.Groups(), clock: s.Groups().Clock,
		dirs:    store.NewJournals(s, format.FlagsDirLog, emptyDir),
		writers: make(map[string][]*Writer),
	}
}

// Info describes a file or a directory.
type Info struct {
	Path string
	Dir  bool
	Open bool // the file is still being written, and cannot be read yet
	// Quarantined means that no group has an intact copy of the file, so the file cannot be read;
	// see ErrQuarantined.
	Quarantined bool
	Condemned   bool // a deletion has begun; see FS.Condemn
	Size        int64
	Mtime       format.Timestamp // the modification time of a file; zero for a directory
	// Marked is when a collector has marked this version as garbage, or zero; see File.Mark.
	Marked  time.Time
	Version format.Timestamp // differs after every write; zero if the record is unreadable
}

func infoOf(r *format.Record) Info {
	return Info{
		Path: r.Name, Open: r.State == format.StateOpen, Quarantined: r.State == format.StateQuarantined, Condemned: isCondemned(r),
		Size: r.Size(), Mtime: Modified(r), Marked: markOf(r), Version: r.Timestamp,
	}
}

// Stat describes a file, finished or not, or a directory.
func (fs *FS) Stat(ctx context.Context, p string) (Info, error) {
	if p != "/" {
		rec, err := fs.groups.ReadRecord(ctx, p)
		if err != nil {
			return Info{}, pathError("stat", p, err)
		}
		if rec.Exists() {
			return infoOf(rec), nil
		}
	}
	dir, err := fs.isDir(ctx, p)
	if err != nil {
		return Info{}, pathError("stat", p, err)
	}
	if !dir {
		return Info{}, pathError("stat", p, ErrNotExist)
	}
	return Info{Path: p, Dir: true}, nil
}

// isDir reports whether the parent's journal lists p as a directory.
func (fs *FS) isDir(ctx context.Context, p string) (bool, error) {
	if p == "/" {
		return true, fs.dir("/").Refresh(ctx)
	}
	parent := fs.dir(path.Dir(p))
	if err := parent.Refresh(ctx); err != nil {
		return false, err
	}
	e, visible, _ := parent.lookup(path.Base(p))
	return visible && e.Kind == format.KindDir, nil
}

// List returns the names in a directory in byte order, including unfinished files. It omits the
// names that damage hides.
func (fs *FS) List(ctx context.Context, p string) ([]Entry, error) {
	d := fs.dir(p)
	if err := d.Refresh(ctx); err != nil {
		return nil, pathError("list", p, err)
	}
	return fs.listed(ctx, d)
}

// ListAll is like List, but fails with ErrIncomplete if damage may hide a name.
func (fs *FS) ListAll(ctx context.Context, p string) ([]Entry, error) {
	d := fs.dir(p)
	if err := d.refreshAll(ctx); err != nil {
		return nil, pathError("list", p, err)
	}
	return fs.listed(ctx, d)
}

// listed returns the entries of a directory that the caller has refreshed.
func (fs *FS) listed(ctx context.Context, d directory) ([]Entry, error) {
	entries, _ := d.entries()
	if len(entries) == 0 {
		dir, err := fs.isDir(ctx, d.path)
		if err != nil {
			return nil, pathError("list", d.path, err)
		}
		if !dir {
			return nil, pathError("list", d.path, ErrNotExist)
		}
	}
	return entries, nil
}
