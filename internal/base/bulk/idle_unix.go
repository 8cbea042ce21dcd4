//go:build unix

package bulk

import (
	"fmt"
	"os"
	"runtime"
	"syscall"
)

// pipeWaiter detects an idle processor by sending itself a byte through the runtime's network
// poller. runtime.Gosched would not do, because the runtime prefers any runnable goroutine to
// polling the network.
type pipeWaiter struct{ r, w *os.File }

func newIdleWaiter() (idleWaiter, error) {
	r, w, err := os.Pipe()
	if err != nil {
		return nil, fmt.Errorf("cannot create a pipe to schedule transfers: %w; raise the limit of open files", err)
	}
	return pipeWaiter{r, w}, nil
}

func (p pipeWaiter) wait() {
	if p.roundTrip() != nil {
		runtime.Gosched() // The pipe has been closed.
	}
}

// roundTrip writes a byte to the pipe, and reads it once the poller has reported it. A plain Read
// would find the byte without consulting the poller.
func (p pipeWaiter) roundTrip() error {
	raw, err := p.r.SyscallConn()
	if err != nil {
		return err
	}
	var buffer [16]byte
	sent := false
	return raw.Read(func(fd uintptr) (done bool) {
		if sent {
			_, _ = syscall.Read(int(fd), buffer[:]) // The next round trip removes what this one leaves.
			return true
		}
		sent = true
		_, err := p.w.Write(buffer[:1])
		return err != nil
	})
}

func (p pipeWaiter) close() {
	_ = p.r.Close()
	_ = p.w.Close()
}
