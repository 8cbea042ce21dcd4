package trail

import (
	"context"
	"errors"
	"log/slog"
	"slices"
	"time"

	"github.com/elliptics-registry/elliptics-registry/internal/base/loop"
	"github.com/elliptics-registry/elliptics-registry/internal/base/task"
)

const (
	// Each upload repeats the open files, so the pause after it grows with its size: by a second
	// for each uploadRate bytes, from minPause to maxPause.
	minPause   = 5 * time.Second
	maxPause   = 4 * time.Minute
	uploadRate = 1000
	retryPause = time.Minute
	// compressDelay gives other processes time to finish their files after midnight.
	compressDelay = time.Hour
)

// Backup tells a Keeper what it may do in the bucket, as a *bucket.Backup does.
type Backup interface {
	OwnsBucket(ctx context.Context) (bool, error)
	LeadsAlone() bool
}

// Keeper compresses, uploads, and expires the files of a machine. It is not safe for concurrent
// use.
type Keeper struct {
	Writer *Writer
	Keep   time.Duration // must be positive
	// IsPaused reports whether expiry must wait, because the clock may be wrong.
	IsPaused func(context.Context) bool
	Bucket   Bucket
	Backup   Backup // nil if the registry must not change a bucket
	Logger   *slog.Logger

	// These are the days on which each daily step has last succeeded.
	compressed, expired, listed, expiredBucket time.Time

	uploaded longest // the bucket's copies, as of listed
}

// Run maintains the trail until ctx ends, and reports each pass to a task.
func (k *Keeper) Run(ctx context.Context, passes *task.Task) {
	var written <-chan struct{}
	for pause := minPause; loop.Rest(ctx, written, pause, maxPause) == nil; {
		written = k.Writer.written.Next()
		tidyErr := k.Tidy(ctx)
		sent, err := k.upload(ctx)
		switch {
		case k.Backup == nil:
			pause = maxPause
		case err != nil:
			written = nil
			pause = min(2*pause, retryPause)
		default:
			pause = min(max(time.Duration(sent/uploadRate)*time.Second, minPause), maxPause)
		}
		passes.Report(ctx, errors.Join(tidyErr, ignore(err, errNotOwner)))
	}
}

// Finish uploads the last records, after Run has returned and the Writer is closed.
func (k *Keeper) Finish(ctx context.Context) error {
	_, err := k.upload(ctx)
	return ignore(err, errNotOwner)
}

// firstKept returns the oldest day that has not expired.
func (k *Keeper) firstKept() time.Time { return dayOf(time.Now().Add(-k.Keep)) }

// Tidy does the daily work that is due.
func (k *Keeper) Tidy(ctx context.Context) error {
	today := dayOf(time.Now())
	k.Writer.finish(func(s *stream) error { return s.closeBefore(today) })
	first := k.firstKept()
	finished := dayOf(time.Now().Add(-compressDelay))
	var errs [3]error
	if !k.expired.Equal(first) && !k.IsPaused(ctx) {
		errs[0] = noteSuccess(&k.expired, first, k.Writer.dir.expire(first))
	}
	if !k.compressed.Equal(finished) {
		errs[1] = noteSuccess(&k.compressed, finished, k.compressBefore(ctx, finished))
	}
	if !k.expiredBucket.Equal(first) && k.Backup != nil && k.Backup.LeadsAlone() && !k.IsPaused(ctx) {
		errs[2] = ignore(noteSuccess(&k.expiredBucket, first, k.expireObjects(ctx, first)), errNotOwner)
	}
	return errors.Join(errs[:]...)
}

// noteSuccess sets done to date unless a step has failed, and returns the step's error.
func noteSuccess(done *time.Time, date time.Time, err error) error {
	if err == nil {
		*done = date
	}
	return err
}

func (k *Keeper) compressBefore(ctx context.Context, today time.Time) error {
	dir := k.Writer.dir
	files, listErr := dir.filesSince(time.Time{})
	for _, f := range files {
		if f.Compressed || !f.isBefore(today) || slices.Contains(k.Writer.openFiles(), f.Name) {
			continue
		}
		if err := ctx.Err(); err != nil {
			return err
		}
		if lines, err := dir.Read(ctx, f); err == nil && hasInvalidLine(lines) {
			continue // A search checks the lines of an uncompressed file.
		}
		done, err := copyLonger(ctx, dir, []File{f}, dir, make(longest))
		if err == nil && done.files > 0 {
			err = dir.remove(ctx, f)
		}
		if err != nil {
			return err
		}
	}
	return listErr
}

var errNotOwner = errors.New("the backup has not accepted the bucket as its own")

func (k *Keeper) checkOwner(ctx context.Context) error {
	owns, err := k.Backup.OwnsBucket(ctx)
	if err == nil && !owns {
		return errNotOwner
	}
	return err
}

// expireObjects deletes the objects of the days before first.
func (k *Keeper) expireObjects(ctx context.Context, first time.Time) error {
	if err := k.checkOwner(ctx); err != nil {
		return err
	}
	listing, err := k.Bucket.List(ctx)
	if err != nil {
		return err
	}
	for _, f := range listing.Files {
		if !f.isBefore(first) {
			continue
		}
		if err := k.Bucket.remove(ctx, f); err != nil {
			return err
		}
	}
	return nil
}

// upload copies what the bucket lacks, and returns the number of bytes. Once a day, it compares all
// files with the bucket. Otherwise it sends no request unless a recent file has grown.
func (k *Keeper) upload(ctx context.Context) (sent int, _ error) {
	if k.Backup == nil {
		return 0, nil
	}
	today := dayOf(time.Now())
	isDaily := !k.listed.Equal(today)
	files, listErr := k.Writer.dir.filesOf(today.Add(-day), today)
	if isDaily {
		files, listErr = k.Writer.dir.filesSince(k.firstKept())
		k.uploaded = nil
		k.listed = time.Time{} // The clock can return to that day before this pass has succeeded.
	}
	if !slices.ContainsFunc(files, k.uploaded.lacks) {
		return 0, listErr
	}
	if err := k.checkOwner(ctx); err != nil {
		return 0, err
	}
	if isDaily {
		listing, err := k.Bucket.List(ctx)
		if err != nil {
			return 0, err
		}
		k.uploaded = longestOf(listing.Files)
	}
	done, err := copyLonger(ctx, k.Writer.dir, files, k.Bucket, k.uploaded)
	if err != nil {
		return done.bytes, err
	}
	k.listed = today
	if isDaily && len(done.unreadable) > 0 {
		k.Logger.Warn("the bucket lacks unreadable files of the audit trail", "files", len(done.unreadable), "error", done.unreadable[0])
	}
	return done.bytes, listErr
}
