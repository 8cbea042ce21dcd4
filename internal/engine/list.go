package engine

import (
	"bufio"
	"bytes"
	"fmt"
	"hash/crc32"
	"io"
	"path/filepath"
	"slices"
	"strings"
)

// listFile is the name of the file that lists all segments. It lets Open detect missing or
// truncated segments even without the index. Each line has the form
//
//	number salt size
//
// where size is the minimum length of the file. The last line is a checksum. A segment is added to
// the list when its first change is synced, and is taken off just before its file is removed.
const listFile = "segments"

// listEntry is one line of listFile.
type listEntry struct {
	id   uint64
	salt uint32
	size uint64 // minimum length in bytes
}

func (l listEntry) name() string { return segmentName(l.id, l.salt) }

// readList reads the list of segments (listFile). It returns nil if the file does not exist, and an
// error if the file is damaged.
func (s *DB) readList() (map[uint64]listEntry, error) {
	b, err := s.readSmall(listFile)
	if err != nil {
		return nil, err
	}
	if b == nil {
		return nil, nil
	}
	end := bytes.LastIndex(b, []byte("sum "))
	var sum uint32
	if end < 0 {
		return nil, fmt.Errorf("%w: %s has no checksum", ErrCorrupt, listFile)
	}
	if _, err := fmt.Sscanf(string(b[end:]), "sum %08x\n", &sum); err != nil || sum != crc32.Checksum(b[:end], castagnoli) {
		return nil, fmt.Errorf("%w: checksum mismatch in the file %q", ErrCorrupt, listFile)
	}
	list := make(map[uint64]listEntry)
	for lines := bufio.NewScanner(bytes.NewReader(b[:end])); lines.Scan(); {
		var l listEntry
		if _, err := fmt.Sscanf(lines.Text(), "%d %08x %d", &l.id, &l.salt, &l.size); err != nil {
			return nil, fmt.Errorf("%w: invalid line %q in the file %q", ErrCorrupt, lines.Text(), listFile)
		}
		list[l.id] = l
	}
	return list, nil
}

// maxSmallFile limits how much readSmall reads, in bytes.
const maxSmallFile = 64 << 20

// readSmall reads an entire file. It returns nil if the file does not exist.
func (s *DB) readSmall(name string) ([]byte, error) {
	path := filepath.Join(s.dir, name)
	if _, err := s.opt.FS.Stat(path); isNotExist(err) {
		return nil, nil
	}
	f, err := s.opt.FS.Open(path)
	if err != nil {
		return nil, err
	}
	defer f.Close()
	return io.ReadAll(io.LimitReader(f, maxSmallFile))
}

// writeList durably updates the list of segments.
func (s *DB) writeList() error {
	s.listing.Lock()
	defer s.listing.Unlock()
	s.mu.Lock()
	lines := make([]listEntry, 0, len(s.segments)+len(s.missing))
	for _, g := range s.segments {
		if g.unlisted {
			continue
		}
		lines = append(lines, listEntry{id: g.id, salt: g.salt, size: g.listedSize()})
	}
	for id, l := range s.missing {
		if s.live[id] > 0 { // keep a missing segment in the list while records still refer to it
			lines = append(lines, l)
		}
	}
	s.mu.Unlock()
	slices.SortFunc(lines, func(a, b listEntry) int { return int(int64(a.id) - int64(b.id)) })
	var text strings.Builder
	for _, l := range lines {
		fmt.Fprintf(&text, "%d %08x %d\n", l.id, l.salt, l.size)
	}
	fmt.Fprintf(&text, "sum %08x\n", crc32.Checksum([]byte(text.String()), castagnoli))
	if err := s.replaceSmall(listFile, []byte(text.String())); err != nil {
		return fmt.Errorf("list of segments: %w", err)
	}
	s.mu.Lock()
	for _, l := range lines {
		if g := s.segments[l.id]; g != nil {
			g.listed = true
		}
	}
	s.mu.Unlock()
	return nil
}

// replaceSmall replaces a file atomically.
func (s *DB) replaceSmall(name string, b []byte) error {
	path := filepath.Join(s.dir, name)
	fs := s.opt.FS
	return s.diskReserve.use(func() error {
		f, err := fs.Create(path+".new", diskCategory)
		if err != nil {
			return err
		}
		_, err = f.Write(slices.Clone(b))
		if err == nil {
			err = f.Sync()
		}
		if e := f.Close(); err == nil {
			err = e
		}
		if err != nil {
			_ = fs.Remove(path + ".new")
			return err
		}
		if err := fs.Rename(path+".new", path); err != nil {
			return err
		}
		return syncDir(fs, s.dir)
	})
}
