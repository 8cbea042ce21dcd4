//go:build unix

package servecmd

import (
	"context"
	"io"
	"os"
	"os/signal"
	"syscall"
	"time"

	"golang.org/x/sys/unix"
)

// isDetached is true under nohup, and in a script's background job. Such a job shares the script's
// process group, so only its ignored SIGINT reveals it. The value must be read before any signal
// handler is installed.
var isDetached = signal.Ignored(syscall.SIGHUP) || signal.Ignored(syscall.SIGINT)

const terminalPollInterval = 250 * time.Millisecond

// untilTerminalCloses returns a context that ends when the terminal at out closes while the process
// is its foreground job.
//
// SIGHUP cannot show that, because shells also send it to their background jobs, and people send it
// to reload. A closed terminal no longer names its foreground job, so the terminal is polled.
func untilTerminalCloses(parent context.Context, out io.Writer) (context.Context, context.CancelFunc) {
	ctx, cancel := context.WithCancel(parent)
	terminal, isFile := out.(*os.File)
	if !isFile || isDetached {
		return ctx, cancel
	}
	wasForeground, err := isForeground(terminal)
	if err != nil { // The output is not the controlling terminal.
		return ctx, cancel
	}
	go func() {
		ticker := time.NewTicker(terminalPollInterval)
		defer ticker.Stop()
		resumed := make(chan os.Signal, 1) // The shell's command "bg" must take effect at once.
		signal.Notify(resumed, syscall.SIGCONT)
		defer signal.Stop(resumed)
		for {
			select {
			case <-ctx.Done():
				return
			case <-ticker.C:
			case <-resumed:
			}
			foreground, err := isForeground(terminal)
			if err != nil {
				break
			}
			wasForeground = foreground
		}
		if wasForeground {
			cancel()
		}
	}()
	return ctx, cancel
}

// isForeground reports whether the process is the foreground job of its controlling terminal. It
// fails for any other file, and for a closed terminal.
func isForeground(terminal *os.File) (bool, error) {
	foreground, err := unix.IoctlGetInt(int(terminal.Fd()), unix.TIOCGPGRP)
	if err != nil {
		return false, err
	}
	own, err := unix.Getpgid(0)
	return foreground == own, err
}
