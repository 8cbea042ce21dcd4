package node

import (
	"sync/atomic"
	"time"

	"github.com/elliptics-registry/elliptics-registry/elliptics/wire"
)

// stats counts the executed requests for each command.
type stats struct {
	commands [maxCommand + 1]commandStats
}

// maxCommand is the highest command number with its own counters. Commands with higher numbers are
// counted at index 0.
const maxCommand = wire.CmdSend

type commandStats struct {
	successes, failures atomic.Uint64
	bytes               atomic.Uint64 // total size of request payloads
	micros              atomic.Uint64 // total time from arrival to reply, in microseconds
}

func newStats() *stats { return &stats{} }

func (s *stats) count(r *request, status wire.Status) {
	n := r.hdr.Command
	if n < 0 || n > maxCommand {
		n = 0
	}
	c := &s.commands[n]
	if status == wire.OK {
		c.successes.Add(1)
	} else {
		c.failures.Add(1)
	}
	c.bytes.Add(r.hdr.Size)
	c.micros.Add(uint64(time.Since(r.began) / time.Microsecond))
}
