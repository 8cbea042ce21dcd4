// Package store is a last-writer-wins key-value store with majority quorums, built on groups of
// replicas. It stores four kinds of data, whose encodings package format defines:
//
//   - A record (format.Record) holds the state, size, and modification time of a name, up to 64 KiB
//     of inline content, and references to the chunks with any further content.
//   - A chunk is an immutable piece of content, 4 MiB by default. Its key is a random ID and a
//     number, so content can move to another record without being copied.
//   - A list is an append-only log of names in which the newest entry for a name wins (a
//     last-writer-wins element set).
//   - A trash log holds unreferenced content for a grace period, so that readers can finish.
//
// The type format.Content describes a record's chunks as a list of extents. An extent is a sequence
// of chunks from one writer (format.Extent). A Journal is the in-memory cache of a list or of a
// similar log. Package format defines the trash cursor, and package kv says when a group is in sync
// or balanced.
//
// Timestamps come from a hybrid logical clock. Writes need a majority of the groups. Reads query a
// majority and repair stale replicas (read repair). Names are opaque here: packages images and
// driverfs give them meaning.
//
// A timestamp is from the future if it is more than format.MaxAhead ahead of the wall clock. A
// write that would have to supersede it fails with quorum.ErrClock.
//
// A finding is a record, list, or other value that is known to be damaged in too many replicas.
// Every read reports such damage to Records.Suspect, and Records.Findings lists what remains.
// Damage in fewer replicas is remembered in the same way, and reported by Records.DamagedGroups.
//
// A write is durable when it returns, except within ShareSync.
//
// The package uses a kv.Store and knows nothing of networks. It never caches a record. It does
// cache lists, but refreshes a cached list before each use.
//
// No other lock is taken while Journals.mu, Journal.mu, SharedReads.mu, or Clock.mu is held.
package store
