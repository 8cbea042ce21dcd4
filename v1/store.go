package v1

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"slices"
	"time"

	"github.com/elliptics-registry/elliptics-registry/elliptics"
)

// These markers are the contents that the old driver stored for empty files and directories.
const (
	emptyMark     = "EMPTY"
	directoryMark = "DIRECTORY"
)

// literal is the value of the Elliptics user flags for a file whose real content is "EMPTY" or
// "DIRECTORY". It tells decode not to treat that content as a marker. The old driver never sets
// this flag, but can read a file that has it.
const literal uint64 = 0x4c495445524c0001

// Errors of a Store. Methods return them wrapped, with the path.
var (
	ErrNotExist = errors.New("does not exist")
	ErrIsDir    = errors.New("is a directory")
	ErrNotDir   = errors.New("is not a directory")
	ErrPath     = errors.New("bad path")
	// ErrChanged means that a file was replaced during a read.
	ErrChanged = errors.New("was changed while it was read")
	// ErrNoIndexes means that the servers have no secondary indexes. Without them, files cannot be
	// listed or written, but files with a known path can be read.
	ErrNoIndexes = elliptics.ErrNoIndexes
)

// Store reads and writes the files of the old driver. It is safe for concurrent use. A read needs
// only one group that has the file, and returns the newest copy among the groups that answer. A
// write must reach a majority of the groups. Both rules apply regardless of the elliptics.Checker
// of the session that was passed to New.
type Store struct {
	read  *elliptics.Session
	write *elliptics.Session
}

// New returns a store. The session must have the groups and the namespace of the old driver.
func New(s *elliptics.Session) *Store {
	return &Store{read: s.WithChecker(elliptics.One), write: s.WithChecker(elliptics.Quorum)}
}

// Info describes a file or directory.
type Info struct {
	Dir      bool
	Size     int64 // bytes; 0 for directories
	Modified time.Time
}

// Stat returns information about a path. It fails with ErrNotExist if a majority of the groups has
// answered, and no answering group has the path. Even then, an unreachable group may still have it.
func (s *Store) Stat(ctx context.Context, path string) (Info, error) {
	info, err := s.stat(ctx, path)
	return info, inPath("stat", path, err)
}

func (s *Store) stat(ctx context.Context, path string) (Info, error) {
	copies, err := s.copies(ctx, path)
	if err != nil {
		return Info{}, err
	}
	c := copies[0]
	info := Info{Size: c.Size, Modified: c.time.Time()}
	if c.Size > int64(len(directoryMark)) {
		return info, nil
	}
	rec, err := s.read.WithGroups(c.Group).Read(ctx, s.read.Key(path), 0, 0)
	if err != nil {
		return Info{}, err
	}
	defer rec.Release()
	content, dir := decode(rec)
	info.Dir, info.Size = dir, int64(len(content))
	return info, nil
}

// decode returns the content of the file that a record stores, or reports that the record stands
// for a directory. The record must have been read completely.
func decode(rec *elliptics.Record) (content []byte, dir bool) {
	switch {
	case rec.UserFlags == literal:
	case string(rec.Data) == emptyMark:
		return nil, false
	case string(rec.Data) == directoryMark:
		return nil, true
	}
	return rec.Data, false
}

// Exists reports whether a file or directory exists. An error means that this could not be
// determined.
func (s *Store) Exists(ctx context.Context, path string) (bool, error) {
	_, err := s.copies(ctx, path)
	if errors.Is(err, ErrNotExist) {
		return false, nil
	}
	return err == nil, inPath("stat", path, err)
}

// Size returns the length of a file in bytes.
func (s *Store) Size(ctx context.Context, path string) (int64, error) {
	info, err := s.stat(ctx, path)
	if err == nil && info.Dir {
		err = ErrIsDir
	}
	return info.Size, inPath("size", path, err)
}

// Get reads a whole file into memory.
func (s *Store) Get(ctx context.Context, path string) ([]byte, error) {
	r, err := s.Open(ctx, path, 0, -1)
	if err != nil {
		return nil, err
	}
	defer r.Close()
	b, err := io.ReadAll(r)
	return b, inPath("read", path, err)
}

