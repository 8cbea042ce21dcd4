//go:build !linux

package claim

import "os"

// Outside Linux, only a challenge finds another process.

func thisProcess() Process { return Process{PID: os.Getpid()} }

func (Process) hasExited(Process) bool { return false }

func (Owner) visiblePaths(Process, string) []string { return nil }
