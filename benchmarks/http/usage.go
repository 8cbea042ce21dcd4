package main

import (
	"bytes"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"strconv"
	"strings"
)

// usage measures the resources that the processes of a server use between the calls of Begin and
// End.
type usage struct {
	server *server

	before, after counters
	err           error
}

type counters struct {
	cpu           float64 // seconds of user and system time
	read, written uint64  // bytes read and written, on files and sockets
	requests      int64   // requests to the storage, if relays count them
	resident      int64   // current RSS, in bytes
	anonymous     int64   // the part of the RSS that no file backs, in bytes
	peak          int64   // peak RSS, in bytes
}

// Begin starts the measurement.
func (u *usage) Begin() {
	for _, p := range u.server.processes {
		// Writing 5 to clear_refs resets the peak RSS, if the kernel allows it.
		_ = os.WriteFile(fmt.Sprintf("/proc/%d/clear_refs", p.cmd.Process.Pid), []byte("5"), 0)
	}
	u.before, u.err = u.server.counters()
}

// End stops the measurement.
func (u *usage) End() {
	var err error
	u.after, err = u.server.counters()
	u.err = errors.Join(u.err, err)
}

// counters adds up the resource counters of the server's processes. For the peak RSS, it takes the
// maximum instead of the sum, because in production each cluster member has its own machine.
func (s *server) counters() (sum counters, err error) {
	for _, p := range s.processes {
		c, e := processCounters(p.cmd.Process.Pid)
		err = errors.Join(err, e)
		sum.cpu += c.cpu
		sum.read += c.read
		sum.written += c.written
		sum.resident += c.resident
		sum.anonymous += c.anonymous
		sum.peak = max(sum.peak, c.peak)
	}
	for _, r := range s.relays {
		sum.requests += r.requests.Load()
	}
	return sum, err
}

// ticks is the number of units of CPU time per second in /proc: always 100 on Linux.
const ticks = 100

func processCounters(pid int) (c counters, err error) {
	stat, err := os.ReadFile(fmt.Sprintf("/proc/%d/stat", pid))
	if err != nil {
		return c, err
	}
	// The process name in parentheses may contain any characters. utime and stime are the 12th and
	// 13th fields after the name.
	fields := bytes.Fields(stat[bytes.LastIndexByte(stat, ')')+1:])
	if len(fields) < 13 {
		return c, fmt.Errorf("/proc/%d/stat has too few fields: %q", pid, stat)
	}
	for _, f := range fields[11:13] {
		n, err := strconv.ParseUint(string(f), 10, 64)
		if err != nil {
			return c, err
		}
		c.cpu += float64(n) / ticks
	}
	status, err := numbers(pid, "status")
	if err != nil {
		return c, err
	}
	c.resident, c.peak = int64(status["VmRSS"])<<10, int64(status["VmHWM"])<<10
	c.anonymous = int64(status["RssAnon"]) << 10
	io, err := numbers(pid, "io")
	if errors.Is(err, fs.ErrPermission) {
		return c, nil
	}
	c.read, c.written = io["rchar"], io["wchar"]
	return c, err
}

// numbers returns the values of the lines "name: number" in a file in /proc.
func numbers(pid int, file string) (map[string]uint64, error) {
	text, err := os.ReadFile(fmt.Sprintf("/proc/%d/%s", pid, file))
	if err != nil {
		return nil, err
	}
	found := map[string]uint64{}
	for line := range strings.Lines(string(text)) {
		name, value, _ := strings.Cut(line, ":")
		value, _, _ = strings.Cut(strings.TrimSpace(value), " ")
		if n, err := strconv.ParseUint(value, 10, 64); err == nil {
			found[name] = n
		}
	}
	return found, nil
}
