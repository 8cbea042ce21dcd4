package server

import (
	"context"
	"log/slog"

	"github.com/elliptics-registry/elliptics-registry/internal/config"
)

// Warnings returns the warnings that a start would log about configured files,
// such as an expired certificate.
func Warnings(s *config.Settings) []string {
	var w warnings
	log := slog.New(&w)
	_, _ = newHostParts(s, log) // Check reports the errors
	_, _ = tlsConfig(s.Config, log, func(string, func() error) {})
	return w.messages
}

// warnings is a slog.Handler that collects messages.
type warnings struct{ messages []string }

func (*warnings) Enabled(_ context.Context, level slog.Level) bool { return level >= slog.LevelWarn }

func (w *warnings) Handle(_ context.Context, r slog.Record) error {
	w.messages = append(w.messages, r.Message)
	return nil
}

func (w *warnings) WithAttrs([]slog.Attr) slog.Handler { return w }
func (w *warnings) WithGroup(string) slog.Handler      { return w }
