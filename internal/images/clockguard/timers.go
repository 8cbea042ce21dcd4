package clockguard

import (
	"time"

	"github.com/elliptics-registry/elliptics-registry/internal/images/db"
	"github.com/elliptics-registry/elliptics-registry/internal/store/format"
	"github.com/elliptics-registry/elliptics-registry/internal/store/timescale"
)

const (
	maxGap       = time.Hour
	cleanupPause = timescale.Hour
	// maxPaused lets a registry clean up even if it never runs for cleanupPause between two gaps.
	maxPaused = 2 * cleanupPause
	// minDowntime is the shortest gap that can expire an image which clients pull daily.
	minDowntime = 48 * time.Hour
	pullsPause  = 24 * time.Hour
	maxRefusal  = 30 * time.Minute
)

// timers is the content of db.DowntimeKey.
type timers struct {
	cleanupIn time.Duration // until cleanup resumes
	paused    time.Duration // since the pause of cleanup began
	refused   time.Duration // since the refusal of changes began
	pullsIn   time.Duration // until the downtime counts as time without pulls
	downSince time.Time     // the start of that downtime
}

func (t *timers) advance(uptime time.Duration) {
	t.pullsIn = max(t.pullsIn-uptime, 0)
	t.cleanupIn = max(t.cleanupIn-uptime, 0)
	t.paused += uptime
	if t.cleanupIn == 0 {
		t.paused = 0
	}
}

// noteDowntime restarts the wait for pulls if the last use of the storage was days ago. If clients
// were still catching up after earlier downtime, it keeps the earlier start.
func (t *timers) noteDowntime(lastUse, now time.Time) {
	if lastUse.IsZero() || now.Sub(lastUse) < minDowntime {
		return
	}
	if t.pullsIn == 0 {
		t.downSince = lastUse.Truncate(time.Second)
	}
	t.pullsIn = pullsPause
}

func (t *timers) attributes() map[string]*time.Duration {
	return map[string]*time.Duration{"cleanup-in": &t.cleanupIn, "paused": &t.paused, "refused": &t.refused, "pulls-in": &t.pullsIn}
}

func (t *timers) record(ts format.Timestamp) *format.Record {
	rec := &format.Record{
		State: format.StateLive, Timestamp: ts, Mtime: ts, Name: db.DowntimeKey,
		Inline: t.downSince.AppendFormat(nil, time.RFC3339), Attrs: make(map[string][]byte),
	}
	for name, timer := range t.attributes() {
		rec.Attrs[name] = []byte(timer.String())
	}
	return rec
}

// parseTimers treats a missing or invalid value as zero.
func parseTimers(rec *format.Record, now time.Time) (t timers) {
	if !db.Visible(rec) {
		return t
	}
	t.downSince, _ = time.Parse(time.RFC3339, string(rec.Inline))
	for name, timer := range t.attributes() {
		*timer, _ = time.ParseDuration(string(rec.Attrs[name]))
	}
	if len(rec.Attrs) == 0 { // Earlier releases wrote the record once, when the downtime ended.
		t.pullsIn = max(pullsPause-now.Sub(rec.Mtime.Time()).Abs(), 0)
	}
	return t
}
