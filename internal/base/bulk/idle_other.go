//go:build !unix

package bulk

import "runtime"

// queueWaiter waits at the end of the run queue, because this system cannot poll a pipe. That keeps
// the run queue short, but the runtime may notice a message up to 10 ms late.
type queueWaiter struct{}

func newIdleWaiter() (idleWaiter, error) { return queueWaiter{}, nil }

func (queueWaiter) wait()  { runtime.Gosched() }
func (queueWaiter) close() {}
