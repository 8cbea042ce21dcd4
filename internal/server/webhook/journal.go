package webhook

import (
	"context"
	"errors"
	"io"
	"io/fs"
	"iter"
	"log/slog"
	"sync"
	"sync/atomic"
	"time"

	"github.com/elliptics-registry/elliptics-registry/internal/base/ctxlock"
	"github.com/elliptics-registry/elliptics-registry/internal/base/loop"
	"github.com/elliptics-registry/elliptics-registry/internal/base/sleep"
	"github.com/elliptics-registry/elliptics-registry/internal/server/datadir"
)

const (
	// maxWait limits how long a request waits for the journal.
	maxWait = 100 * time.Millisecond
	// syncDelay lets many writes share a sync.
	syncDelay = time.Second
	// heartbeat is the longest time between two records while stored events wait.
	heartbeat = time.Minute
	// retryDelay is the pause after a failed rewrite, which can be expensive.
	retryDelay = 10 * time.Second
	// closeTimeout limits how long a shutdown waits for a hung disk.
	closeTimeout = 3 * time.Second

	// maxUnwritten limits the records that wait for the disk, in bytes.
	maxUnwritten = 8 << 20
	// The file is rewritten once it exceeds twice the size of the waiting events' records by slack.
	// If that fails or is slow, it stops growing at maxSlack.
	slack, maxSlack = 1 << 20, 32 << 20
)

var errTooSlow = errors.New("the disk cannot keep up")

// Disk is the directory of the journal. See datadir.Dir.
type Disk interface {
	Salvage(datadir.File) (io.ReadCloser, error)
	Append(datadir.File, []byte) error
	Sync(datadir.File) error
	Rename(from, to datadir.File) error
	Remove(datadir.File) error
}

// journal records the changes of the queues in a file. One goroutine appends, and another syncs and
// rewrites, so that a request waits for neither of those. A nil *journal stores nothing.
type journal struct {
	disk     Disk
	log      *slog.Logger
	snapshot iter.Seq[record] // the current state of the queues
	live     atomic.Int64     // the size of the waiting events' records
	// stopped is the time of the previous run's last record, until endStop. New records repeat it,
	// so that starts that fail do not make old events look recent.
	stopped atomic.Pointer[time.Time]

	flushNow, changed         chan struct{}
	stopWriter, stopUpkeeping func()
	writing                   ctxlock.Mutex // held while the file is appended to or replaced

	mu        sync.Mutex
	pending   []byte
	written   chan struct{} // closed after the attempt to write pending
	busySince time.Time     // the start of the current flush, or zero
	size      int64
	peak      int64 // the highest value of live since the last rewrite
	// hasGap means that the file lacks a record. Nothing is appended until a rewrite, because a
	// later record would make the file look current.
	hasGap bool
	// tail holds the records since the start of a rewrite. It is nil if none is running, or if it
	// has exceeded maxUnwritten.
	tail []byte
}

func newJournal(disk Disk, snapshot iter.Seq[record], log *slog.Logger) *journal {
	return &journal{
		disk: disk, log: log, snapshot: snapshot, writing: ctxlock.New(),
		flushNow: make(chan struct{}, 1), changed: make(chan struct{}, 1), written: make(chan struct{}),
	}
}

// read calls apply with each intact record, and reports whether there is a file.
func (j *journal) read(apply func(r record, size int)) (exists, isDamaged bool) {
	file, err := j.disk.Salvage(datadir.WebhookQueue)
	if errors.Is(err, fs.ErrNotExist) {
		return false, false
	}
	if err != nil {
		j.log.Error("the stored webhook events are lost, because their file is unreadable", "error", err)
		return true, true
	}
	defer file.Close()
	isEmpty := true // The journal never empties its file, but removes it.
	damaged := readRecords(file, func(r record, size int) {
		isEmpty = false
		apply(r, size)
	})
	isDamaged = damaged > 0 || isEmpty
	if isDamaged {
		j.log.Warn("an unknown number of webhook events is lost, because their file is damaged; check recent deployments", "file", datadir.WebhookQueue.Name(), "damaged_lines", damaged)
	}
	return true, isDamaged
}

