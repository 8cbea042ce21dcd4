package server

import (
	"context"
	"fmt"
	"io"
	"os"
	"sync/atomic"
	"time"

	"github.com/sirupsen/logrus"

	"github.com/elliptics-registry/elliptics-registry/internal/base/problem"
	"github.com/elliptics-registry/elliptics-registry/internal/base/stall"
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

// accessOutput returns the output of the access log. It guards only a pipe or a socket, because a
// guard costs a goroutine switch for each request.
func (s *Server) accessOutput() io.Writer {
	out := stdout{s.failures.logged}
	if info, err := os.Stdout.Stat(); err != nil || info.Mode()&(os.ModeNamedPipe|os.ModeSocket) == 0 {
		return out
	}
	s.accessGuard = stall.NewWriter(out)
	return s.accessGuard
}

const auditLogName = "audit log"

func (s *Server) logStates() map[string]stall.State {
	return map[string]stall.State{"log": mainLog.Load().State(), "access log": s.accessGuard.State(), auditLogName: s.auditGuard.State()}
}

// logProblems reports the logs whose output blocks, and the lines that they have lost.
func (s *Server) logProblems(context.Context) (list []problem.Problem, _ error) {
	for name, state := range s.logStates() {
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

// logLostLines leaves a trace of the losses that end with this process.
func (s *Server) logLostLines() {
	for name, state := range s.logStates() {
		if state.IsStalled || state.Lost > 0 {
			s.log.Error("lines of a log are lost, because its output was blocked", "log", name, "lines", state.Queued+state.Lost)
		}
	}
}
