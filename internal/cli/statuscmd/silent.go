package statuscmd

import (
	"errors"
	"fmt"
	"net"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"time"
)

// localStatusTimeout limits the wait for a registry on this machine. Its checks take at most half
// as long.
const localStatusTimeout = 30 * time.Second

// explainSilence adds the causes to the error of a status request that has timed out, or whose
// connection was refused. dir is the registry's data directory, or "" if it has none on this
// machine.
func explainSilence(err error, dir string) error {
	if errors.Is(err, syscall.ECONNREFUSED) {
		return fmt.Errorf("%w; start the registry or its proxy, or correct the address", err)
	}
	if timeout, ok := errors.AsType[net.Error](err); !ok || !timeout.Timeout() {
		return err
	}
	if cause := diagnoseProcess("/proc", dir); cause != "" {
		return fmt.Errorf("%w; %s", err, cause)
	}
	return fmt.Errorf("%w; the registry may have reached its limit of open files, be paused or overloaded, "+
		"or be behind a firewall that drops packets; read its log", err)
}

var openFilesLimit = regexp.MustCompile(`(?m)^Max open files +(\d+)`)

// diagnoseProcess returns why the process that uses the data directory dir cannot answer, or "" if
// Linux's proc file system does not tell.
func diagnoseProcess(proc, dir string) string {
	if dir == "" {
		return ""
	}
	// An error leaves a path that matches no open file.
	dir, _ = filepath.Abs(dir)
	dir, _ = filepath.EvalSymlinks(dir)
	isData := func(descriptor string) bool {
		target, err := os.Readlink(descriptor)
		return err == nil && dir != "" && strings.HasPrefix(target, dir+"/")
	}
	processes, _ := filepath.Glob(filepath.Join(proc, "[0-9]*"))
	for _, process := range processes {
		open, _ := filepath.Glob(filepath.Join(process, "fd", "*"))
		if !slices.ContainsFunc(open, isData) {
			continue
		}
		pid := filepath.Base(process)
		if status, _ := os.ReadFile(filepath.Join(process, "status")); strings.Contains(string(status), "State:\tT") {
			return fmt.Sprintf(`process %s is paused; continue it with "kill -CONT %[1]s"`, pid)
		}
		limits, _ := os.ReadFile(filepath.Join(process, "limits"))
		match := openFilesLimit.FindSubmatch(limits)
		if match == nil {
			continue
		}
		const slack = 2 // Descriptors are opened and closed all the time.
		if limit, err := strconv.Atoi(string(match[1])); err == nil && len(open)+slack >= limit {
			return fmt.Sprintf(`process %s has reached its limit of %d open files; raise it with LimitNOFILE or "ulimit -n", and restart the registry`, pid, limit)
		}
	}
	return ""
}
