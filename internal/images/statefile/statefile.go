// Package statefile reads and writes the file _registry.jsonl, which holds the data of a backup that
// OCI layouts cannot represent.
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
	"strings"
	"sync"
	"time"

	"github.com/opencontainers/go-digest"

	"github.com/elliptics-registry/elliptics-registry/internal/images"
)

// Name is the name of the file that holds the data of an export that OCI layouts cannot
// represent. It is in JSON Lines format, with one Line on each line. The first line sets the
// field Version, and the last line sets the field End. Readers ignore unknown fields and lines, so
// data that must not be ignored needs a new version.
const Name = "_registry.jsonl"

const version = 1

// Line is a line of a state file.
type Line struct {
	Version int        `json:"version,omitempty"`
	Moment  *time.Time `json:"moment,omitempty"` // first line only: the point in time that the export represents
	Tag     *Tag       `json:"tag,omitempty"`
	// Mirrored describes a manifest that was fetched from an upstream registry.
	Mirrored *Mirrored `json:"mirrored,omitempty"`
	// Blocked describes an image that the mirror refuses to serve.
	Blocked *Block `json:"blocked,omitempty"`
	// Omitted describes a blob that an incremental export leaves out.
	Omitted *Omitted `json:"omitted,omitempty"`
	// Token is a token in the stored form of package tokens, with the hash of its secret.
	Token json.RawMessage `json:"token,omitempty"`
	End   *Counts         `json:"end,omitempty"` // last line only; proves that the file is complete
}

// Mirrored records the upstream registry of a mirrored manifest. After a restore, only
// manifests with such a record are treated as mirrored, and only these manifests may lack layers
// that were never pulled.
type Mirrored struct {
	Repository string        `json:"repository"`
	Digest     digest.Digest `json:"digest"`
	Origin     string        `json:"origin"`
}

// Block is the form in which the state file stores an images.Block.
type Block struct {
	Image  string          `json:"image"`
	Digest digest.Digest   `json:"digest,omitempty"`
	Parts  []digest.Digest `json:"parts,omitempty"`
	Reason string          `json:"reason,omitempty"`
	By     string          `json:"by,omitempty"`
}

// Repository returns the repository of the blocked image.
func (b *Block) Repository() string {
	name, _, _ := strings.Cut(b.Image, "@")
	name, _, _ = strings.Cut(name, ":")
	return name
}

// Tag is the history of a tag.
type Tag struct {
	Repository string `json:"repository"`
	Name       string `json:"name"`
	// States holds the tag's current and earlier values, newest first. It is empty if the tag was
	// deleted.
	States []images.TagChange `json:"states,omitempty"`
	// Immutable is the digest that an immutability rule has pinned the tag to.
	Immutable digest.Digest `json:"immutable,omitempty"`
}

// Omitted names a blob that an incremental export leaves out, and the earlier export that
// contains the blob.
type Omitted struct {
	Digest digest.Digest `json:"digest"`
	Export Export        `json:"export"`
}

// Export identifies an export in messages to the user.
type Export struct {
	File   string    `json:"file"` // the export's file name, without the directory
	Moment time.Time `json:"moment"`
}

// Counts counts the contents of an export.
type Counts struct {
	Repositories int   `json:"repositories"`
	Manifests    int   `json:"manifests"`
	Tags         int   `json:"tags"`
	Blobs        int   `json:"blobs"` // blobs that were copied, rather than hard-linked
	Bytes        int64 `json:"bytes"` // total size of the copied blobs
	// Omitted counts the blobs that were left out because an earlier export has them.
	Omitted int `json:"omitted,omitempty"`
}

// Writer writes a state file. It is safe for concurrent use.
type Writer struct {
	mu   sync.Mutex
	file *os.File
	buf  *bufio.Writer
}

// Create creates a state file, and writes its first line.
func Create(name string, moment time.Time) (*Writer, error) {
	// Only the owner may read the file, because it contains hashes of tokens.
	f, err := os.OpenFile(name, os.O_WRONLY|os.O_CREATE|os.O_TRUNC, 0o600)
	if err != nil {
		return nil, err
	}
	w := &Writer{file: f, buf: bufio.NewWriter(f)}
	moment = moment.UTC()
	return w, w.Write(Line{Version: version, Moment: &moment})
}

// Write appends a line.
func (w *Writer) Write(l Line) error {
	b, err := json.Marshal(l)
	if err != nil {
		return err
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	_, err = w.buf.Write(append(b, '\n'))
	return err
}

// Close flushes and closes the file.
func (w *Writer) Close() error { return errors.Join(w.buf.Flush(), w.file.Close()) }

// maxLine limits the length of a line in the state file, in bytes. The longest possible line
// describes a tag with 50 states.
const maxLine = 1 << 20

// ErrMissing means that a source has no state file.
var ErrMissing = errors.New("no state")

// fileSource is a source that can have files next to its layouts.
type fileSource interface {
	File(name string) (io.ReadCloser, int64, error)
}

// Read calls f for each line of a source's state file. It fails with ErrMissing if the source
// has no state file.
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
