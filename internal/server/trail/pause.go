package trail

import (
	"io/fs"
	"os"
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
	info, err := root.Lstat(pauseFile)
	if err != nil {
		return ignore(err, fs.ErrNotExist)
	}
	at := time.Now().Add(-keep)
	if paused := pausedAt(root, info); paused.After(at) {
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

// pausedAt returns the time in pauseFile, or its modification time if the file is damaged.
func pausedAt(root *os.Root, info fs.FileInfo) time.Time {
	if !info.Mode().IsRegular() || info.Size() > int64(len(time.RFC3339)) {
		return info.ModTime()
	}
	text, _ := root.ReadFile(pauseFile) // Parse then fails too.
	paused, err := time.Parse(time.RFC3339, string(text))
	if err != nil {
		return info.ModTime()
	}
	return paused
}
