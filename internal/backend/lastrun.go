package backend

import (
	"cmp"
	"context"
	"encoding/json"
	"time"
)

// LastRun describes the most recent run of a command that checks the storage ("fsck" or "scrub"),
// on any machine.
type LastRun struct {
	Command  string        `json:"command"`
	Ended    time.Time     `json:"ended"`
	Took     time.Duration `json:"took"` // the duration of the run; in JSON, a number of nanoseconds
	Complete bool          `json:"complete"`
	Repaired int           `json:"repaired"`
	Left     int           `json:"left"`
	// Earlier is the previous run's UncheckedSince if this run was incomplete, and otherwise zero.
	Earlier time.Time `json:"earlier,omitzero"`
}

// UncheckedSince returns the end of the last complete run or, without one, of the first run.
func (r LastRun) UncheckedSince() time.Time { return cmp.Or(r.Earlier, r.Ended) }

// commands lists the commands whose last run is recorded.
var commands = []string{"fsck", "scrub"}

// lastRunKey returns the key of the record that holds a command's last run.
func lastRunKey(command string) string { return "lastrun:" + command }

// SaveLastRun saves the last run of a command in the storage, so that every registry on that
// storage can report it. An incomplete run cannot show that earlier damage is gone, so it never
// lowers the number of problems that are left.
func (s *Storage) SaveLastRun(ctx context.Context, run LastRun) error {
	if !run.Complete {
		record, err := s.store.Read(ctx, lastRunKey(run.Command))
		if err != nil {
			return err
		}
		var previous LastRun
		if record.Exists() && json.Unmarshal(record.Inline, &previous) == nil {
			run.Left = max(run.Left, previous.Left)
			run.Earlier = previous.UncheckedSince()
		}
	}
	inline, err := json.Marshal(run)
	if err != nil {
		return err
	}
	return s.store.Save(ctx, lastRunKey(run.Command), inline)
}

// LastRuns returns the last run of each command that has ever run. read must return the content of
// the named record, or nil if the record does not exist.
func LastRuns(ctx context.Context, read func(ctx context.Context, name string) ([]byte, error)) (runs []LastRun, err error) {
	for _, command := range commands {
		inline, err := read(ctx, lastRunKey(command))
		if err != nil {
			return nil, err
		}
		r := LastRun{}
		if inline == nil || json.Unmarshal(inline, &r) != nil {
			continue // The command never ran, or a later version wrote another format.
		}
		r.Command = command
		runs = append(runs, r)
	}
	return runs, nil
}
