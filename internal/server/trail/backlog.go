package trail

import (
	"bytes"
	"maps"
	"slices"

	"github.com/elliptics-registry/elliptics-registry/internal/base/loop"
	"github.com/elliptics-registry/elliptics-registry/internal/server/access"
)

// maxBacklog limits the bytes of the changes that wait for a full or unwritable disk. Deletions
// still succeed on a full disk, and are the way to free it.
const maxBacklog = 4 << 20

// changeOutput appends a change after those of the backlog, or else adds it to the backlog.
type changeOutput struct{ writer *Writer }

func (o changeOutput) Write(line []byte) (int, error) {
	w := o.writer
	if w.writeBacklog() && w.append(Changes, line) == nil {
		return len(line), nil
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	if len(w.backlog)+len(line) > maxBacklog {
		w.dropLines(Changes, line)
	} else {
		w.backlog = append(w.backlog, line...)
	}
	loop.Wake(w.pending)
	return len(line), nil
}

// writeBacklog writes the waiting changes, and reports whether it has written all of them.
func (w *Writer) writeBacklog() bool {
	w.retrying.Lock()
	defer w.retrying.Unlock()
	w.mu.Lock()
	backlog := w.backlog
	w.mu.Unlock()
	for line := range bytes.Lines(backlog) {
		if w.append(Changes, line) != nil {
			return false
		}
		w.mu.Lock()
		w.backlog = w.backlog[len(line):]
		if len(w.backlog) == 0 {
			w.backlog = nil
		}
		w.mu.Unlock()
	}
	return true
}

// missing returns a gap record for everything that the files neither have nor count.
func (w *Writer) missing() []access.Record {
	var waiting gaps
	w.mu.Lock()
	backlog := w.backlog
	w.mu.Unlock()
	for line := range bytes.Lines(backlog) {
		at, _, _ := splitLine(line)
		waiting.add(Changes, at, "records of changes are only in memory, because they cannot be written", 1)
	}
	return slices.AppendSeq(w.unwrittenGaps(), maps.Values(waiting.unwritten))
}
