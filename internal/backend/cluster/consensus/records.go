package consensus

import "context"

// Key names a record.
type Key [64]byte

// Record is a value, and what is known of it.
type Record struct {
	Index     uint64 // of the entry that changed it last; 0: there never was one
	Removed   bool   // what remains of a removed record
	Timestamp uint64 // of whoever wrote it
	Flags     uint64 // of whoever wrote it
	Data      []byte
}

// Records is the storage of a member. Each change is atomic. A crash undoes changes that were not
// synced, but never one without all later ones.
type Records interface {
	// Get returns the newest state of a record, which need not be synced; the zero Record if there
	// is none.
	Get(Key) (Record, error)
	// Info is Get without the data.
	Info(Key) (Record, error)
	// Put replaces a record. It does not wait for the disk, and keeps no data.
	Put(Key, Record) (Sync, error)
	// Apply is Put for changes that the log contains. Nothing waits for them, and they need no sync
	// of their own. With more, the data is appended.
	Apply(key Key, r Record, more bool) error
	// Erase leaves nothing of a record. Nothing waits for it, either.
	Erase(Key) error
	// Scan calls f for the records from a key on, in the order of their keys, until it returns false.
	// It may leave out those that are reserved.
	Scan(from Key, f func(Key, Record) bool) error
}

// Sync is the end of some changes: Wait returns nil when they and all earlier ones are on stable
// storage.
type Sync interface {
	Wait(context.Context) error
}
