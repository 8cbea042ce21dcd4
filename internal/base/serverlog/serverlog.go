// Package serverlog sorts the messages of an http.Server by their severity.
package serverlog

import (
	"log"
	"log/slog"
	"strings"
)

// New returns the ErrorLog of an http.Server. Most of its messages are about clients' mistakes, and
// serve only for debugging.
func New(to *slog.Logger) *log.Logger { return log.New(writer{to}, "", 0) }

type writer struct{ log *slog.Logger }

func (w writer) Write(p []byte) (int, error) {
	message := strings.TrimSpace(string(p))
	cause, isAcceptError := strings.CutPrefix(message, "http: Accept error: ")
	switch {
	case isAcceptError:
		w.log.Error("cannot accept connections; check the limit of open files", "error", cause)
	case strings.HasPrefix(message, "http: panic serving "), strings.HasPrefix(message, "http2: panic serving "):
		summary, stack, _ := strings.Cut(message, "\n")
		w.log.Error("panic: this is a bug", "panic", summary, "stack", stack)
	default:
		w.log.Debug(message)
	}
	return len(p), nil
}
