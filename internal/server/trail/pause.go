package trail

import (
	"io/fs"
	"os"
	"time"
)

// Each of these files holds the time from which nothing was recorded.
const (
	pauseFile = "paused"  // recording is turned off
	stopFile  = "stopped" // the server has stopped
	// foreignFile is a stopFile after which another process has used the data directory.
	foreignFile = "stopped-and-used"
)

var pauseReasons = map[string]string{
	pauseFile:   "recording was turned off with log.keep, or there were no logins",
	foreignFile: "records may be missing, because another process used the data directory while the server was stopped",
}

// stopTime is how long a stopping server may still change its data directory after NoteStop.
const stopTime = time.Minute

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

// CheckStop turns the time since NoteStop into a pause if the data directory has changed since. A
// version without a trail leaves no other sign. The caller must not have opened the storage yet.
func (d Dir) CheckStop(data string) error {
	root, err := d.open()
	if err != nil {
		return ignore(err, fs.ErrNotExist)
	}
	defer root.Close()
	stopped, err := root.Lstat(stopFile)
	if err != nil {
		return ignore(err, fs.ErrNotExist)
	}
	used, err := os.Stat(data)
	if err != nil {
		return err
	}
	if used.ModTime().Sub(stopped.ModTime()) <= stopTime {
		return nil
	}
	return root.Rename(stopFile, foreignFile)
}

// EndPause records a gap for each day of a pause that is not older than keep.
func (w *Writer) EndPause(keep time.Duration) error {
	root, err := w.dir.open()
	if err != nil {
		return ignore(err, fs.ErrNotExist)
	}
	defer root.Close()
	for name, reason := range pauseReasons {
		if err := w.endPause(root, name, reason, keep); err != nil {
			return err
		}
	}
	return ignore(root.Remove(stopFile), fs.ErrNotExist)
}

func (w *Writer) endPause(root *os.Root, name, reason string, keep time.Duration) error {
	info, err := root.Lstat(name)
	if err != nil {
		return ignore(err, fs.ErrNotExist)
	}
	at := time.Now().Add(-keep)
	if paused := pausedAt(root, info); paused.After(at) {
		at = paused
	}
	w.mu.Lock()
	for ; !at.After(time.Now()); at = dayOf(at).Add(day) {
		w.drop(Changes, at, reason, 0)
		w.drop(Pulls, at, reason, 0)
	}
	w.mu.Unlock()
	w.writeGaps()
	return root.Remove(name)
}

// pausedAt returns the time in a file, or its modification time if the file is damaged.
func pausedAt(root *os.Root, info fs.FileInfo) time.Time {
	if !info.Mode().IsRegular() || info.Size() > int64(len(time.RFC3339)) {
		return info.ModTime()
	}
	text, _ := root.ReadFile(info.Name()) // Parse then fails too.
	paused, err := time.Parse(time.RFC3339, string(text))
	if err != nil {
		return info.ModTime()
	}
	return paused
}
