package observe

import (
	"fmt"
	"io"
	"log"
	"log/slog"
	"os"
	"strings"
	"time"

	"github.com/sirupsen/logrus"

	"github.com/elliptics-registry/elliptics-registry/internal/base/failure"
	"github.com/elliptics-registry/elliptics-registry/internal/base/serverlog"
	"github.com/elliptics-registry/elliptics-registry/internal/config"
	"github.com/elliptics-registry/elliptics-registry/internal/distribution/distlog"
)

// LogSection is the log section of a configuration.
type LogSection = config.Log

// Logging configures the process-wide log and returns a logger for it. Distribution's packages
// write to the standard logrus logger, so the settings are applied to that logger. As a result, two
// registries in one process share a log.
func Logging(section LogSection) (*slog.Logger, error) {
	level, err := logrus.ParseLevel(section.Level)
	if err != nil {
		return nil, fmt.Errorf("log.level: %w", err)
	}
	logrus.SetLevel(level)
	logrus.SetReportCaller(section.ReportCaller)
	logrus.SetFormatter(formatter(section))
	logrus.StandardLogger().ReplaceHooks(make(logrus.LevelHooks))
	if len(section.Fields) > 0 {
		logrus.AddHook(fieldsHook(section.Fields))
	}
	return slog.New(distlog.Handler(logrus.StandardLogger())), nil
}

// formatter returns the format selected by log.formatter.
func formatter(section LogSection) logrus.Formatter {
	switch section.Formatter {
	case "json":
		return &logrus.JSONFormatter{TimestampFormat: time.RFC3339Nano, DisableHTMLEscape: true}
	case "logstash":
		return &logrus.JSONFormatter{
			TimestampFormat: time.RFC3339Nano,
			FieldMap:        logrus.FieldMap{logrus.FieldKeyFunc: "function"},
		}
	}
	return &logrus.TextFormatter{TimestampFormat: time.RFC3339Nano}
}

// accessLogger returns the logger for the access log. It has the format and fields of the main log,
// but writes to out and ignores log.level.
func accessLogger(section LogSection, out io.Writer) *slog.Logger {
	l := logrus.New()
	l.SetOutput(out)
	l.SetFormatter(formatter(section))
	if len(section.Fields) > 0 {
		l.AddHook(fieldsHook(section.Fields))
	}
	return slog.New(distlog.Handler(l))
}

// stdout is a writer for standard output. It looks up os.Stdout on every write, so that it keeps
// working if that variable is replaced. It records failed writes in failures.
type stdout struct{ failures *failure.Table }

func (s stdout) Write(p []byte) (int, error) {
	const message = "cannot write the access log to standard output"
	n, err := os.Stdout.Write(p)
	if err != nil {
		s.failures.Fail(failure.Failure{Key: failure.Key{Class: message}, Message: message})
	} else if !s.failures.IsEmpty() {
		s.failures.Succeed(message, 0)
	}
	return n, err
}

// ServerLog is like serverlog.New, but also calls onBadCertificate when a certificate fails a TLS
// handshake.
func ServerLog(to *slog.Logger, onBadCertificate func()) *log.Logger {
	return log.New(serverMessages{serverlog.New(to), onBadCertificate}, "", 0)
}

type serverMessages struct {
	log              *log.Logger
	onBadCertificate func()
}

func (m serverMessages) Write(p []byte) (int, error) {
	message := strings.TrimSpace(string(p))
	if strings.HasPrefix(message, "http: TLS handshake error") && strings.Contains(message, "certificate") {
		m.onBadCertificate()
	}
	return m.log.Writer().Write(p)
}

// fieldsHook adds log.fields to every entry.
type fieldsHook map[string]any

func (fieldsHook) Levels() []logrus.Level { return logrus.AllLevels }

func (f fieldsHook) Fire(e *logrus.Entry) error {
	for k, v := range f {
		if _, ok := e.Data[k]; !ok {
			e.Data[k] = v
		}
	}
	return nil
}
