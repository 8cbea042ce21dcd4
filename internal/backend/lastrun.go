package backend

import (
	"context"
	"encoding/json"
	"time"
)

// LastRun is what is remembered of the last run of a command that checks the
// storage, on any machine.
type LastRun struct {
	Command  string        `json:"command"`
	Ended    time.Time     `json:"ended"`
	Took     time.Duration `json:"took"` // nanoseconds
	Complete bool          `json:"complete"`
	Repaired int           `json:"repaired"`
	Left     int           `json:"left"`
}

// commands are those whose last run is remembered.
var commands = []string{"fsck", "scrub"}

// lastRunKey is the record of the last run of a command.
func lastRunKey(command string) string { return "lastrun:" + command }

// Remember keeps the last run of a command in the storage, so that every registry
// can say when it was.
func (s *Storage) Remember(ctx context.Context, run LastRun) error {
	inline, err := json.Marshal(run)
	if err != nil {
		return err
	}
	return s.store.Save(ctx, lastRunKey(run.Command), inline)
}

// LastRuns returns the last run of each command that has ever run. read returns
// what the record with a name holds; nil for one that was never there.
func LastRuns(ctx context.Context, read func(ctx context.Context, name string) ([]byte, error)) (runs []LastRun, err error) {
	for _, command := range commands {
		inline, err := read(ctx, lastRunKey(command))
		if err != nil {
			return nil, err
		}
		r := LastRun{}
		if inline == nil || json.Unmarshal(inline, &r) != nil {
			continue // never, or by a later version
		}
		r.Command = command
		runs = append(runs, r)
	}
	return runs, nil
}
