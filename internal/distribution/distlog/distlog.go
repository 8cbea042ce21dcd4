// Package distlog forwards slog records to logrus, which Distribution uses, so that a process has a
// single log. It does not change the configuration of slog or logrus.
package distlog

import (
	"context"
	"log/slog"

	"github.com/sirupsen/logrus"
)

// Handler returns a slog handler that writes to a logrus logger, with the level and format of that
// logger.
func Handler(logger *logrus.Logger) slog.Handler { return handler{logger: logger} }

type handler struct {
	logger *logrus.Logger
	fields logrus.Fields
	prefix string // the names passed to WithGroup, each followed by a dot
}

func logrusLevel(l slog.Level) logrus.Level {
	switch {
	case l >= slog.LevelError:
		return logrus.ErrorLevel
	case l >= slog.LevelWarn:
		return logrus.WarnLevel
	case l >= slog.LevelInfo:
		return logrus.InfoLevel
	}
	return logrus.DebugLevel
}

func (h handler) Enabled(_ context.Context, l slog.Level) bool {
	return h.logger.IsLevelEnabled(logrusLevel(l))
}

func (h handler) Handle(ctx context.Context, r slog.Record) error {
	attrs := make([]slog.Attr, 0, r.NumAttrs())
	r.Attrs(func(a slog.Attr) bool {
		attrs = append(attrs, a)
		return true
	})
	e := logrus.NewEntry(h.logger).WithContext(ctx).WithTime(r.Time).WithFields(h.with(attrs))
	e.Log(logrusLevel(r.Level), r.Message)
	return nil
}

func (h handler) with(attrs []slog.Attr) logrus.Fields {
	fields := make(logrus.Fields, len(h.fields)+len(attrs))
	for k, v := range h.fields {
		fields[k] = v
	}
	for _, a := range attrs {
		v := a.Value.Resolve()
		if v.Kind() == slog.KindDuration {
			v = slog.StringValue(v.Duration().String()) // JSON would encode the duration as nanoseconds
		}
		fields[h.prefix+a.Key] = v.Any()
	}
	return fields
}

func (h handler) WithAttrs(attrs []slog.Attr) slog.Handler {
	h.fields = h.with(attrs)
	return h
}

func (h handler) WithGroup(name string) slog.Handler {
	h.prefix += name + "."
	return h
}
