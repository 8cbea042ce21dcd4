// Package systemd integrates the registry with a service manager such as systemd: socket activation
// and notifications (sd_notify). Without a service manager its functions do nothing.
package systemd

import (
	"fmt"
	"net"
	"os"
	"strings"
	"sync"
	"time"

	"github.com/coreos/go-systemd/v22/activation"
	"github.com/coreos/go-systemd/v22/daemon"
)

// passedFiles stay open, so that a server can start again after it has closed its listener.
var passedFiles = sync.OnceValue(func() []*os.File { return activation.Files(true) })

// Listener returns the listening socket passed by the service manager (socket activation), or nil
// if there is none. It is an error if several sockets are passed, because the registry could not
// tell them apart.
func Listener() (net.Listener, error) {
	var found []net.Listener
	for _, f := range passedFiles() {
		ln, err := net.FileListener(f)
		if err != nil {
			closeAll(found)
			return nil, fmt.Errorf("socket activation: %s is not a listening stream socket: %w", f.Name(), err)
		}
		found = append(found, ln)
	}
	switch len(found) {
	case 0:
		return nil, nil
	case 1:
		return found[0], nil
	}
	closeAll(found)
	return nil, fmt.Errorf("socket activation: %d sockets were handed over; expected one ListenStream=", len(found))
}

func closeAll(list []net.Listener) {
	for _, ln := range list {
		_ = ln.Close()
	}
}

// Ready notifies the service manager that the service is ready, with a line for `systemctl status`.
func Ready(status string) error { return notify(daemon.SdNotifyReady, "STATUS="+status) }

// Starting tells the service manager that a long start is still making progress, and asks it to
// extend the startup timeout by extendTimeoutBy. status is the line that `systemctl status` shows.
func Starting(status string, extendTimeoutBy time.Duration) error {
	return notify(fmt.Sprintf("EXTEND_TIMEOUT_USEC=%d", extendTimeoutBy.Microseconds()), "STATUS="+status)
}

// Reloading notifies the service manager that the service is reloading its files. Call Ready
// afterwards.
func Reloading() error {
	return notify(daemon.SdNotifyReloading, daemon.SdNotifyMonotonicUsec())
}

// Stopping notifies the service manager that the service is stopping.
func Stopping(status string) error { return notify(daemon.SdNotifyStopping, "STATUS="+status) }

// notify sends the fields to NOTIFY_SOCKET, if it is set.
func notify(fields ...string) error {
	for i, f := range fields {
		fields[i] = strings.ReplaceAll(strings.TrimSpace(f), "\n", " ") // fields are separated by newlines
	}
	if _, err := daemon.SdNotify(false, strings.Join(fields, "\n")); err != nil {
		return fmt.Errorf("cannot notify the service manager (NOTIFY_SOCKET): %w", err)
	}
	return nil
}
