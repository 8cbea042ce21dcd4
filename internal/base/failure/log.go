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

// Counting returns a logger that writes to log, and records each error in the table errs. It
// records only the message, because attributes can hold text from clients.
//
// It skips the errors of canceled work. It also skips the errors of requests, which have the
// attribute "path", because the response tells better whether a request has failed.
//
// A warning reports a failure too if its attribute "error" holds an error. It is recorded in the
// table warnings, unless it has one of the attributes in explained.
func Counting(log *slog.Logger, errs, warnings *Table) *slog.Logger {
	return slog.New(handler{next: log.Handler(), errs: errs, warnings: warnings})
}

// explained lists the attributes of warnings that do not count. They name a peer, which can be any
// client, or a subject whose own problem ends as soon as the subject works again.
var explained = []string{"remote", "task", "issuer"}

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
		h.errs.Succeed(logged(message).Class, 0)
	}
}

// logged returns the failure for a message. Messages that differ only in numbers count together.
func logged(message string) Failure {
	message = strings.Clone(message[:min(len(message), maxMessage)])
	class := strings.Join(strings.FieldsFunc(message, unicode.IsDigit), "")
	return Failure{Key: Key{Class: class}, Message: message}
}

type handler struct {
	next     slog.Handler
	errs     *Table
	warnings *Table // nil if the logger has an attribute that is in explained
}

// Enabled is true for all errors and warnings, so that the log level cannot hide them.
func (h handler) Enabled(ctx context.Context, level slog.Level) bool {
	return level >= slog.LevelWarn || h.next.Enabled(ctx, level)
}

func (h handler) Handle(ctx context.Context, r slog.Record) error {
	if r.Level < slog.LevelWarn {
		return h.next.Handle(ctx, r)
	}
	attrs := slices.Collect(r.Attrs)
	switch {
	case errors.Is(ctx.Err(), context.Canceled), slices.ContainsFunc(attrs, exempts):
	case r.Level >= slog.LevelError:
		h.errs.Fail(logged(r.Message))
	case h.warnings != nil && slices.ContainsFunc(attrs, isError) && !slices.ContainsFunc(attrs, explains):
		h.warnings.Fail(logged(r.Message))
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

func explains(a slog.Attr) bool { return slices.Contains(explained, a.Key) }

func isError(a slog.Attr) bool {
	_, ok := a.Value.Any().(error)
	return ok && a.Key == "error"
}

func (h handler) WithAttrs(attrs []slog.Attr) slog.Handler {
	h.next = h.next.WithAttrs(attrs)
	if slices.ContainsFunc(attrs, exempts) {
		return h.next
	}
	if slices.ContainsFunc(attrs, explains) {
		h.warnings = nil
	}
	return h
}

func (h handler) WithGroup(name string) slog.Handler {
	h.next = h.next.WithGroup(name)
	return h
}
