// Package statefile defines the JSON lines that describe a registry's contents. Both exports and
// the snapshots in a bucket use these lines. The package also reads and writes an export's state
// file, _registry.jsonl. That file holds the data that OCI layouts cannot represent, such as tag
// histories and tokens.
package statefile

import (
	"bufio"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"sync"
	"time"
)

// Name is the file name of an export's state file, which holds the data that OCI layouts cannot
// represent. The file is in JSON Lines format. The first line sets Line.Version, and the last line
// sets Line.End. Readers ignore unknown fields and lines, so adding data that readers must not
// ignore requires a new format version.
const Name = "_registry.jsonl"

const version = 1

// Writer writes a state file. It is safe for concurrent use.
type Writer struct {
	mu   sync.Mutex
	file *os.File
	buf  *bufio.Writer
}

// Create creates a state file, and writes its first line.
func Create(name string, moment time.Time, storeID string) (*Writer, error) {
	// Only the owner may read the file, because it contains hashes of tokens.
	f, err := os.OpenFile(name, os.O_WRONLY|os.O_CREATE|os.O_TRUNC, 0o600)
	if err != nil {
		return nil, err
	}
	w := &Writer{file: f, buf: bufio.NewWriter(f)}
	header := Header(moment)
	header.Store = storeID
	return w, w.Write(header)
}

// Header returns the first line of a state file that represents the given point in time.
func Header(moment time.Time) Line {
	moment = moment.UTC()
	return Line{Version: version, Moment: &moment}
}

// Write appends a line.
func (w *Writer) Write(l Line) error {
	b, err := l.Encode()
	if err != nil {
		return err
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	_, err = w.buf.Write(b)
	return err
}

// Close flushes and closes the file.
func (w *Writer) Close() error { return errors.Join(w.buf.Flush(), w.file.Close()) }

// maxLine limits the length of a line in the state file, in bytes. The longest possible line
// describes a team with the maximum number of members.
const maxLine = 1 << 20

// StoreOf returns Line.Store of the export in a directory, or "" if it is missing or unreadable.
func StoreOf(dir string) string {
	f, err := os.Open(filepath.Join(dir, Name))
	if err != nil {
		return ""
	}
	defer func() { _ = f.Close() }()
	var header Line
	if err := json.NewDecoder(io.LimitReader(f, maxLine)).Decode(&header); err != nil {
		return ""
	}
	return header.Store
}

// ErrNameTaken means that one line cannot be restored, which does not affect the others.
var ErrNameTaken = errors.New("its name is taken in this registry")

// ErrMissing means that the source of an import has no state file.
var ErrMissing = errors.New("no state")

// fileSource is an import source that can contain other files besides its OCI layouts.
type fileSource interface {
	File(name string) (io.ReadCloser, int64, error)
}

// Read calls f for each line of a source's state file. It fails with ErrMissing if the source has
// no state file.
func Read(ctx context.Context, source any, f func(Line) error) error {
	files, ok := source.(fileSource)
	if !ok {
		return ErrMissing
	}
	file, _, err := files.File(Name)
	if errors.Is(err, fs.ErrNotExist) {
		return ErrMissing
	}
	if err != nil {
		return err
	}
	defer func() { _ = file.Close() }()
	lines := bufio.NewScanner(file)
	lines.Buffer(nil, maxLine)
	first, ended := true, false
	for lines.Scan() {
		if ctx.Err() != nil {
			return context.Cause(ctx)
		}
		var l Line
		if err := json.Unmarshal(lines.Bytes(), &l); err != nil {
			return fmt.Errorf("%s: %w", Name, err)
		}
		if first && (l.Version < 1 || l.Version > version) {
			return fmt.Errorf("%s has format version %d, but this program supports only version %d; upgrade the program", Name, l.Version, version)
		}
		first, ended = false, l.End != nil
		if err := f(l); err != nil {
			return err
		}
	}
	if err := lines.Err(); err != nil {
		return fmt.Errorf("%s: %w", Name, err)
	}
	if !ended {
		return fmt.Errorf("%s is truncated", Name)
	}
	return nil
}
