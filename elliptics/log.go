package elliptics

import (
	"context"
	"errors"
	"log/slog"
	"time"

	"github.com/elliptics-registry/elliptics-registry/elliptics/wire"
)

// These are the levels of the messages that a client writes to Config.Logger. All three are below
// slog.LevelInfo, so a program's usual log contains none of these messages. The client also logs
// unreachable nodes, at slog.LevelWarn.
const (
	// LevelConnections reports each node that the client connects to.
	LevelConnections = slog.LevelInfo - 1
	// LevelFailures reports each failed request for a key. A missing record, a failed
	// compare-and-swap, and a request that its caller canceled do not count as failures.
	LevelFailures = slog.LevelInfo - 2
	// LevelRequests reports every request for a key, with its group, node, status, and duration.
	LevelRequests = slog.LevelDebug
)

// requestLog identifies a completed request in the log.
type requestLog struct {
	op    string
	key   Key
	group uint32
	route route
	began time.Time // when the request was sent; zero if it was never sent
}

// logRequest logs the result of a request. It neither allocates nor reads the clock unless the
// logger is enabled for the level of the message.
func (c *Client) logRequest(ctx context.Context, r requestLog, err error) {
	level, message := LevelRequests, "elliptics request"
	if isFailure(ctx, err) {
		level, message = LevelFailures, "elliptics request failed"
	}
	if !c.cfg.Logger.Enabled(ctx, level) {
		return
	}
	status := "ok"
	if err != nil {
		status = err.Error()
	}
	var duration time.Duration
	if !r.began.IsZero() {
		duration = time.Since(r.began)
	}
	c.cfg.Logger.LogAttrs(ctx, level, message,
		slog.String("op", r.op), slog.String("key", r.key.Short()), slog.Uint64("group", uint64(r.group)),
		slog.String("remote", r.route.name()), slog.String("status", status), slog.Duration("duration", duration))
}

// isFailure reports whether the result of a request indicates a problem with a node or with the
// connection to it.
func isFailure(ctx context.Context, err error) bool {
	if err == nil {
		return false
	}
	if status, ok := errors.AsType[wire.Status](err); ok {
		return !isRoutine(status)
	}
	return !errors.Is(ctx.Err(), context.Canceled)
}

// isRoutine reports whether a healthy node replies with this status in normal operation.
func isRoutine(status wire.Status) bool {
	switch status {
	case wire.OK, wire.ErrNotFound, wire.ErrConflict, wire.ErrTooBig:
		return true
	}
	return false
}
