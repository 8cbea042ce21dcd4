package trail

import (
	"bytes"
	"cmp"
	"context"
	"crypto/rand"
	"encoding/json"
	"errors"
	"fmt"
	"net/url"
	"regexp"
	"strconv"
	"strings"
	"time"

	"github.com/klauspost/compress/zstd"

	"github.com/elliptics-registry/elliptics-registry/internal/formats/jsonescape"
	"github.com/elliptics-registry/elliptics-registry/internal/server/access"
)

// Kind says which records a file holds.
type Kind string

// Changes includes logins and refusals. Pulls holds only successful pulls.
const (
	Changes Kind = "changes"
	Pulls   Kind = "pulls"
)

// These are the actions of the trail's own records.
const (
	ActionGap   = "gap"
	actionClose = "close"
)

const (
	day = 24 * time.Hour
	// fullSize is the length in bytes at which a process starts another file.
	fullSize = 8 << 20
	// maxSize limits the length of a file that is read.
	maxSize = 4 * fullSize

	commandSuffix = "-command"
	machinePrefix = "-on-"
	startLayout   = time.DateOnly + "150405"
)

func dayOf(t time.Time) time.Time { return t.UTC().Truncate(day) }

// File is one copy of a file. The members of a cluster exchange it as JSON.
type File struct {
	Name       string `json:"name"`   // DAY/KIND-PROCESS, which all copies share
	Length     int64  `json:"length"` // in bytes, without compression
	Compressed bool   `json:"compressed,omitempty"`
	// IsOpen is true if the process that has listed the file still appends to it.
	IsOpen bool `json:"open,omitempty"`
}

// Source holds copies of files: it is a directory, a bucket, or another member of a cluster.
type Source interface {
	List(ctx context.Context) (Listing, error)
	// Read returns a copy as it is stored. An uncompressed copy may have grown since List.
	Read(ctx context.Context, f File) ([]byte, error)
}

// Listing is the content of a Source.
type Listing struct {
	Files []File `json:"files"`
	// Gaps holds the gap records that a Writer has not written yet.
	Gaps []access.Record `json:"gaps,omitempty"`
}

var (
	namePattern       = regexp.MustCompile(`^(\d{4}-\d\d-\d\d)/(changes|pulls)-(\d{6})-[0-9a-f]{16}(-command|-on-[\w.~%+-]+)?$`)
	compressedPattern = regexp.MustCompile(`^(.+)\.(\d{1,12})\.zst$`)
)

// newName returns a name that no other file has.
func newName(kind Kind, first time.Time, suffix string) string {
	var id [8]byte
	_, _ = rand.Read(id[:]) // Read never fails.
	return fmt.Sprintf("%s/%s-%s-%x%s", first.Format(time.DateOnly), kind, first.Format("150405"), id, suffix)
}

// origin is what a file's name says.
type origin struct {
	kind      Kind
	began     time.Time
	machine   string
	isCommand bool
}

func parseName(name string) (_ origin, ok bool) {
	m := namePattern.FindStringSubmatch(name)
	if m == nil {
		return origin{}, false
	}
	began, err := time.Parse(startLayout, m[1]+m[3])
	o := origin{kind: Kind(m[2]), began: began, isCommand: m[4] == commandSuffix}
	if !o.isCommand {
		o.machine, _ = url.QueryUnescape(strings.TrimPrefix(m[4], machinePrefix)) // The name is optional.
	}
	return o, err == nil
}

// parsePath is the inverse of File.path. It leaves the length of an uncompressed file at zero.
func parsePath(path string) (f File, ok bool) {
	f.Name = path
	if m := compressedPattern.FindStringSubmatch(path); m != nil {
		length, _ := strconv.ParseInt(m[2], 10, 64) // The pattern allows only valid numbers.
		f = File{Name: m[1], Length: length, Compressed: true}
	}
	_, ok = parseName(f.Name)
	return f, ok && f.path() == path
}

func (f File) path() string {
	if f.Compressed {
		return fmt.Sprintf("%s.%d.zst", f.Name, f.Length)
	}
	return f.Name
}

// isBefore reports whether the file belongs to an earlier day than t. Names begin with their date.
func (f File) isBefore(t time.Time) bool { return f.Name < t.UTC().Format(time.DateOnly) }

// newestFirst orders files by their age, and the copies of a file from the shortest to the longest.
func newestFirst(a, b File) int {
	return cmp.Or(cmp.Compare(b.Name, a.Name), cmp.Compare(a.Length, b.Length))
}

var errDamaged = errors.New("the file is damaged")

// decoder is safe for concurrent use. Its constructor fails only for invalid options.
var decoder, _ = zstd.NewReader(nil, zstd.WithDecoderMaxMemory(maxSize), zstd.WithDecoderLowmem(true))

// decode returns the lines of a stored copy. It may use the memory of buffer.
func (f File) decode(stored, buffer []byte) ([]byte, error) {
	if !f.Compressed {
		return stored, nil
	}
	lines, err := decoder.DecodeAll(stored, buffer[:0])
	if err != nil {
		return nil, fmt.Errorf("%w: %w", errDamaged, err)
	}
	if int64(len(lines)) != f.Length {
		return nil, errDamaged
	}
	return lines, nil
}

// compress returns the compressed form of a stored copy, and its lines. It verifies a copy that has
// that form, so that damage never spreads.
func (f File) compress(stored []byte) (_ File, compressed, lines []byte, _ error) {
	if f.Compressed {
		lines, err := f.decode(stored, nil)
		return f, stored, lines, err
	}
	encoder, err := zstd.NewWriter(nil, zstd.WithEncoderConcurrency(1), zstd.WithWindowSize(1<<20), zstd.WithLowerEncoderMem(true))
	if err != nil {
		return f, nil, nil, err
	}
	return File{Name: f.Name, Length: int64(len(stored)), Compressed: true}, encoder.EncodeAll(stored, nil), stored, nil
}

// Line returns a record as a line of JSON.
func Line(r access.Record) []byte {
	r.Time = r.Time.UTC()
	line, _ := json.Marshal(r) // This fails only after the year 9999.
	return append(jsonescape.Controls(line), '\n')
}

// splitLine returns the time of a line, and the rest after the time, without decoding that rest.
func splitLine(line []byte) (at time.Time, rest []byte, ok bool) {
	rest, ok = bytes.CutPrefix(line, []byte(`{"time":"`))
	if !ok {
		return time.Time{}, nil, false
	}
	text, rest, _ := bytes.Cut(rest, []byte(`"`))
	err := at.UnmarshalText(text)
	return at, rest, err == nil && bytes.HasSuffix(rest, []byte("}\n"))
}

// hasAction reports whether the rest from splitLine belongs to a record with the given action.
func hasAction(rest []byte, action string) bool {
	return bytes.HasPrefix(rest, []byte(`,"action":"`+action+`"`))
}
