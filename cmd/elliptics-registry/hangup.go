package main

import (
	"os"
	"os/signal"
	"sync"
	"syscall"
)

// onHangup calls f for each SIGHUP until stop is called. stop waits for a running call.
// Signals that arrive during a call are coalesced into one more call.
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
