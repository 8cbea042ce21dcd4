package trail

import (
	"io/fs"
	"time"
)

// pauseFile exists while recording is turned off. The time of its creation is its only content.
const pauseFile = "paused"

// NotePause remembers that recording is turned off, unless there is no trail yet.
func (d Dir) NotePause() error {
	root, err := d.open()
	if err != nil {
		return ignore(err, fs.ErrNotExist)
	}
	defer root.Close()
	if _, err := root.Lstat(pauseFile); err == nil {
		return nil
	}
	return root.WriteFile(pauseFile, []byte(time.Now().UTC().Format(time.RFC3339)), 0o640)
}

// EndPause records a gap for each day since NotePause that is not older than keep.
func (w *Writer) EndPause(keep time.Duration) error {
	root, err := w.dir.open()
	if err != nil {
		return ignore(err, fs.ErrNotExist)
	}
	defer root.Close()
	text, err := root.ReadFile(pauseFile)
	if err != nil {
		return ignore(err, fs.ErrNotExist)
	}
	at := time.Now().Add(-keep)
	if paused, err := time.Parse(time.RFC3339, string(text)); err == nil && paused.After(at) {
		at = paused
	}
	w.mu.Lock()
	for ; !at.After(time.Now()); at = dayOf(at).Add(day) {
		w.drop(Changes, at, "recording was turned off with log.keep", 0)
		w.drop(Pulls, at, "recording was turned off with log.keep", 0)
	}
	w.mu.Unlock()
	w.writeGaps()
	return root.Remove(pauseFile)
}
