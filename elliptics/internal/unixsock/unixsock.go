// Package unixsock listens on Unix sockets and dials them. The sockets are private to the user who
// created them. Their paths may be as long as any file path, although the operating system's socket
// address holds only about a hundred bytes.
//
// The package never inspects the data that is sent.
package unixsock

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"net"
	"os"
	"path/filepath"
	"runtime"
	"strconv"
)

// maxPath is the longest path that fits into a socket address on every operating system, in bytes.
const maxPath = 103

// Dial connects to the socket at path.
func Dial(ctx context.Context, path string) (net.Conn, error) {
	short, done, err := shorten(path)
	if err != nil {
		return nil, &net.OpError{Op: "dial", Net: "unix", Err: err}
	}
	defer done()
	var d net.Dialer
	nc, err := d.DialContext(ctx, "unix", short)
	if err != nil {
		// Put the original path into the error, because the shortened path would mean nothing to
		// the user.
		if op, ok := errors.AsType[*net.OpError](err); ok {
			op.Addr = addr(path)
		}
		return nil, err
	}
	return nc, nil
}

// Listen listens at path. Only the user of this process can connect (the socket has mode 0600 from
// the start, whatever the directory allows; on Windows, the directory's permissions apply). A
// socket that a dead process left there is replaced. It fails when a process listens there, or when
// the path is something other than a socket. Close removes the socket.
func Listen(path string) (*Listener, error) {
	switch info, err := os.Lstat(path); {
	case errors.Is(err, fs.ErrNotExist):
	case err != nil:
		return nil, err
	case info.Mode().Type() != fs.ModeSocket:
		return nil, fmt.Errorf("%s exists and is not a socket", path)
	default:
		if nc, err := Dial(context.Background(), path); err == nil {
			nc.Close()
			return nil, fmt.Errorf("another process listens at %s", path)
		}
	}
	if runtime.GOOS == "windows" {
		// On Windows, a socket cannot be moved, and takes its permissions from its directory.
		if err := os.Remove(path); err != nil && !errors.Is(err, fs.ErrNotExist) {
			return nil, err
		}
		l, err := net.ListenUnix("unix", &net.UnixAddr{Name: path, Net: "unix"})
		if err != nil {
			return nil, err
		}
		l.SetUnlinkOnClose(false)
		return &Listener{UnixListener: l, path: path}, nil
	}
	// Create the socket in a directory that no other user can enter, and move it into place once
	// its mode is set.
	dir, err := os.MkdirTemp(filepath.Dir(path), ".socket-*")
	if err != nil {
		return nil, err
	}
	defer func() { _ = os.RemoveAll(dir) }()
	made := filepath.Join(dir, "s")
	short, done, err := shorten(made)
	if err != nil {
		return nil, err
	}
	defer done()
	l, err := net.ListenUnix("unix", &net.UnixAddr{Name: short, Net: "unix"})
	if err != nil {
		return nil, err
	}
	l.SetUnlinkOnClose(false)
	err = os.Chmod(made, 0o600)
	if err == nil {
		err = os.Rename(made, path)
	}
	if err != nil {
		return nil, errors.Join(err, l.Close())
	}
	return &Listener{UnixListener: l, path: path}, nil
}

// Listener is a listening socket.
type Listener struct {
	*net.UnixListener
	path string
}

// Addr returns the path that was given to Listen.
func (l *Listener) Addr() net.Addr { return addr(l.path) }

// Close stops listening and removes the socket.
func (l *Listener) Close() error {
	err := os.Remove(l.path)
	if errors.Is(err, fs.ErrNotExist) {
		err = nil
	}
	return errors.Join(l.UnixListener.Close(), err)
}

func addr(path string) net.Addr { return &net.UnixAddr{Name: path, Net: "unix"} }

// shorten returns an alternative path to the same file that fits into a socket address. The path is
// valid until the returned function done is called.
func shorten(path string) (short string, done func(), err error) {
	if len(path) <= maxPath {
		return path, func() {}, nil
	}
	dir, name := filepath.Split(path)
	if len(name) > maxPath-len("/proc/self/fd/1234567890/") {
		return "", nil, fmt.Errorf("%s: the name of a socket is too long", path)
	}
	d, err := os.Open(dir)
	if err != nil {
		return "", nil, err
	}
	short = filepath.Join("/proc/self/fd", strconv.Itoa(int(d.Fd())))
	if _, err := os.Stat(short); err == nil {
		return filepath.Join(short, name), func() { d.Close() }, nil
	}
	d.Close()
	return shortenByLink(dir, name)
}

// shortenByLink implements shorten with a symbolic link, for systems without /proc.
func shortenByLink(dir, name string) (short string, done func(), err error) {
	abs, err := filepath.Abs(dir)
	if err != nil {
		return "", nil, err
	}
	tmp, err := os.MkdirTemp("", "s")
	if err != nil {
		return "", nil, err
	}
	done = func() { _ = os.RemoveAll(tmp) }
	link := filepath.Join(tmp, "d")
	if err := os.Symlink(abs, link); err != nil {
		done()
		return "", nil, err
	}
	short = filepath.Join(link, name)
	if len(short) > maxPath {
		done()
		return "", nil, fmt.Errorf("%s: both this path and the path of the temporary directory are too long for a socket", filepath.Join(dir, name))
	}
	return short, done, nil
}