// start first replaces the file of the previous run, if there is one.
func (j *journal) start(hasFile bool) {
	if hasFile {
		j.hasGap = true
		if err := j.rewrite(); err != nil {
			j.logFailure(err)
		}
		loop.Wake(j.changed)
	}
	j.stopWriter = loop.Start(context.Background(), j.runWriter)
	j.stopUpkeeping = loop.Start(context.Background(), j.runUpkeep)
}

// endStop records that the start has succeeded.
func (j *journal) endStop() {
	if j != nil && j.stopped.Swap(nil) != nil {
		j.add(record{})
	}
}

// lastRunning returns the time for a new record.
func (j *journal) lastRunning() time.Time {
	if stopped := j.stopped.Load(); stopped != nil {
		return *stopped
	}
	return time.Now()
}

// add queues a record for the next write. It returns the record's size, or 0 if it is not stored.
func (j *journal) add(r record) int {
	if j == nil {
		return 0
	}
	line := r.encode(j.lastRunning())
	if len(line) > maxRecord {
		return 0
	}
	j.mu.Lock()
	defer j.mu.Unlock()
	if len(j.pending) > maxUnwritten {
		j.fail(errTooSlow)
	}
	if !j.hasGap {
		j.pending = append(j.pending, line...)
	}
	if len(j.tail) > maxUnwritten {
		j.tail = nil
	}
	if j.tail != nil {
		j.tail = append(j.tail, line...)
	}
	loop.Wake(j.changed)
	return len(line)
}

// await waits until the added records are written, but for at most limit, and not at all while an
// earlier write hangs.
func (j *journal) await(limit time.Duration) {
	j.mu.Lock()
	written := j.written
	isHanging := !j.busySince.IsZero() && time.Since(j.busySince) >= maxWait
	j.mu.Unlock()
	loop.Wake(j.flushNow)
	if isHanging {
		return
	}
	select {
	case <-written:
	case <-time.After(limit):
	}
}

func (j *journal) runWriter(ctx context.Context) {
	for {
		select {
		case <-j.flushNow:
			j.flush()
		case <-ctx.Done():
			return
		}
	}
}

// flush appends the pending records.
func (j *journal) flush() {
	j.writing.Lock()
	defer j.writing.Unlock()
	j.mu.Lock()
	j.peak = max(j.peak, j.live.Load())
	if j.size > 2*j.peak+maxSlack {
		j.fail(errTooSlow)
	}
	batch, written := j.pending, j.written
	j.pending, j.written = nil, make(chan struct{})
	j.size += int64(len(batch))
	j.mu.Unlock()
	defer close(written)
	if len(batch) > 0 {
		j.failAfter(j.write(func() error { return j.disk.Append(datadir.WebhookQueue, batch) }))
	}
}

// write changes the file in a way for which requests wait. It requires j.writing.
func (j *journal) write(change func() error) error {
	setBusy := func(since time.Time) {
		j.mu.Lock()
		defer j.mu.Unlock()
		j.busySince = since
	}
	setBusy(time.Now())
	defer setBusy(time.Time{})
	return change()
}

// fail leaves it to a rewrite to store the queues. It requires j.mu.
func (j *journal) fail(err error) {
	if !j.hasGap {
		j.logFailure(err)
	}
	j.hasGap = true
	j.pending = nil
	loop.Wake(j.changed)
}

// failAfter calls fail unless err is nil.
func (j *journal) failAfter(err error) {
	if err != nil {
		j.mu.Lock()
		defer j.mu.Unlock()
		j.fail(err)
	}
}

func (j *journal) logFailure(err error) {
	j.log.Warn("webhook events wait only in memory until their file can be written", "error", err)
}

func (j *journal) runUpkeep(ctx context.Context) {
	for {
		var beat <-chan time.Time
		if j.live.Load() > 0 {
			beat = time.After(heartbeat)
		}
		select {
		case <-j.changed:
		case <-beat:
			j.add(record{})
			continue
		case <-ctx.Done():
			return
		}
		if sleep.For(ctx, syncDelay) != nil {
			return
		}
		if err := j.settle(slack); err != nil {
			loop.Wake(j.changed)
			_ = sleep.For(ctx, retryDelay) // The next round notices a shutdown.
		}
	}
}

