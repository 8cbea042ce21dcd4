package consensus

import (
	"crypto/sha512"
	"fmt"
)

// RecordError means that an entry could not be applied because a record is unreadable or
// unwritable. RepairRecord can fix a damaged record.
type RecordError struct {
	Key Key
	Err error
}

func (e *RecordError) Error() string { return fmt.Sprintf("record %x: %v", e.Key[:6], e.Err) }

// Unwrap returns the error from Records.
func (e *RecordError) Unwrap() error { return e.Err }

// apply makes the changes of the log entry with the given index, in order. Conditions are evaluated
// deterministically, so every member gets the same outcomes. After an error the member must stop,
// because skipping or refusing the entry would make the member diverge.
func apply(records Records, index uint64, changes []Change) ([]Outcome, error) {
	outcomes := make([]Outcome, len(changes))
	for i := range changes {
		c := &changes[i]
		read := records.Info
		if c.IfSum != nil {
			read = records.Get
		}
		old, err := read(c.Key)
		if err != nil {
			return nil, &RecordError{c.Key, err}
		}
		outcomes[i] = c.decide(index, &old)
		// The outcome Missing, which is the removal of a nonexistent record, still writes a
		// tombstone. The key may name a chunk that this member has not received yet, and the
		// tombstone keeps the member from fetching that chunk later.
		if outcomes[i] != Done && outcomes[i] != Missing {
			continue
		}
		next := Record{Index: index, Removed: true, Timestamp: c.Timestamp, Flags: c.Flags}
		if !c.Remove {
			next = Record{Index: index, Timestamp: c.Timestamp, Flags: c.Flags, Data: c.Data}
		}
		if err := records.Apply(c.Key, next, c.Append && !old.Removed); err != nil {
			return nil, &RecordError{c.Key, err}
		}
	}
	return outcomes, nil
}

// decide returns the outcome of applying the change to old, the current version of the record.
func (c *Change) decide(logIndex uint64, old *Record) Outcome {
	missing := old.Index == 0 || old.Removed
	switch {
	case old.Index >= logIndex:
		return Replayed
	case c.Remove && missing:
		return Missing
	case c.IfNotNewer && !missing && old.Timestamp > c.Timestamp:
		return Refused
	case c.IfSum != nil && !missing && *c.IfSum != sha512.Sum512(old.Data):
		return Refused
	}
	return Done
}
