package trail

import (
	"bytes"
	"context"
	"errors"
	"net/url"
	"slices"
	"sync"
	"time"

	"github.com/elliptics-registry/elliptics-registry/internal/base/loop"
	"github.com/elliptics-registry/elliptics-registry/internal/base/stall"
	"github.com/elliptics-registry/elliptics-registry/internal/server/access"
)

const (
	// syncDelay is how long changes wait for their sync, and pulls for their write.
	syncDelay = time.Second
	// batchSize is the length in bytes at which waiting pulls are written at once. maxBatches
	// limits the pulls that wait for a slow disk.
	batchSize  = 64 << 10
	maxBatches = 64
	// lineSize is more than the usual length of a pull in bytes.
	lineSize = 1 << 10
	// gapDelay is how long dropped records are counted before their gap record is written.
	gapDelay = time.Minute
	// closeTimeout limits how long Close waits for the disk.
	closeTimeout = 5 * time.Second
)

// Writer records the events of a server. Its methods never fail, and count what they drop. It is
// safe for concurrent use.
type Writer struct {
	dir     Dir
	isFull  func() bool
	streams map[Kind]*stream
	guard   *stall.Writer // queues the changes
	written loop.Signal
	pending chan struct{} // there is something to write or to sync
	urgent  chan struct{} // a batch is full
	stop    func()

	flushing sync.Mutex // held while the waiting pulls are written
	retrying sync.Mutex // held while the backlog is written

	mu        sync.Mutex
	admission admission
	waiting   [][]byte  // batches of pulls, each from one day
	lastDay   time.Time // the day of the last batch
	backlog   []byte    // the lines of changes whose write has failed
	gaps      gaps
	lastError error
}

// NewWriter returns a Writer, which creates no file before its first record. machine names this
// machine if there are others. While isFull returns true, pulls and refusals are only counted. The
// caller must call Close.
func NewWriter(dir Dir, machine string, isFull func() bool) *Writer {
	suffix := ""
	if machine != "" {
		suffix = machinePrefix + url.QueryEscape(machine)
	}
	w := &Writer{
		dir: dir, isFull: isFull, pending: make(chan struct{}, 1), urgent: make(chan struct{}, 1),
		streams: map[Kind]*stream{Changes: {dir: dir, kind: Changes, suffix: suffix}, Pulls: {dir: dir, kind: Pulls, suffix: suffix}},
	}
	w.guard = stall.NewWriter(changeOutput{w})
	w.stop = loop.Start(context.Background(), w.run)
	return w
}

// Record appends a change or a refusal at once, and queues a pull. r.Time must be set.
func (w *Writer) Record(r access.Record) {
	c, isLimited := classOf(&r)
	if isLimited && !w.admit(&r, c) {
		return
	}
	if isLimited && c == pulls {
		isFirst := w.queue(&r)
		if isFirst {
			w.awaitPulls()
		}
		return
	}
	_, _ = w.guard.Write(Line(r)) // The output counts its own failures.
}

func (w *Writer) admit(r *access.Record, c class) bool {
	w.mu.Lock()
	defer w.mu.Unlock()
	if c != pulls && len(w.backlog) > 0 { // The backlog is for changes.
		w.drop(Changes, r.Time, unwritable(Changes), 1)
		return false
	}
	ok, reason := w.admission.admit(r, c, w.isFull)
	switch {
	case reason == "":
	case c == pulls:
		w.drop(Pulls, r.Time, reason, 1)
	default:
		w.drop(Changes, r.Time, reason, 1)
	}
	return ok
}

// queue adds a pull to the waiting ones, and reports whether it is the first of its day.
func (w *Writer) queue(pull *access.Record) (isFirst bool) {
	w.mu.Lock()
	defer w.mu.Unlock()
	last := len(w.waiting) - 1
	date := dayOf(pull.Time)
	isFirst = !date.Equal(w.lastDay)
	switch {
	case last >= 0 && len(w.waiting[last]) < batchSize && !isFirst:
		w.waiting[last] = appendPull(w.waiting[last], pull)
	case len(w.waiting) < maxBatches:
		w.waiting = append(w.waiting, appendPull(make([]byte, 0, batchSize+lineSize), pull))
		w.lastDay = date
	default:
		w.drop(Pulls, pull.Time, "pulls were dropped, because the disk was too slow", 1)
		isFirst = false
	}
	if len(w.waiting) > 1 {
		loop.Wake(w.urgent)
	}
	loop.Wake(w.pending)
	return isFirst
}

