package access

import (
	"bytes"
	"encoding/json"
	"errors"
	"io"
	"io/fs"
	"os"
	"slices"
	"time"
)

const (
	// maxAuditRead limits how many bytes of the log Backward reads.
	maxAuditRead   = 8 << 20
	auditReadBlock = 256 << 10
)

// Audit.Backward returns these errors.
var (
	ErrNoAuditFile = errors.New("the audit log is not written to a file")
	ErrAuditLimit  = errors.New("only 8 MiB of the audit log were read")
)

// Backward passes the records that were written before the given time to a callback, newest first,
// and stops when the callback returns false. If the time is zero, it starts at the end of the log.
// It reads at most 8 MiB, and returns ErrAuditLimit if older records remain unread. It returns
// ErrNoAuditFile if the log is not written to a file.
func (a *Audit) Backward(before time.Time, each func(Record) bool) error {
	return a.backward(before, nil, each)
}

// Mentioning is like Backward from the end of the log, but is much faster, because it decodes only
// the records whose JSON contains a word.
func (a *Audit) Mentioning(word string, each func(Record) bool) error {
	return a.backward(time.Time{}, []byte(word), each)
}

func (a *Audit) backward(before time.Time, word []byte, each func(Record) bool) error {
	if a == nil || a.out != nil {
		return ErrNoAuditFile
	}
	f, err := os.Open(a.path)
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	if err != nil {
		return err
	}
	defer f.Close()
	info, err := f.Stat()
	if err != nil {
		return err
	}
	end := info.Size()
	if !before.IsZero() {
		end = offsetOfTime(f, end, before)
	}
	// The file is read backward, block by block. rest holds the end of a line whose beginning is in
	// an earlier block, which has not been read yet.
	var rest []byte
	for stop := max(end-maxAuditRead, 0); end > stop; {
		block := make([]byte, min(end-stop, auditReadBlock))
		end -= int64(len(block))
		if _, err := f.ReadAt(block, end); err != nil && !errors.Is(err, io.EOF) {
			return err
		}
		lines := bytes.Split(append(block, rest...), []byte("\n"))
		if end > 0 {
			rest, lines = lines[0], lines[1:]
		}
		for _, line := range slices.Backward(lines) {
			if !bytes.Contains(line, word) {
				continue
			}
			var r Record
			if json.Unmarshal(line, &r) != nil || !before.IsZero() && !r.Time.Before(before) {
				continue
			}
			if !each(r) {
				return nil
			}
		}
	}
	if end > 0 {
		return ErrAuditLimit
	}
	return nil
}

// offsetOfTime searches the log f for the given time, and returns an offset that lies after all
// older records. It uses binary search, and adds one block as a margin, because the records of
// different processes may be slightly out of order.
func offsetOfTime(f io.ReaderAt, size int64, before time.Time) int64 {
	low, high := int64(0), size
	for high-low > auditReadBlock {
		middle := low + (high-low)/2
		if at, known := timeAt(f, middle); known && at.Before(before) {
			low = middle
		} else {
			high = middle
		}
	}
	return min(high+auditReadBlock, size)
}

// timeAt returns the time of the first complete audit record after an offset in the log f. known is
// false if it finds no such record near the offset.
func timeAt(f io.ReaderAt, offset int64) (at time.Time, known bool) {
	block := make([]byte, auditReadBlock/4)
	n, _ := f.ReadAt(block, offset) // After a read error, the loop sees only the bytes that were read.
	for i, line := range bytes.Split(block[:n], []byte("\n")) {
		var r struct{ Time time.Time }
		if i > 0 && json.Unmarshal(line, &r) == nil {
			return r.Time, true
		}
	}
	return at, false
}
