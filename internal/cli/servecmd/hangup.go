package servecmd

import (
	"os"
	"os/signal"
	"sync"
	"syscall"
)

// onHangup calls f for each SIGHUP, until the returned function is called. That function waits for
// a call of f that is in progress. Signals that arrive during a call of f are coalesced into one
// more call.
func onHangup(f func()) (stop func()) {
	signals := make(chan os.Signal, 1)
	signal.Notify(signals, syscall.SIGHUP)
	end := make(chan struct{})
	var running sync.WaitGroup
	running.Go(func() {
		for {
			select {
			case <-signals:
				f()
			case <-end:
				return
			}
		}
	})
	return func() {
		signal.Stop(signals)
		close(end)
		running.Wait()
	}
}
