package kv

import "context"

type eagerKey struct{}

// ReadEagerly returns a context whose reads spend additional requests to save round trips. Records
// are then read from all groups at once, instead of from a majority first. Use it if a client waits
// for records that are probably missing, because the other groups are asked for those anyway.
func ReadEagerly(ctx context.Context) context.Context {
	return context.WithValue(ctx, eagerKey{}, true)
}

// ReadsEagerly reports whether ctx comes from ReadEagerly.
func ReadsEagerly(ctx context.Context) bool { return ctx.Value(eagerKey{}) != nil }