// awaitPulls writes the waiting pulls at once, because only an existing file can reveal a crash.
func (w *Writer) awaitPulls() {
	done := make(chan struct{})
	go func() {
		w.writePulls()
		close(done)
	}()
	select {
	case <-done:
	case <-time.After(syncDelay):
	}
}

// drop counts lost records. The caller holds w.mu.
func (w *Writer) drop(kind Kind, at time.Time, reason string, count int) {
	w.gaps.add(kind, at, reason, count)
	loop.Wake(w.pending)
}

// dropLines counts lines of one day that could not be written. The caller holds w.mu.
func (w *Writer) dropLines(kind Kind, lines []byte) {
	at, _, _ := splitLine(lines)
	w.drop(kind, at, unwritable(kind), bytes.Count(lines, []byte("\n")))
}

func unwritable(kind Kind) string { return "records of " + string(kind) + " could not be written" }

// append writes lines, and schedules their sync, or the next attempt for the backlog.
func (w *Writer) append(kind Kind, lines []byte) error {
	err := w.streams[kind].append(lines)
	w.mu.Lock()
	defer w.mu.Unlock()
	w.lastError = err
	loop.Wake(w.pending)
	return err
}

// run writes and syncs in the background. It sleeps while the registry is idle.
func (w *Writer) run(ctx context.Context) {
	var syncDue, gapsDue <-chan time.Time
	pending := w.pending
	for {
		select {
		case <-ctx.Done():
			w.writePulls()
			w.writeGaps()
			w.finish((*stream).end)
			return
		case <-pending:
			pending = nil
			syncDue = time.After(syncDelay)
		case <-w.urgent:
			w.writePulls()
		case <-gapsDue:
			gapsDue = nil
			w.writeGaps()
			loop.Wake(w.pending)
		case <-syncDue:
			pending = w.pending
			w.writePulls()
			w.writeBacklog()
			w.finish((*stream).sync)
			w.written.Notify()
			if gapsDue == nil && len(w.unwrittenGaps()) > 0 {
				gapsDue = time.After(gapDelay)
			}
		}
	}
}

func (w *Writer) writePulls() {
	w.flushing.Lock()
	defer w.flushing.Unlock()
	w.mu.Lock()
	batches := w.waiting
	w.waiting = nil
	w.mu.Unlock()
	for _, lines := range batches {
		if w.append(Pulls, lines) != nil {
			w.mu.Lock()
			w.dropLines(Pulls, lines)
			w.admission.forgetPulls()
			w.mu.Unlock()
		}
	}
}

// finish calls f to sync each stream. After a failure, it is unknown which records are lost.
func (w *Writer) finish(f func(*stream) error) {
	for kind, s := range w.streams {
		if err := f(s); err != nil {
			w.mu.Lock()
			w.lastError = err
			w.drop(kind, time.Now(), "records may be lost, because a file could not be synced", 0)
			w.mu.Unlock()
		}
	}
}

// List implements Source. It first writes the waiting records.
func (w *Writer) List(ctx context.Context) (Listing, error) {
	w.writePulls()
	w.writeBacklog()
	// A file can be opened or closed during the listing.
	open := w.openFiles()
	listing, err := w.dir.List(ctx)
	open = append(open, w.openFiles()...)
	for i, f := range listing.Files {
		listing.Files[i].IsOpen = slices.Contains(open, f.Name)
	}
	listing.Gaps = w.missing()
	return listing, err
}

func (w *Writer) openFiles() []string {
	return []string{w.streams[Changes].current(), w.streams[Pulls].current()}
}

// Read implements Source.
func (w *Writer) Read(ctx context.Context, f File) ([]byte, error) { return w.dir.Read(ctx, f) }

// Close writes the waiting records, and closes the files. It returns an error if records are lost
// without a gap record.
func (w *Writer) Close() error {
	done := make(chan struct{})
	go func() {
		w.stop()
		close(done)
	}()
	select {
	case <-done:
	case <-time.After(closeTimeout):
		return errors.New("the disk does not answer")
	}
	if unwritten := w.missing(); len(unwritten) > 0 {
		return errors.New(describeGap(unwritten[0], ""))
	}
	return nil
}
