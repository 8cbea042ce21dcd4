//go:build unix

package servecmd

import (
	"context"
	"io/fs"
	"os"
	"os/signal"
	"syscall"

	"golang.org/x/sys/unix"
)

// untilReaderExits returns a context that ends when a write finds that the reader of the standard
// output or error is gone. By default, SIGPIPE would kill the process without a shutdown.
func untilReaderExits(parent context.Context) (context.Context, context.CancelFunc) {
	ctx, cancel := context.WithCancel(parent)
	// The handler is never removed, because the shutdown and its error also write to the log.
	signals := make(chan os.Signal, 1)
	signal.Notify(signals, syscall.SIGPIPE)
	go func() {
		for {
			select {
			case <-ctx.Done():
				return
			case <-signals: // A client that disconnects causes the same signal.
				if isBrokenPipe(os.Stdout) || isBrokenPipe(os.Stderr) {
					cancel()
				}
			}
		}
	}()
	return ctx, cancel
}

func isBrokenPipe(f *os.File) bool {
	info, err := f.Stat()
	if err != nil {
		return false
	}
	if info.Mode()&(fs.ModeNamedPipe|fs.ModeSocket) == 0 {
		return false // A background job outlives its terminal.
	}
	state := []unix.PollFd{{Fd: int32(f.Fd()), Events: unix.POLLOUT}}
	_, err = unix.Poll(state, 0)
	return err == nil && state[0].Revents&(unix.POLLERR|unix.POLLHUP) != 0
}
