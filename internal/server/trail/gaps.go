package trail

import (
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/dustin/go-humanize"

	"github.com/elliptics-registry/elliptics-registry/internal/base/problem"
	"github.com/elliptics-registry/elliptics-registry/internal/server/access"
)

var (
	trailFailing = problem.Define("audit-trail-failing", problem.Warning)
	// trailGap is only a notice, because anybody can cause refusals.
	trailGap = problem.Define("audit-trail-gap", problem.Notice)
)

// gaps counts the records that a Writer has dropped.
type gaps struct {
	unwritten   map[gapKey]access.Record
	last        access.Record // the latest gap, whether or not it is written
	lostByGuard int           // the losses of Writer.guard that are already counted
}

type gapKey struct {
	kind   Kind
	day    int64
	reason string
}

// add counts records as missing, and reports that in the status.
func (g *gaps) add(kind Kind, at time.Time, reason string, count int) {
	g.last = g.note(kind, at, reason, count)
}

// note is like add, but leaves the status alone. It returns the gap record.
func (g *gaps) note(kind Kind, at time.Time, reason string, count int) access.Record {
	key := gapKey{kind, dayOf(at).Unix(), reason}
	r, ok := g.unwritten[key]
	if !ok {
		r = access.Record{Time: at, Action: ActionGap, Reason: reason}
	}
	r.Dropped += count
	if g.unwritten == nil {
		g.unwritten = make(map[gapKey]access.Record)
	}
	g.unwritten[key] = r
	return r
}

// countGuardLosses adds the changes that did not fit into the guard's queue. The caller holds w.mu.
func (w *Writer) countGuardLosses() {
	if lost := w.guard.State().Lost; lost > w.gaps.lostByGuard {
		w.gaps.add(Changes, time.Now(), "records were dropped, because the disk did not answer", lost-w.gaps.lostByGuard)
		w.gaps.lostByGuard = lost
	}
}

func (w *Writer) unwrittenGaps() []access.Record {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.countGuardLosses()
	return slices.Collect(maps.Values(w.gaps.unwritten))
}

// writeGaps writes the backlog, whose first line may be torn, and then the gap records. Those that
// it cannot write stay for the next attempt.
func (w *Writer) writeGaps() {
	if !w.writeBacklog() {
		return
	}
	w.flushing.Lock()
	defer w.flushing.Unlock()
	w.mu.Lock()
	w.countGuardLosses()
	unwritten := maps.Clone(w.gaps.unwritten)
	w.mu.Unlock()
	// In the order of the days, each day needs only one file.
	for _, key := range slices.SortedFunc(maps.Keys(unwritten), func(a, b gapKey) int { return int(a.day - b.day) }) {
		err := w.streams[key.kind].append(Line(unwritten[key]))
		w.mu.Lock()
		w.lastError = err
		if err == nil {
			w.gaps.subtract(key, unwritten[key].Dropped)
		}
		w.mu.Unlock()
		if err != nil {
			return
		}
	}
}

func (g *gaps) subtract(key gapKey, written int) {
	r := g.unwritten[key]
	r.Dropped -= written
	g.unwritten[key] = r
	if r.Dropped == 0 {
		delete(g.unwritten, key)
	}
}

// describeGap returns a sentence about a gap record of a machine, whose name may be "".
func describeGap(r access.Record, machine string) string {
	text := fmt.Sprintf("On %s%s, %s", r.Time.UTC().Format(time.DateOnly), onMachine(machine), r.Reason)
	if r.Dropped == 0 {
		return text + "."
	}
	return text + ". Missing records: " + humanize.Comma(int64(r.Dropped)) + "."
}

func onMachine(name string) string {
	if name == "" {
		return ""
	}
	return fmt.Sprintf(" on the machine %q", name)
}

// Problems reports a trail that cannot be written, and today's latest gap. A nil Writer has none.
func (w *Writer) Problems() []problem.Problem {
	if w == nil {
		return nil
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	remedy := "Make " + w.dir.Path + " writable for the registry's user, or free space on its disk. This ends within a minute. " +
		"To run without a trail, as on a read-only disk, set log.keep to 0."
	switch {
	case w.lastError != nil:
		return []problem.Problem{trailFailing.New("The audit trail cannot be written: "+w.lastError.Error(), remedy)}
	case w.guard.State().IsStalled:
		return []problem.Problem{trailFailing.New("The disk of the audit trail does not answer.", "Repair the disk of "+w.dir.Path+".")}
	case dayOf(w.gaps.last.Time).Equal(dayOf(time.Now())):
		return []problem.Problem{trailGap.New("Today's audit trail has a gap: "+w.gaps.last.Reason, "The page Audit log lists each gap. This ends at midnight UTC.")}
	}
	return nil
}
