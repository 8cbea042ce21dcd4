// Package stall protects a program from an output that blocks, such as a pipe whose reader has
// stopped reading.
package stall

import (
	"bytes"
	"io"
	"sync"
	"time"
)

const (
	// timeout is how long a write may take before the output counts as stalled.
	timeout = 5 * time.Second
	// maxQueued limits the lines that wait for the output, in bytes.
	maxQueued = 4 << 20
)

// Writer passes lines to an output in order. It is safe for concurrent use.
type Writer struct {
	out io.Writer

	mu      sync.Mutex
	queue   []*line   // the first line is being written
	size    int       // the bytes in queue
	began   time.Time // when the write of the first line began
	lost    int
	firstAt time.Time // when the first line was lost
}

type line struct {
	text      []byte
	result    chan error
	isAwaited bool
}

// State describes a Writer.
type State struct {
	IsStalled bool      // a write has been blocked for five seconds
	Queued    int       // the lines that wait for the output
	Lost      int       // the lines that were lost without an error from Write
	LostSince time.Time // when the first line was lost
}

// NewWriter returns a Writer for out. It has a goroutine only while lines are queued.
func NewWriter(out io.Writer) *Writer { return &Writer{out: out} }

// Write writes one line, and returns the output's error. It waits for at most five seconds, and not
// at all while the output is stalled. The line then stays queued, or is lost if 4 MiB are queued.
// Neither case is an error, because loggers print errors to an output that may be stalled too.
func (w *Writer) Write(p []byte) (int, error) {
	l, isAwaited := w.enqueue(p)
	if !isAwaited {
		return len(p), nil
	}
	if err := w.await(l); err != nil {
		return 0, err
	}
	return len(p), nil
}

func (w *Writer) enqueue(p []byte) (_ *line, isAwaited bool) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.size >= maxQueued {
		w.countLoss()
		return nil, false
	}
	l := &line{text: bytes.Clone(p), result: make(chan error, 1), isAwaited: !w.isStalled()}
	w.queue = append(w.queue, l)
	w.size += len(p)
	if len(w.queue) == 1 {
		w.began = time.Now()
		go w.drain(l)
	}
	return l, l.isAwaited
}

func (w *Writer) await(l *line) error {
	select {
	case err := <-l.result:
		return err
	case <-time.After(timeout):
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	l.isAwaited = false
	if len(l.result) > 0 {
		return <-l.result
	}
	return nil
}

// drain writes the queued lines, of which l is the first.
func (w *Writer) drain(l *line) {
	for l != nil {
		_, err := w.out.Write(l.text)
		l = w.finish(l, err)
	}
}

// finish removes a written line from the queue, and returns the next line or nil.
func (w *Writer) finish(l *line, err error) *line {
	w.mu.Lock()
	defer w.mu.Unlock()
	l.result <- err
	if err != nil && !l.isAwaited {
		w.countLoss()
	}
	w.queue[0] = nil
	w.queue = w.queue[1:]
	w.size -= len(l.text)
	w.began = time.Now()
	if len(w.queue) == 0 {
		return nil
	}
	return w.queue[0]
}

func (w *Writer) countLoss() {
	if w.lost == 0 {
		w.firstAt = time.Now()
	}
	w.lost++
}

func (w *Writer) isStalled() bool { return len(w.queue) > 0 && time.Since(w.began) >= timeout }

// State returns the current state. For a nil Writer, it returns the zero State.
func (w *Writer) State() State {
	if w == nil {
		return State{}
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	return State{IsStalled: w.isStalled(), Queued: len(w.queue), Lost: w.lost, LostSince: w.firstAt}
}
