package fsck

import (
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"time"

	"github.com/elliptics-registry/elliptics-registry/internal/base/atomicfile"
	"github.com/elliptics-registry/elliptics-registry/internal/store/check"
)

// state is the checkpoint from which an interrupted run resumes. It is saved in the file that
// Options.State names.
type state struct {
	Version  int             `json:"version"`
	Command  string          `json:"command"`
	Step     string          `json:"step"`
	Slices   int             `json:"slices"`
	Slice    int             `json:"slice"`
	Path     string          `json:"path"`
	Findings []check.Finding `json:"findings"`
	Evicted  Evicted         `json:"evicted,omitzero"` // the counts of evicted blobs in the key ranges that have been checked

	file  string
	saved time.Time
}

const (
	stateVersion = 1
	saveInterval = 5 * time.Second
)

// loadState reads the checkpoint that an interrupted run left in the given file. It returns a new
// state if there is no such file, and fails if the checkpoint belongs to another command.
func loadState(file, command string) (*state, error) {
	s := &state{Version: stateVersion, Command: command, file: file}
	if file == "" {
		return s, nil
	}
	b, err := os.ReadFile(file)
	if errors.Is(err, fs.ErrNotExist) {
		return s, s.save() // fail early if the file is not writable
	}
	if err != nil {
		return nil, fmt.Errorf("state: %w", err)
	}
	if err := json.Unmarshal(b, s); err != nil {
		return nil, fmt.Errorf("state %s: %w; remove the file to start over", file, err)
	}
	if s.Version != stateVersion || s.Command != command {
		return nil, fmt.Errorf("state %s belongs to another command (%s); choose another file", file, s.Command)
	}
	return s, nil
}

func (s *state) saveThrottled() error {
	if time.Since(s.saved) < saveInterval {
		return nil
	}
	return s.save()
}

func (s *state) save() error {
	if s.file == "" {
		return nil
	}
	s.saved = time.Now()
	b, err := json.Marshal(s)
	if err != nil {
		return fmt.Errorf("state: %w", err)
	}
	if err := atomicfile.Write(s.file, b, 0o600); err != nil {
		return fmt.Errorf("state: %w", err)
	}
	return nil
}

func (s *state) remove() error {
	if s.file == "" {
		return nil
	}
	return os.Remove(s.file)
}
