package local

import (
	"context"
	"errors"
	"log/slog"

	"github.com/sirupsen/logrus"
	"github.com/spf13/cobra"

	"github.com/elliptics-registry/elliptics-registry/internal/cli"
	"github.com/elliptics-registry/elliptics-registry/internal/server/observe"
)

// LogFormat is the value of --log-format. If the value is empty, the configuration decides.
type LogFormat string

// LogFormatFlag is the name of the flag that sets a LogFormat.
const LogFormatFlag = "log-format"

// Add defines --log-format for all commands.
func (f *LogFormat) Add(root *cobra.Command) {
	root.PersistentFlags().Var(f, LogFormatFlag, "`format` of the log: text or json (default: log.formatter of the configuration, or text)")
	cli.OfferValues(root, LogFormatFlag, "text", "json")
}

// Set implements pflag.Value.
func (f *LogFormat) Set(s string) error {
	if s != "text" && s != "json" {
		return errors.New("expected text or json")
	}
	*f = LogFormat(s)
	return nil
}

func (f *LogFormat) String() string { return string(*f) }

// Type is the name of the value in help texts.
func (*LogFormat) Type() string { return "format" }

// StartLog sets up logging to the command's standard error, according to the flags and the log
// section of the configuration.
func StartLog(cmd *cobra.Command, section observe.LogSection) (*slog.Logger, error) {
	if f := cmd.Flag(LogFormatFlag); f != nil && f.Changed {
		section.Formatter = f.Value.String()
	}
	log, err := observe.Logging(section)
	if err != nil {
		return nil, cli.UsageError{Err: err}
	}
	logrus.SetOutput(cmd.ErrOrStderr())
	slog.SetDefault(log)
	return log, nil
}

// StartToolLog is like StartLog, but omits informational messages. It is for all commands except
// the servers, "serve" and "node".
func StartToolLog(cmd *cobra.Command, section observe.LogSection) (*slog.Logger, error) {
	if section.Level == "info" {
		section.Level = "warn"
	}
	return StartLog(cmd, section)
}

// errorsOnly is a log handler that discards all messages below the error level.
type errorsOnly struct{ slog.Handler }

func (h errorsOnly) Enabled(ctx context.Context, level slog.Level) bool {
	return level >= slog.LevelError && h.Handler.Enabled(ctx, level)
}

func (h errorsOnly) WithAttrs(attrs []slog.Attr) slog.Handler {
	return errorsOnly{h.Handler.WithAttrs(attrs)}
}
func (h errorsOnly) WithGroup(name string) slog.Handler { return errorsOnly{h.Handler.WithGroup(name)} }
