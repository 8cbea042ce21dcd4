package engine

import (
	"bytes"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"io/fs"
	"math"
	"path/filepath"
	"syscall"
	"time"

	"github.com/cockroachdb/pebble/v2"
)

// finishReplacement cleans up after a crash that interrupted the replacement of the index. The
// replacement renames index to index-old, and then index-new to index. There are three cases:
//
//   - index is missing, and index-old and index-new exist. The new index is complete, and is moved
//     into place.
//   - Only index-old exists. It is moved back.
//   - index exists. If index-new exists too, it is an unfinished rebuild, and is left alone.
func (s *DB) finishReplacement() error {
	rename := func(from, to string) error {
		if err := s.opt.FS.Rename(filepath.Join(s.dir, from), filepath.Join(s.dir, to)); err != nil {
			return err
		}
		return syncDir(s.opt.FS, s.dir)
	}
	if !s.exists(indexDir) && s.exists(indexOldDir) {
		from := indexOldDir
		if s.exists(indexNewDir) {
			from = indexNewDir
		}
		if err := rename(from, indexDir); err != nil {
			return err
		}
	}
	if s.exists(indexOldDir) {
		return s.opt.FS.RemoveAll(filepath.Join(s.dir, indexOldDir))
	}
	return nil
}

// startRebuild opens the new index and returns the position to replay from. If an earlier rebuild
// from the same segments was interrupted, startRebuild resumes that rebuild.
func (s *DB) startRebuild() (from position, err error) {
	s.building, s.resumed = true, false
	path := filepath.Join(s.dir, indexNewDir)
	if s.exists(indexNewDir) {
		if from, err = s.resumeRebuild(); err == nil {
			s.opt.Logger.Info("resuming the rebuild of the index", "directory", s.dir, "segment", from.segment)
			s.resumed = true
			return from, nil
		}
		s.opt.Logger.Info("restarting the rebuild of the index", "directory", s.dir, "reason", err)
		if err := s.opt.FS.RemoveAll(path); err != nil {
			return position{}, err
		}
	}
	s.live, s.records = make(map[uint64]int64), 0
	if s.index, err = s.openIndex(indexNewDir, true); err != nil {
		return position{}, err
	}
	sources, err := s.sources(math.MaxUint64)
	if err != nil {
		return position{}, err
	}
	return position{}, guard(func() error { return s.index.db.Set([]byte{keySources}, sources, pebble.NoSync) })
}

// resumeRebuild opens the partly rebuilt index that an earlier Open has left behind.
func (s *DB) resumeRebuild() (from position, err error) {
	x, err := s.openIndex(indexNewDir, false)
	if err != nil {
		return position{}, err
	}
	defer func() {
		if err != nil {
			_ = x.close()
		}
	}()
	if from, err = x.position(); err != nil {
		return position{}, err
	}
	want, err := s.sources(from.segment)
	if err != nil {
		return position{}, err
	}
	same := false
	err = x.view([]byte{keySources}, func(have []byte) error {
		n := 0
		for n+sourceSize <= len(have) && binary.BigEndian.Uint64(have[n:]) <= from.segment {
			n += sourceSize
		}
		same = n > 0 && bytes.Equal(have[:n], want)
		return nil
	})
	if err == nil && !same {
		err = errors.New("the segments have changed since the index was written")
	}
	if err != nil {
		return position{}, err
	}
	if s.live, s.records, err = x.load(); err != nil {
		return position{}, err
	}
	s.index = x
	return from, nil
}

// sourceSize is the number of bytes per segment in the result of DB.sources.
const sourceSize = 20

// sources encodes the number, salt, and size of each segment up to and including the given segment
// number. A resumed rebuild compares this encoding with the stored encoding, to detect whether the
// segments have changed.
func (s *DB) sources(last uint64) (list []byte, err error) {
	for _, id := range s.segmentIDs() {
		if id > last {
			break
		}
		g := s.segments[id]
		info, err := g.file.Stat()
		if err != nil {
			return nil, err
		}
		list = binary.BigEndian.AppendUint64(list, id)
		list = binary.BigEndian.AppendUint32(list, g.salt)
		list = binary.BigEndian.AppendUint64(list, uint64(info.Size()))
	}
	return list, nil
}

// checkpointRebuild starts to save the progress of a rebuild in the background, if
// Options.checkpointInterval has passed since the progress was last saved.
func (s *DB) checkpointRebuild() error {
	if !s.building || time.Since(s.checkpointed) < s.opt.checkpointInterval {
		return nil
	}
	s.checkpointed = time.Now()
	return guard(func() error {
		_, err := s.index.db.AsyncFlush()
		return err
	})
}

