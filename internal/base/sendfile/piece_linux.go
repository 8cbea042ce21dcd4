package sendfile

import (
	"errors"
	"os"
	"sync"
	"syscall"

	"golang.org/x/sys/unix"
)

// Piece is a verified range of a Content. It holds no file, buffer, or pipe while it waits.
type Piece struct {
	file      File
	verdict   verdict
	pos, left int64
}

// Len returns the number of bytes that have yet to be sent.
func (p *Piece) Len() int64 { return p.left }

// SendTo sends as much of the piece as the socket takes at once. If bytes remain, it waits until
// the socket has room again, but does not send them, so that the caller can let other work go
// first.
//
// It returns the number of bytes that were sent, also with ErrDeclined or an error of the socket.
func (p *Piece) SendTo(socket syscall.RawConn) (int64, error) {
	before := p.left
	var failure error
	hasWaited := false
	err := socket.Write(func(fd uintptr) (done bool) {
		if hasWaited {
			return true
		}
		for p.left > 0 && failure == nil {
			failure = p.attempt(int(fd))
		}
		if !errors.Is(failure, unix.EAGAIN) {
			return true
		}
		failure = nil
		hasWaited = true
		return false
	})
	sent := before - p.left
	bytesSent.Add(sent)
	if failure != nil {
		return sent, failure
	}
	return sent, err
}

// afterCacheCheck lets tests change a file at the worst moment.
var afterCacheCheck = func() {}

// attempt pins the next pages in a pipe, checks the verdict, and passes the pages to the socket. It
// fails with EAGAIN if the socket is full.
func (p *Piece) attempt(socket int) error {
	pipe, err := getPipe()
	if err != nil {
		return ErrDeclined
	}
	defer pipe.release()
	isIntact := false
	p.file.WithFile(func(fd uintptr, _ int64) {
		if !isCached(fd, p.pos, p.left) {
			return
		}
		afterCacheCheck()
		isIntact = pipe.fill(fd, p.pos, p.left) && p.verdict.hasWitness(fd)
	})
	now, err := currentEpoch()
	if err != nil {
		return ErrDeclined
	}
	if !isIntact || !p.verdict.holdsIn(now) {
		return ErrDeclined
	}
	n, err := pipe.drain(socket)
	p.pos += n
	p.left -= n
	if err == nil || errors.Is(err, unix.EAGAIN) || errors.Is(err, unix.EPIPE) || errors.Is(err, unix.ECONNRESET) {
		return err
	}
	return ErrDeclined // A seccomp profile may deny splice. An ordinary write finds a broken socket.
}

// pipe holds references to pages.
type pipe struct {
	reader, writer int
	length         int64 // in bytes
}

// idlePipes has empty pipes. An attempt never waits, so few pipes are in use at once. Linux limits
// the pipes of a user to 64 MiB by default.
var idlePipes = make(chan *pipe, 8)

func getPipe() (*pipe, error) {
	select {
	case p := <-idlePipes:
		return p, nil
	default:
	}
	var ends [2]int
	if err := unix.Pipe2(ends[:], unix.O_CLOEXEC|unix.O_NONBLOCK); err != nil {
		return nil, err
	}
	_, _ = unix.FcntlInt(uintptr(ends[0]), unix.F_SETPIPE_SZ, MaxPiece) // A small pipe only needs more attempts.
	return &pipe{reader: ends[0], writer: ends[1]}, nil
}

// fill puts up to n bytes of a file into the empty pipe, and reports whether it has got any.
func (p *pipe) fill(file uintptr, pos, n int64) bool {
	filled, _ := unix.Sendfile(p.writer, int(file), &pos, int(n)) // The caller's own read reports an error.
	p.length = int64(max(filled, 0))
	return p.length > 0
}

// splice lets tests deny the system call.
var splice = unix.Splice

// drain moves the pipe's bytes to a descriptor until it is empty or an error occurs.
func (p *pipe) drain(to int) (moved int64, err error) {
	for p.length > 0 {
		n, err := splice(p.reader, nil, to, nil, int(p.length), unix.SPLICE_F_NONBLOCK)
		if errors.Is(err, unix.EINTR) {
			continue
		}
		if err != nil {
			return moved, os.NewSyscallError("splice", err)
		}
		p.length -= n
		moved += n
	}
	return moved, nil
}

var null = struct {
	mu sync.Mutex
	fd int
}{fd: -1}

// nullDevice is negative while it cannot be opened. Pipes with unsent bytes are then closed.
func nullDevice() int {
	null.mu.Lock()
	defer null.mu.Unlock()
	if null.fd < 0 {
		null.fd, _ = unix.Open(os.DevNull, unix.O_WRONLY|unix.O_CLOEXEC, 0)
	}
	return null.fd
}

// release discards the unsent bytes, and keeps the pipe for another attempt.
func (p *pipe) release() {
	if _, err := p.drain(nullDevice()); err == nil {
		select {
		case idlePipes <- p:
			return
		default:
		}
	}
	_ = unix.Close(p.reader)
	_ = unix.Close(p.writer)
}
