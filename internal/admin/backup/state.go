package backup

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

// stateFile is beside the layouts of an export and holds what they cannot. It has a
// stateLine in JSON on each line: the first with a version, the last with an end.
// Readers ignore fields and lines that they do not know; what they must not ignore needs
// a new version.
const stateFile = "_registry.jsonl"

const stateVersion = 1

type stateLine struct {
	Version int        `json:"version,omitempty"`
	Moment  *time.Time `json:"moment,omitempty"` // of the first line: the registry was like this then
	Tag     *stateTag  `json:"tag,omitempty"`
	// Mirrored is a manifest that was not pushed.
	Mirrored *stateMirrored `json:"mirrored,omitempty"`
	// Blocked is an image that is kept out.
	Blocked *stateBlock `json:"blocked,omitempty"`
	// Token is one as package access/tokens stores it, with the hash of its secret.
	Token json.RawMessage `json:"token,omitempty"`
	End   *ExportCounts   `json:"end,omitempty"` // nothing is missing
}

// stateMirrored says which registry a manifest is mirrored from: only then does it follow
// that, and may lack layers that nobody has pulled.
type stateMirrored struct {
	Repository string        `json:"repository"`
	Digest     digest.Digest `json:"digest"`
	Origin     string        `json:"origin"`
}

// stateBlock is an images.Block.
type stateBlock struct {
	Image  string          `json:"image"`
	Digest digest.Digest   `json:"digest,omitempty"`
	Parts  []digest.Digest `json:"parts,omitempty"`
	Reason string          `json:"reason,omitempty"`
	By     string          `json:"by,omitempty"`
}

// repository returns the one of the image.
func (b *stateBlock) repository() string {
	name, _, _ := strings.Cut(b.Image, "@")
	name, _, _ = strings.Cut(name, ":")
	return name
}

// stateTag is what a tag pointed to.
type stateTag struct {
	Repository string `json:"repository"`
	Name       string `json:"name"`
	// States are the present one and those before, the newest first; none if the tag was
	// deleted.
	States []images.TagChange `json:"states,omitempty"`
	// Immutable is what the tag must point to by the decision of a rule.
	Immutable digest.Digest `json:"immutable,omitempty"`
}

// stateWriter writes a state file. It is safe for concurrent use.
type stateWriter struct {
	mu   sync.Mutex
	file *os.File
	buf  *bufio.Writer
}

func createState(name string, moment time.Time) (*stateWriter, error) {
	f, err := os.OpenFile(name, os.O_WRONLY|os.O_CREATE|os.O_TRUNC, 0o600) // it has hashes
	if err != nil {
		return nil, err
	}
	w := &stateWriter{file: f, buf: bufio.NewWriter(f)}
	moment = moment.UTC()
	return w, w.write(stateLine{Version: stateVersion, Moment: &moment})
}

func (w *stateWriter) write(l stateLine) error {
	b, err := json.Marshal(l)
	if err != nil {
		return err
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	_, err = w.buf.Write(append(b, '\n'))
	return err
}

func (w *stateWriter) close() error { return errors.Join(w.buf.Flush(), w.file.Close()) }

// maxStateLine bounds a line, in bytes: a tag remembers 50 states.
const maxStateLine = 1 << 20

// errNoState means that a source has no state file.
var errNoState = errors.New("no state")

// beside is a source that may have files beside its layouts.
type beside interface {
	File(name string) (io.ReadCloser, int64, error)
}

// readState calls f for each line of a source's state file. It fails with errNoState if
// there is none.
func readState(ctx context.Context, source Source, f func(stateLine) error) error {
	files, ok := source.(beside)
	if !ok {
		return errNoState
	}
	file, _, err := files.File(stateFile)
	if errors.Is(err, fs.ErrNotExist) {
		return errNoState
	}
	if err != nil {
		return err
	}
	defer func() { _ = file.Close() }()
	lines := bufio.NewScanner(file)
	lines.Buffer(nil, maxStateLine)
	first, ended := true, false
	for lines.Scan() {
		if ctx.Err() != nil {
			return context.Cause(ctx)
		}
		var l stateLine
		if err := json.Unmarshal(lines.Bytes(), &l); err != nil {
			return fmt.Errorf("%s: %w", stateFile, err)
		}
		if first && (l.Version < 1 || l.Version > stateVersion) {
			return fmt.Errorf("%s has version %d, and this program knows %d: use a later one", stateFile, l.Version, stateVersion)
		}
		first, ended = false, l.End != nil
		if err := f(l); err != nil {
			return err
		}
	}
	if err := lines.Err(); err != nil {
		return fmt.Errorf("%s: %w", stateFile, err)
	}
	if !ended {
		return fmt.Errorf("%s has no end: a part of it is missing", stateFile)
	}
	return nil
}
