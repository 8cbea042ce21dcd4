// Package format defines the stored encodings of package store: records, chunks, log entries, trash
// entries, their Elliptics keys and user flags, and the hybrid logical clock that orders them.
// Every encoding is protected by CRC-32C.
//
// The user flags are a number that Elliptics stores with each value; here they encode the value's
// kind (RecordKind). A frame is one encoded record or log entry, including its header. Large
// content (Content) consists of extents, and an extent (Extent) is a sequence of chunks from one
// writer. The trash cursor is a record that stores the first hour whose trash has not been emptied
// yet. Files and directories are the records and logs in which package driverfs keeps the file
// layout of CNCF Distribution.
//
// The package does no I/O and starts no goroutines. Decoded values do not alias their input unless
// a comment says so. Decoders accept arbitrary input: they return ErrDamaged for corrupted bytes,
// and a different error for a newer format version.
package format
