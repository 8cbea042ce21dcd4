//go:build !unix

package scanner

import "os/exec"

// killChildrenToo does nothing on this system, which has no process groups with which to kill the
// children of a command.
func killChildrenToo(*exec.Cmd) {}
