package claim

import (
	"errors"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"syscall"
)

func thisProcess() Process {
	// Without /proc, the fields stay empty, and only a challenge finds this process.
	boot, _ := os.ReadFile("/proc/sys/kernel/random/boot_id")
	namespace, _ := os.Readlink("/proc/self/ns/pid")
	_, started := readStat("/proc/self")
	return Process{PID: os.Getpid(), Namespace: namespace, Boot: strings.TrimSpace(string(boot)), Started: started}
}

// readStat returns the state and the start time of the process with the given directory in /proc,
// or empty strings.
func readStat(dir string) (state, started string) {
	text, _ := os.ReadFile(filepath.Join(dir, "stat"))
	// The fields follow the program's name, which is in parentheses and may contain any character.
	fields := strings.Fields(string(text[strings.LastIndexByte(string(text), ')')+1:]))
	const startedField = 19
	if len(fields) <= startedField {
		return "", ""
	}
	return fields[0], fields[startedField]
}

func (p Process) sharesKernel(other Process) bool { return p.Boot != "" && p.Boot == other.Boot }

// hasExited reports whether the process self can prove that p has ended.
func (p Process) hasExited(self Process) bool {
	if !p.sharesKernel(self) || p.Namespace == "" || p.Namespace != self.Namespace {
		return false
	}
	return errors.Is(syscall.Kill(p.PID, 0), syscall.ESRCH)
}

// visiblePaths returns the paths at which the process self may find a file of o's directory, as o
// sees it. It returns none unless o is running and visible, which includes containers of this host.
func (o Owner) visiblePaths(self Process, name string) []string {
	if !o.sharesKernel(self) {
		return nil
	}
	dirs, _ := filepath.Glob("/proc/[0-9]*") // The pattern is valid.
	for _, dir := range dirs {
		const zombie = "Z"
		state, started := readStat(dir)
		if started == o.Started && state != zombie && innermostPID(dir) == o.PID {
			// Only the process's own user may look into its mount namespace.
			return []string{filepath.Join(dir, "root", o.path(name)), o.path(name)}
		}
	}
	return nil
}

// innermostPID returns the ID that a process has in its own PID namespace, or 0.
func innermostPID(dir string) int {
	status, _ := os.ReadFile(filepath.Join(dir, "status"))
	for line := range strings.Lines(string(status)) {
		if strings.HasPrefix(line, "NSpid:") {
			ids := strings.Fields(line)
			pid, _ := strconv.Atoi(ids[len(ids)-1])
			return pid
		}
	}
	return 0
}
