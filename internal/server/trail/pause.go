package trail

import (
	"cmp"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"time"

	"github.com/elliptics-registry/elliptics-registry/internal/base/loop"
)

// Each of these files holds the time from which nothing was recorded.
const (
	pauseFile = "paused"  // recording is turned off
	stopFile  = "stopped" // the server has stopped
	// renamedStopFile is the name that earlier versions could give to a stopFile.
	renamedStopFile = "stopped-and-used"
)

const (
	pauseReason = "recording was turned off with log.keep, or there were no logins"
	// stopReason begins the reason of a stop's gap records, and the whole period follows it.
	stopReason = "the server was stopped "
)

// IsRecording reports whether the directory has a trail that its last server did not turn off.
func (d Dir) IsRecording() bool {
	root, err := d.open()
	if err != nil {
		return !errors.Is(err, fs.ErrNotExist) // The attempt to record explains the error.
	}
	defer root.Close()
	_, isPaused := notedTime(root, pauseFile)
	return !isPaused
}

// NotePause remembers that recording is turned off, unless there is no trail yet.
func (d Dir) NotePause() error { return d.noteTime(pauseFile) }

// NoteStop remembers that the server stops, unless there is no trail yet.
func (d Dir) NoteStop() error { return d.noteTime(stopFile) }

func (d Dir) noteTime(name string) error {
	root, err := d.open()
	if err != nil {
		return ignore(err, fs.ErrNotExist)
	}
	defer root.Close()
	if _, err := root.Lstat(name); err == nil {
		return nil
	}
	return root.WriteFile(name, []byte(time.Now().UTC().Format(time.RFC3339)), 0o640)
}

// EndPause records the time since NotePause as a gap on each day that is not older than keep. For a
// single server, it also records the time since NoteStop, in which no other machine has recorded.
func (w *Writer) EndPause(keep time.Duration, isSingleServer bool) error {
	root, err := w.dir.open()
	if err != nil {
		return ignore(err, fs.ErrNotExist)
	}
	defer root.Close()
	now := time.Now().UTC()
	eachDay := func(from, to time.Time, f func(Kind, time.Time)) {
		if oldest := now.Add(-keep); from.Before(oldest) {
			from = oldest
		}
		for at := from; !at.After(to); at = dayOf(at).Add(day) {
			f(Changes, at)
			f(Pulls, at)
		}
	}
	started := now
	if paused, ok := notedTime(root, pauseFile); ok {
		started = earlier(now, paused)
		w.mu.Lock()
		eachDay(paused, now, func(kind Kind, at time.Time) { w.gaps.add(kind, at, pauseReason, 0) })
		w.mu.Unlock()
	}
	for _, name := range []string{renamedStopFile, stopFile} {
		if stopped, ok := notedTime(root, name); ok && isSingleServer {
			reason := fmt.Sprintf("%sfrom %s to %s UTC", stopReason, stopped.Format(time.DateTime), started.Format(time.DateTime))
			w.mu.Lock()
			eachDay(stopped, started, func(kind Kind, at time.Time) { w.gaps.note(kind, at, reason, 0) })
			w.mu.Unlock()
		}
	}
	w.writeGaps()
	loop.Wake(w.pending)
	for _, name := range []string{pauseFile, renamedStopFile, stopFile} {
		err = cmp.Or(err, ignore(root.Remove(name), fs.ErrNotExist))
	}
	return err
}

// notedTime returns the time in a file, or its modification time if the file is damaged.
func notedTime(root *os.Root, name string) (_ time.Time, exists bool) {
	info, err := root.Lstat(name)
	if err != nil {
		return time.Time{}, false
	}
	if !info.Mode().IsRegular() || info.Size() > int64(len(time.RFC3339)) {
		return info.ModTime().UTC(), true
	}
	text, _ := root.ReadFile(name) // Parse then fails too.
	noted, err := time.Parse(time.RFC3339, string(text))
	if err != nil {
		return info.ModTime().UTC(), true
	}
	return noted.UTC(), true
}