// saveRebuild saves the progress of a rebuild when Open fails.
func (s *DB) saveRebuild() {
	if !s.building || s.index == nil {
		return
	}
	ctx, cancel := context.WithTimeout(context.Background(), indexCloseTimeout)
	defer cancel()
	_ = s.index.flush(ctx) // on failure, the next start repeats the unsaved work
}

// openExistingIndex opens the existing index. It returns nil on success, and otherwise the reason
// why the index is unusable.
func (s *DB) openExistingIndex(from *position) (why error) {
	if !s.exists(indexDir) {
		return errors.New("the index is missing")
	}
	if s.exists(damagedMark) && !s.opt.keepsIndex {
		return errors.New("the index was marked as damaged")
	}
	if err := s.checkAccess(indexDir); err != nil {
		return err
	}
	x, err := s.openIndex(indexDir, false)
	if err != nil {
		return err
	}
	if *from, err = x.position(); err == nil {
		s.live, s.records, err = x.load()
	}
	if err == nil && from.segment == 0 && len(s.segments) > 0 {
		err = errors.New("the index is empty")
	}
	if err != nil {
		_ = x.close()
		*from = position{}
		return err
	}
	s.index = x
	s.lastID = from.segment
	return nil
}

// canKeepIndex reports whether Open has failed because damaged segments prevent the rebuild of an
// index that still finds most records. With NoGaps, the store is restored from its peers instead.
func (s *DB) canKeepIndex(err error) bool {
	lacksData := errors.Is(err, syscall.EIO) || errors.Is(err, ErrLoss)
	return lacksData && !s.opt.keepsIndex && !s.opt.NoGaps && s.exists(damagedMark) && s.exists(indexDir)
}

// checkAccess returns an error if the process lacks permission to read or change the given
// subdirectory of the store. Without this check, wrong permissions on the index would be noticed
// only at a later write, which would make the store read-only.
func (s *DB) checkAccess(name string) error {
	dir := filepath.Join(s.dir, name)
	names, err := s.opt.FS.List(dir)
	if err != nil {
		return err
	}
	for _, n := range names {
		f, err := s.opt.FS.Open(filepath.Join(dir, n))
		if err != nil {
			return err
		}
		f.Close()
	}
	probe := filepath.Join(dir, "probe")
	f, err := s.opt.FS.Create(probe, diskCategory)
	if err != nil {
		if errors.Is(err, fs.ErrPermission) {
			return err
		}
		return nil // other errors, such as a full disk, are not about permissions
	}
	f.Close()
	return s.opt.FS.Remove(probe)
}

// finishIndex makes the index durable after a replay. If the index was rebuilt, it also replaces
// the old index with the new one.
func (s *DB) finishIndex() error {
	x := s.index
	defer func() {
		if s.index != nil {
			s.index.fsys.starting.Store(false)
		}
	}()
	ctx, cancel := context.WithTimeout(s.opt.Starting, startFlushTimeout)
	defer cancel()
	if err := x.flush(ctx); err != nil {
		if err := s.startCanceled(); err != nil {
			return err
		}
		// The index could not be written, so continue in read-only mode with the index in memory.
		// The next start repeats the replay.
		s.indexFailed(err)
		return nil
	}
	if !s.building {
		return nil
	}
	s.building = false
	if err := x.close(); err != nil {
		s.opt.Logger.Warn("cannot close the new index", "directory", s.dir, "error", err)
	}
	fs := s.opt.FS
	at := func(name string) string { return filepath.Join(s.dir, name) }
	if s.exists(indexDir) {
		if err := fs.Rename(at(indexDir), at(indexOldDir)); err != nil {
			return err
		}
	} else {
		_ = fs.Remove(at(indexDir)) // removes a dangling symbolic link, if there is one
	}
	if err := fs.Rename(at(indexNewDir), at(indexDir)); err != nil {
		return err
	}
	if s.exists(damagedMark) {
		if err := fs.Remove(at(damagedMark)); err != nil {
			return err
		}
	}
	if err := syncDir(fs, s.dir); err != nil {
		return err
	}
	if s.exists(indexOldDir) {
		if err := fs.RemoveAll(at(indexOldDir)); err != nil {
			s.opt.Logger.Warn("cannot remove the old index", "directory", s.dir, "error", err)
		}
	}
	var err error
	if s.index, err = s.openIndex(indexDir, false); err != nil {
		return err
	}
	return guard(func() error { return s.index.db.Delete([]byte{keySources}, pebble.NoSync) })
}

// startFlushTimeout limits how long Open waits for the index to become durable.
const startFlushTimeout = time.Minute

// indexFailed is called when the index can no longer be written.
func (s *DB) indexFailed(why error) {
	_ = s.fail(fmt.Errorf("index: %w", why))
}