// GetJSON decodes a JSON file into v.
func (s *Store) GetJSON(ctx context.Context, path string, v any) error {
	b, err := s.Get(ctx, path)
	if err != nil {
		return err
	}
	return inPath("read", path, json.Unmarshal(b, v))
}

// PutJSON writes v as a JSON file.
func (s *Store) PutJSON(ctx context.Context, path string, v any) error {
	b, err := json.Marshal(v)
	if err != nil {
		return inPath("write", path, err)
	}
	return s.Put(ctx, path, b)
}

// Put writes a file as one record, and creates its parent directories. It adds the file to the
// index first, so that no file exists without being listed.
func (s *Store) Put(ctx context.Context, path string, content []byte) error {
	if err := s.addToIndex(ctx, path); err != nil {
		return inPath("write", path, err)
	}
	_, err := s.put(ctx, path, content)
	return inPath("write", path, err)
}

// put writes a record and returns the groups where that succeeded.
func (s *Store) put(ctx context.Context, path string, content []byte) ([]uint32, error) {
	w := elliptics.Write{Data: [][]byte{content}}
	switch string(content) {
	case "":
		w.Data[0] = []byte(emptyMark)
	case emptyMark, directoryMark:
		w.UserFlags = literal
	}
	results, err := s.write.Write(ctx, s.write.Key(path), w)
	return succeeded(results), err
}

func succeeded(results []elliptics.GroupResult) []uint32 {
	groups := make([]uint32, 0, len(results))
	for _, r := range results {
		if r.Err == nil {
			groups = append(groups, r.Group)
		}
	}
	return groups
}

// addToIndex adds a path to the index of its directory, and creates its parent directories.
func (s *Store) addToIndex(ctx context.Context, path string) error {
	if err := checkPath(path); err != nil {
		return err
	}
	if info, err := s.stat(ctx, path); err == nil && info.Dir {
		return ErrIsDir
	} else if err != nil && !errors.Is(err, ErrNotExist) {
		return err
	}
	for dir := parent(path); dir != ""; dir = parent(dir) {
		// Add the directory to its parent's index even if the directory exists, because the old
		// driver may have been interrupted between writing a record and its index entries. If the
		// entry is already there, the servers write nothing.
		if err := s.tag(ctx, dir); err != nil {
			return err
		}
		switch info, err := s.stat(ctx, dir); {
		case errors.Is(err, ErrNotExist):
			if _, err := s.write.WriteData(ctx, s.write.Key(dir), []byte(directoryMark)); err != nil {
				return err
			}
		case err != nil:
			return err
		case !info.Dir:
			return fmt.Errorf("%s %w", dir, ErrNotDir)
		}
	}
	return s.tag(ctx, path)
}

// Copy is the copy of a file in one group.
type Copy struct {
	Group uint32
	Size  int64 // the record's size in bytes
	time  elliptics.Time
}

// copies returns the copies of a record, newest first. Among copies with the same timestamp, the
// longest comes first, because a group that missed one of several appends can still have the
// timestamp of the last append.
func (s *Store) copies(ctx context.Context, path string) ([]Copy, error) {
	if err := checkPath(path); err != nil {
		return nil, err
	}
	results, err := s.read.LookupAll(ctx, s.read.Key(path))
	var found []Copy
	missing := 0
	for _, r := range results {
		switch {
		case r.Err == nil:
			found = append(found, Copy{Group: r.Group, Size: int64(r.Info.Size), time: r.Info.Timestamp})
		case errors.Is(r.Err, elliptics.ErrNotFound):
			missing++
		}
	}
	if len(found) == 0 {
		if missing > 0 && missing >= elliptics.Quorum.Need(len(results)) {
			return nil, ErrNotExist
		}
		return nil, err
	}
	slices.SortStableFunc(found, func(a, b Copy) int {
		if c := b.time.Compare(a.time); c != 0 {
			return c
		}
		return int(min(max(b.Size-a.Size, -1), 1))
	})
	return found, nil
}

// inPath adds the operation and the path to an error. It returns nil if err is nil.
func inPath(op, path string, err error) error {
	if err == nil {
		return nil
	}
	if p, ok := errors.AsType[*fs.PathError](err); ok && p.Path == path {
		return err
	}
	return &fs.PathError{Op: op, Path: path, Err: err}
}
