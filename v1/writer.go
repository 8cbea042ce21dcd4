package v1

import (
	"context"
	"errors"
	"fmt"
	"io"
	"time"

	"github.com/elliptics-registry/elliptics-registry/elliptics"
)

// appendSize is the number of bytes that the old driver appended per request.
const appendSize = 128 << 10

// undoTimeout bounds the cleanup after a failed write.
const undoTimeout = time.Minute

// PutStream writes a file from a stream of any length and returns its size in bytes. The first 128
// KiB replace the record, and the rest is appended in parts of that size, so readers can see an
// incomplete file. If r or a write fails, the file is removed.
func (s *Store) PutStream(ctx context.Context, path string, r io.Reader) (int64, error) {
	n, err := s.putStream(ctx, path, r)
	return n, inPath("write", path, err)
}

func (s *Store) putStream(ctx context.Context, path string, r io.Reader) (written int64, err error) {
	if err := s.addToIndex(ctx, path); err != nil {
		return 0, err
	}
	var whole []uint32 // the groups that have stored every part of the file so far
	buf := make([]byte, appendSize)
	defer func() {
		if err != nil {
			err = errors.Join(err, s.undo(ctx, path))
		}
	}()
	for first := true; ; first = false {
		n, rerr := io.ReadFull(r, buf)
		if rerr != nil && !errors.Is(rerr, io.EOF) && !errors.Is(rerr, io.ErrUnexpectedEOF) {
			return written, rerr
		}
		if n == 0 && !first {
			return written, nil
		}
		if first {
			whole, err = s.put(ctx, path, buf[:n])
		} else if whole, err = s.grow(ctx, path, whole, buf[:n]); err != nil {
			err = fmt.Errorf("cannot append after %d bytes: %w", written, err)
		}
		if err != nil {
			return written, err
		}
		written += int64(n)
		if rerr != nil {
			return written, nil
		}
	}
}

// grow appends data to a file in the given groups, which must have all previous parts of the file.
// It returns the groups in which the append succeeded, and the caller sends later parts only to
// those. The record in a group that missed a part therefore stays older than the other copies, and
// is not read.
func (s *Store) grow(ctx context.Context, path string, groups []uint32, data []byte) ([]uint32, error) {
	results, err := s.write.WithGroups(groups...).WithChecker(elliptics.All).Append(ctx, s.write.Key(path), data)
	whole, all := succeeded(results), s.write.Groups()
	if need := elliptics.Quorum.Need(len(all)); len(whole) < need {
		return nil, fmt.Errorf("%d of %d groups stored the part, %d needed: %w", len(whole), len(all), need, err)
	}
	return whole, nil
}

// undo removes the incomplete file of a failed write.
func (s *Store) undo(ctx context.Context, path string) error {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), undoTimeout)
	defer cancel()
	if err := s.removeFile(ctx, path); err != nil && !errors.Is(err, ErrNotExist) {
		return fmt.Errorf("the partly written file could not be removed: %w", err)
	}
	return nil
}
