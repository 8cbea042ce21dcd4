package consensus

import (
	"crypto/sha512"
	"fmt"
)

// RecordError is the error of a record that an entry changes. RepairRecord may help.
type RecordError struct {
	Key Key
	Err error
}

func (e *RecordError) Error() string { return fmt.Sprintf("record %x: %v", e.Key[:6], e.Err) }

// Unwrap returns the error of Records.
func (e *RecordError) Unwrap() error { return e.Err }

// apply makes the changes of the entry with an index, in order. Every member decides their
// conditions in the same way. An error means that this member cannot go on: it must neither skip
// the entry nor call it refused.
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
		// What a member may get from others later is removed where it is missing, too.
		if outcomes[i] = c.decide(index, &old); outcomes[i] != Done && outcomes[i] != Missing {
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

// decide returns what becomes of a change of old.
func (c *Change) decide(index uint64, old *Record) Outcome {
	missing := old.Index == 0 || old.Removed
	switch {
	case old.Index >= index:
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
