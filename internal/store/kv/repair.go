package kv

import (
	"context"
)

// Salvager is a Store that can read the intact parts of a damaged value.
type Salvager interface {
	// Salvage is like Read, but returns arbitrary bytes in place of damaged ones.
	Salvage(ctx context.Context, group uint32, key string, offset, size uint64) (Value, error)
}

// SelfRepairer is a single-group Store that repairs its own damaged data.
type SelfRepairer interface {
	// Repairs returns how many records and chunks the store has repaired.
	Repairs() (records, chunks uint64)
}
