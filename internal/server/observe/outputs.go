package observe

import (
	"context"
	"fmt"
	"io"
	"log/slog"
	"os"
	"sync/atomic"
	"time"

	"github.com/sirupsen/logrus"

	"github.com/elliptics-registry/elliptics-registry/internal/base/failure"
	"github.com/elliptics-registry/elliptics-registry/internal/base/problem"
	"github.com/elliptics-registry/elliptics-registry/internal/base/stall"
	"github.com/elliptics-registry/elliptics-registry/internal/config"
)

var logStalled = problem.Define("log-stalled", problem.Warning)

// mainLog is the output of the process-wide log. It is nil until SetLogOutput is called.
var mainLog atomic.Pointer[stall.Writer]

// SetLogOutput sends the process-wide log to out. If out blocks, requests continue, and the status
// reports it.
func SetLogOutput(out io.Writer) {
	guarded := stall.NewWriter(out)
	mainLog.Store(guarded)
	logrus.SetOutput(guarded)
}

// LogOutputs watches the outputs of the main log, the access log, and the audit log.
type LogOutputs struct {
	// AccessLog writes the access log. It is nil if that log is disabled.
	AccessLog Observer
	// Terminal is the access log if that is the summary, and otherwise nil.
	Terminal *Terminal

	accessGuard *stall.Writer // queues the access log; nil if its output cannot block
	auditGuard  *stall.Writer // queues the audit log; nil without one
}

// NewLogOutputs opens the access log, which records its failed writes in failures.
func NewLogOutputs(section config.Log, auditGuard *stall.Writer, failures *failure.Table) *LogOutputs {
	l := &LogOutputs{auditGuard: auditGuard}
	if section.AccessLog.Disabled {
		return l
	}
	var out io.Writer = stdout{failures}
	if section.AccessLog.Formatter == config.AccessLogSummary {
		l.accessGuard = stall.NewWriter(out)
		l.Terminal = NewTerminal(l.accessGuard)
		l.AccessLog = l.Terminal
		return l
	}
	// The full log is guarded only on a pipe or a socket, because that costs a goroutine switch for
	// each request.
	if info, err := os.Stdout.Stat(); err == nil && info.Mode()&(os.ModeNamedPipe|os.ModeSocket) != 0 {
		l.accessGuard = stall.NewWriter(out)
		out = l.accessGuard
	}
	l.AccessLog = AccessLog{accessLogger(section, out)}
	return l
}

const auditLogName = "audit log"

func (l *LogOutputs) states() map[string]stall.State {
	return map[string]stall.State{"log": mainLog.Load().State(), "access log": l.accessGuard.State(), auditLogName: l.auditGuard.State()}
}

// Problems reports the logs whose output blocks, and the lines that they have lost.
func (l *LogOutputs) Problems(context.Context) (list []problem.Problem, _ error) {
	for name, state := range l.states() {
		if state.IsStalled {
			list = append(list, logStalled.New(fmt.Sprintf("The output of the %s is blocked. Lines that wait in memory: %d", name, state.Queued),
				"Repair the program that reads the output, such as a log shipper, or the disk of the file. A restart of the registry would lose the waiting lines."))
		}
		if state.Lost == 0 {
			continue
		}
		since := state.LostSince.UTC().Format(time.RFC3339)
		p := logStalled.New(fmt.Sprintf("The %s has a gap, because its output was blocked. Lines lost since %s: %d", name, since, state.Lost),
			"These lines cannot be recovered.")
		if name == auditLogName {
			list = append(list, p.Dismissible(fmt.Sprint(since, state.Lost)))
		} else {
			list = append(list, p.AsNotice())
		}
	}
	return list, nil
}

// LogLostLines leaves a trace of the losses that end with this process.
func (l *LogOutputs) LogLostLines(log *slog.Logger) {
	for name, state := range l.states() {
		if state.IsStalled || state.Lost > 0 {
			log.Error("lines of a log are lost, because its output was blocked", "log", name, "lines", state.Queued+state.Lost)
		}
	}
}
