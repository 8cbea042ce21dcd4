package kvtest

import (
	"runtime"
	"sync"
)

// UseLargeStacks makes new goroutines start with a stack of 16 KiB. Call it from TestMain. Tests on
// in-memory stores start so many short-lived goroutines that growing their stacks takes a tenth of
// the CPU time.
//
// The runtime has no setting for the initial size, but derives it from the average stack usage at
// the last garbage collection. UseLargeStacks therefore starts goroutines that block forever on a
// deep stack. A check for leaked goroutines must ignore them, for example with
// goleak.IgnoreCurrent.
func UseLargeStacks() {
	var started sync.WaitGroup
	for range 200 { // enough goroutines to dominate the average stack usage
		started.Add(1)
		go blockOnDeepStack(&started)
	}
	started.Wait()
	runtime.GC()
}

func blockOnDeepStack(started *sync.WaitGroup) {
	var frame [14 << 10]byte
	started.Done()
	<-make(chan struct{})
	runtime.KeepAlive(&frame)
}
