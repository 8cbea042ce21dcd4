package fsck

import (
	"time"
)

// Progress is the progress of a run.
type Progress struct {
	Phase string
	Done  int64
	Total int64 // 0 if unknown
	Unit  string
	// Left is the estimated time until the end of the whole run; 0 if unknown.
	Left time.Duration
}

const progressInterval = 200 * time.Millisecond

func (r *run) phase(name, unit string, done, total int64) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.progress = Progress{Phase: name, Unit: unit, Done: done, Total: total}
	r.showProgress(true)
}

func (r *run) advance(n int64) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.progress.Done += n
	r.showProgress(false)
}

// reach sets the progress of the current phase to done out of total.
func (r *run) reach(done, total int64) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.progress.Done, r.progress.Total = done, total
	r.showProgress(false)
}

// showProgress passes the current progress to Options.Progress. Unless now is true, it does so at
// most once per progressInterval. r.mu must be held.
func (r *run) showProgress(now bool) {
	if r.opt.Progress == nil || !now && !r.opt.showAll && time.Since(r.shownAt) < progressInterval {
		return
	}
	r.shownAt = time.Now()
	r.progress.Left = r.work.left(&r.progress, r.shownAt)
	r.opt.Progress(r.progress)
}

// work estimates how long a run will take. Its unit is the time to read one record.
type work struct {
	all float64 // the estimated work of the entire run; 0 if unknown
	// These fields hold the estimated work of all earlier phases together (from), and of the
	// current phase (now).
	from, now float64

	begun time.Time // when this process began its part of the run, which may be a resumed run
	first float64   // the work that was already done when this process began; -1 until it is known
}

// begin notes that a new phase of the run starts. It takes the estimated work of all earlier phases
// (from) and of the new phase (now).
func (w *work) begin(from, now float64) {
	w.from, w.now = from, now
	if w.begun.IsZero() {
		w.begun, w.first = time.Now(), -1
	}
}

// minEstimate is the fraction of the work that must be done before the remaining time is estimated.
const minEstimate = 0.02

func (w *work) left(p *Progress, now time.Time) time.Duration {
	if w.all == 0 || p.Total == 0 {
		return 0
	}
	done := w.from + w.now*min(1, float64(p.Done)/float64(p.Total))
	if w.first < 0 {
		w.first = done
	}
	if done-w.first < minEstimate*w.all {
		return 0
	}
	return time.Duration(float64(now.Sub(w.begun)) * (w.all - done) / (done - w.first))
}
