package elliptics

import (
	"context"
	"errors"
	"fmt"
	"io"

	"github.com/elliptics-registry/elliptics-registry/elliptics/wire"
)

// DefaultChunk is the default chunk size of WriteChunked, in bytes.
const DefaultChunk = 4 << 20

// WriteChunked reads exactly size bytes from r, and writes them as one record. If r ends earlier,
// the error is io.ErrUnexpectedEOF.
//
// The data is sent in chunks, so that neither the client nor the server holds all of it in memory.
// chunk is their size in bytes, and 0 means DefaultChunk. A record that fits into one chunk is sent
// as an ordinary write. A larger record is sent with Prepare, PlainWrite, and Commit.
//
// Groups that fail get no further chunks, and the write fails once too few are left for the
// session's checker. The record is invisible from the first chunk until the commit, even if it
// existed before. If the write fails, the record stays invisible, so write it again or Remove it.
func (s *Session) WriteChunked(ctx context.Context, key Key, r io.Reader, size uint64, chunk int) ([]GroupResult, error) {
	if chunk <= 0 {
		chunk = DefaultChunk
	}
	if len(s.groups) == 0 {
		return nil, s.noGroups("write", key)
	}
	w := Write{Timestamp: s.timestamp} // every chunk is written with this timestamp
	if w.Timestamp.IsZero() {
		w.Timestamp = now()
	}
	buf := make([]byte, min(uint64(chunk), size))
	if _, err := io.ReadFull(r, buf); err != nil {
		return nil, sourceError(key, 0, size, err)
	}
	w.Data = [][]byte{buf}
	if uint64(len(buf)) == size {
		if size == 0 {
			w.Flags = emptyRecordFlags
		}
		return s.Write(ctx, key, w)
	}
	results := make([]GroupResult, len(s.groups))
	at := make(map[uint32]*GroupResult)
	for i, g := range s.groups {
		results[i].Group = g
		at[g] = &results[i]
	}
	left := s
	w.Flags, w.Num = wire.IOPrepare|wire.IOPlainWrite, size
	for {
		written, _ := left.Write(ctx, key, w)
		var good []uint32
		for _, r := range written {
			*at[r.Group] = r
			if r.Err == nil {
				good = append(good, r.Group)
			}
		}
		if err := s.checkResults("write", key, results); err != nil {
			return results, err
		}
		if w.Flags&wire.IOCommit != 0 {
			return results, nil
		}
		left = s.WithGroups(good...)
		w.Offset += uint64(len(buf))
		buf = buf[:min(uint64(chunk), size-w.Offset)]
		if _, err := io.ReadFull(r, buf); err != nil {
			return results, sourceError(key, w.Offset, size, err)
		}
		w.Data[0] = buf
		w.Flags, w.Num = wire.IOPlainWrite, w.Offset+uint64(len(buf))
		if w.Num == size {
			w.Flags |= wire.IOCommit
		}
	}
}

// sourceError wraps an error that WriteChunked got from its reader before it had read size bytes.
// It converts io.EOF to io.ErrUnexpectedEOF.
func sourceError(key Key, from, size uint64, err error) error {
	if errors.Is(err, io.EOF) {
		err = io.ErrUnexpectedEOF
	}
	return fmt.Errorf("write %s: reading the source after byte %d of %d: %w", key.Short(), from, size, err)
}
