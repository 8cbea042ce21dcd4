package consensus

import "context"

// Key identifies a record.
type Key [64]byte

// Record is a value with its metadata.
type Record struct {
	Index     uint64 // index of the last entry that changed the record; 0 if the record does not exist
	Removed   bool   // whether the record is a tombstone
	Timestamp uint64 // the Change.Timestamp of the last change, which Change.IfNotNewer compares with
	Flags     uint64 // the Change.Flags of the last change; opaque to this package
	Data      []byte
}

// Records is the storage of a member. Each write is atomic. A crash can undo writes that were not
// synced, but if it undoes a write, it also undoes all later writes.
type Records interface {
	// Get returns the newest state of a record, synced or not. It returns the zero Record if there
	// is none.
	Get(Key) (Record, error)
	// Info is like Get, but may omit the data.
	Info(Key) (Record, error)
	// Put replaces a record and starts a sync, without waiting for it. It must not retain the data.
	Put(Key, Record) (Sync, error)
	// Apply is like Put, but starts no sync. If more is true, Apply appends r.Data to the record's
	// existing data.
	Apply(key Key, r Record, more bool) error
	// Erase deletes a record without leaving a tombstone. It starts no sync.
	Erase(Key) error
	// Scan calls f for each record whose key is at or after the given key, in key order, until f
	// returns false. Scan is allowed to skip the records for which IsReserved is true. f is allowed
	// to retain the data.
	Scan(from Key, f func(Key, Record) bool) error
}

// Sync tracks the durability of a write.
type Sync interface {
	// Wait returns nil when the write and all earlier ones are on stable storage.
	Wait(context.Context) error
}
