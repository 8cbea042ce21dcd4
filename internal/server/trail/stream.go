package trail

import (
	"bytes"
	"errors"
	"io/fs"
	"os"
	"sync"
	"time"

	"github.com/elliptics-registry/elliptics-registry/internal/base/fsync"
	"github.com/elliptics-registry/elliptics-registry/internal/server/access"
)

// stream appends the records of one kind to the files of this process. It is safe for concurrent
// use.
type stream struct {
	dir    Dir
	kind   Kind
	suffix string // of the files' names

	mu      sync.Mutex
	name    string   // the current file, or ""
	file    *os.File // nil while the current file is synced
	day     time.Time
	length  int64
	isNew   bool   // the file's name is not durable yet
	torn    []byte // the part of a line that a failed write has left
	isEnded bool
}

// append writes lines of the same day.
func (s *stream) append(lines []byte) error {
	at, _, _ := splitLine(lines)
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.isEnded {
		return fs.ErrClosed
	}
	if !dayOf(at).Equal(s.day) || s.length >= fullSize {
		_ = s.closeFile() // A file without its closing record shows as a gap.
	}
	if !s.resume() {
		name := newName(s.kind, at, s.suffix)
		file, err := s.dir.create(name)
		if err != nil {
			return err
		}
		s.dir.remember(name)
		if s.name != "" {
			lines = append(Line(access.Record{Time: at, Action: ActionGap, Reason: "a file was removed or changed while it was written"}), lines...)
		}
		s.name = name
		s.file = file
		s.day = dayOf(at)
		s.length = 0
		s.isNew = true
		s.torn = nil
	}
	return s.write(lines)
}

// resume opens the current file, and reports whether it can be continued. A file that was removed
// or truncated cannot, because its copies would no longer be its prefixes.
func (s *stream) resume() bool {
	if s.name != "" && s.file == nil {
		s.file, _ = s.dir.reopen(s.name, s.length)
	}
	return s.file != nil
}

// write completes a torn line if it gets that line again, and otherwise begins a new one.
func (s *stream) write(lines []byte) error {
	rest, continues := bytes.CutPrefix(lines, s.torn)
	if !continues {
		rest = append([]byte("\n"), lines...)
	}
	n, err := s.file.Write(rest)
	s.length += int64(n)
	complete := len(wholeLines(rest[:n]))
	if complete > 0 {
		s.torn = nil
	}
	s.torn = append(s.torn, rest[complete:n]...)
	return err
}

// sync makes the appended lines durable, without holding up further lines.
func (s *stream) sync() error {
	s.mu.Lock()
	finish := s.detach()
	s.mu.Unlock()
	return finish()
}

// detach returns a function that syncs and closes the file's descriptor.
func (s *stream) detach() (finish func() error) {
	file, name, isNew := s.file, s.name, s.isNew
	s.file = nil
	s.isNew = false
	return func() (err error) {
		if file != nil {
			err = errors.Join(fsync.File(file), file.Close())
		}
		if isNew {
			err = errors.Join(err, s.dir.syncParents(name))
		}
		return err
	}
}

// closeFile ends the current file with its closing record.
func (s *stream) closeFile() (err error) {
	if s.suffix != commandSuffix && s.resume() {
		err = s.write(Line(access.Record{Time: time.Now(), Action: actionClose}))
	}
	err = errors.Join(err, s.detach()())
	s.name = ""
	return err
}

// closeBefore closes the current file if it belongs to an earlier day than today.
func (s *stream) closeBefore(today time.Time) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	if !s.day.Before(today) {
		return nil
	}
	return s.closeFile()
}

// end closes the current file, and refuses further lines.
func (s *stream) end() error {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.isEnded = true
	return s.closeFile()
}

func (s *stream) current() string {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.name
}
