// Package ready decides whether the registry can serve. It answers the health checks, and provides
// the checks that refuse requests while it cannot.
//
// A stale read is one that a cluster member answers from its local data while it has no quorum.
package ready