// sync makes all added records durable, unless the file has a gap.
func (j *journal) sync() {
	j.flush()
	j.mu.Lock()
	size := j.size
	j.mu.Unlock()
	if size > 0 {
		j.failAfter(j.disk.Sync(datadir.WebhookQueue))
	}
}

// settle makes all added records durable. It rewrites the file if that has a gap, or more obsolete
// records than the given slack allows.
func (j *journal) settle(slack int64) error {
	j.sync()
	j.mu.Lock()
	isDue := j.hasGap || j.size > 2*j.live.Load()+slack
	j.mu.Unlock()
	if !isDue {
		return nil
	}
	return j.rewrite()
}

// rewrite replaces the file with the current state of the queues, or removes it if they have
// nothing to store. Appends continue until just before the end.
func (j *journal) rewrite() error {
	j.mu.Lock()
	j.tail = []byte{}
	j.mu.Unlock()
	size, err := j.writeSnapshot()
	if err == nil {
		size, err = j.replace(size)
	}
	if err != nil {
		j.mu.Lock()
		j.tail = nil
		j.mu.Unlock()
		_ = j.disk.Remove(datadir.NextWebhookQueue) // The next rewrite tries again.
		return err
	}
	if size > 0 {
		err = j.disk.Sync(datadir.WebhookQueue)
		j.failAfter(err)
	}
	return err
}

func (j *journal) writeSnapshot() (size int64, _ error) {
	if err := j.disk.Remove(datadir.NextWebhookQueue); err != nil {
		return 0, err
	}
	var batch []byte
	for r := range j.snapshot {
		if len(batch) > maxRecord {
			if err := j.disk.Append(datadir.NextWebhookQueue, batch); err != nil {
				return 0, err
			}
			batch = batch[:0]
		}
		line := r.encode(j.lastRunning())
		batch = append(batch, line...)
		size += int64(len(line))
	}
	if size == 0 {
		return 0, nil
	}
	if err := j.disk.Append(datadir.NextWebhookQueue, batch); err != nil {
		return 0, err
	}
	return size, j.disk.Sync(datadir.NextWebhookQueue)
}

// replace puts the snapshot and the tail in the place of the file, and returns their size.
func (j *journal) replace(snapshotSize int64) (size int64, _ error) {
	j.writing.Lock()
	defer j.writing.Unlock()
	j.mu.Lock()
	tail, hadGap := j.tail, j.hasGap
	size = snapshotSize + int64(len(tail))
	if tail != nil {
		j.tail, j.pending = nil, nil // The snapshot and the tail include all pending records.
		j.hasGap = false
		j.size = size
		j.peak = size
	}
	j.mu.Unlock()
	if tail == nil {
		return 0, errTooSlow
	}
	err := j.write(func() error {
		if size == 0 {
			return j.disk.Remove(datadir.WebhookQueue)
		}
		if err := j.disk.Append(datadir.NextWebhookQueue, tail); err != nil {
			return err
		}
		return j.disk.Rename(datadir.NextWebhookQueue, datadir.WebhookQueue)
	})
	if err != nil {
		j.mu.Lock()
		defer j.mu.Unlock()
		j.hasGap = j.hasGap || hadGap // A gap is logged only once.
		j.fail(err)
	}
	return size, err
}

// isComplete reports whether the file has no gap.
func (j *journal) isComplete() bool {
	j.writing.Lock() // replace clears hasGap before it knows that it succeeds.
	defer j.writing.Unlock()
	j.mu.Lock()
	defer j.mu.Unlock()
	return !j.hasGap
}

// close reports whether the file has all records. No record may follow.
func (j *journal) close() bool {
	if j == nil {
		return false
	}
	var isComplete atomic.Bool
	done := make(chan struct{})
	go func() {
		defer close(done)
		if j.live.Load() > 0 {
			j.add(record{}) // The stop begins now.
			j.sync()
			isComplete.Store(j.isComplete()) // A slow or failed rewrite cannot undo this.
		}
		j.stopUpkeeping()
		j.stopWriter()
		_ = j.settle(0) // A file that is too large is still complete.
		isComplete.CompareAndSwap(false, j.isComplete())
	}()
	select {
	case <-done:
	case <-time.After(closeTimeout):
	}
	return isComplete.Load()
}
