package failure

import (
	"context"
	"errors"
	"log/slog"
	"slices"
	"strings"
	"unicode"
)

// maxMessage limits the length of a logged message in a Table, in bytes.
const maxMessage = 500

// Counting returns a logger that writes to log, and records each error in the table. It records
// only the message, because attributes can hold text from clients.
//
// It skips the errors of canceled work. It also skips the errors of requests, which have the
// attribute "path", because the response tells better whether a request has failed.
func Counting(log *slog.Logger, table *Table) *slog.Logger {
	return slog.New(handler{next: log.Handler(), table: table})
}

// Uncounted returns a logger like log whose errors are not recorded. It is for errors that have a
// problem of their own, which ends as soon as their cause ends.
func Uncounted(log *slog.Logger) *slog.Logger {
	if h, ok := log.Handler().(handler); ok {
		return slog.New(h.next)
	}
	return log
}

// Resolve ends the entry of an error that was written to log with this message. It does nothing
// unless log is from Counting.
func Resolve(log *slog.Logger, message string) {
	if h, ok := log.Handler().(handler); ok {
		h.table.Succeed(logged(message).Class, 0)
	}
}

// logged returns the failure for a message. Messages that differ only in numbers count together.
func logged(message string) Failure {
	message = strings.Clone(message[:min(len(message), maxMessage)])
	class := strings.Join(strings.FieldsFunc(message, unicode.IsDigit), "")
	return Failure{Key: Key{Class: class}, Message: message}
}

type handler struct {
	next  slog.Handler
	table *Table
}

// Enabled is true for all errors, so that the log level cannot hide them from the table.
func (h handler) Enabled(ctx context.Context, level slog.Level) bool {
	return level >= slog.LevelError || h.next.Enabled(ctx, level)
}

func (h handler) Handle(ctx context.Context, r slog.Record) error {
	if r.Level < slog.LevelError {
		return h.next.Handle(ctx, r)
	}
	counts := !errors.Is(ctx.Err(), context.Canceled)
	for a := range r.Attrs {
		counts = counts && !exempts(a)
	}
	if counts {
		h.table.Fail(logged(r.Message))
	}
	if !h.next.Enabled(ctx, r.Level) {
		return nil
	}
	return h.next.Handle(ctx, r)
}

// exempts reports whether an attribute marks the error of a request or of canceled work.
func exempts(a slog.Attr) bool {
	if a.Key != "error" {
		return a.Key == "path"
	}
	err, _ := a.Value.Any().(error)
	return errors.Is(err, context.Canceled)
}

func (h handler) WithAttrs(attrs []slog.Attr) slog.Handler {
	next := h.next.WithAttrs(attrs)
	if slices.ContainsFunc(attrs, exempts) {
		return next
	}
	return handler{next: next, table: h.table}
}

func (h handler) WithGroup(name string) slog.Handler {
	return handler{next: h.next.WithGroup(name), table: h.table}
}
