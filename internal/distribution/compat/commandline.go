package compat

import (
	"errors"
	"os"
	"path/filepath"
	"slices"
	"strings"
)

// IsName reports whether a program has a name from Distribution's image.
func IsName(program string) bool {
	return filepath.Base(program) == "registry" || isEntrypoint(program)
}

func isEntrypoint(program string) bool { return program == "/entrypoint.sh" }

func isProgram(name string) bool { return IsName(name) || filepath.Base(name) == "elliptics-registry" }

// Arguments does the work of the entry point of Distribution's image. It takes a command line that
// includes the program, and returns the registry's arguments.
func Arguments(commandLine []string) ([]string, error) {
	args := commandLine[1:]
	switch {
	case len(args) == 0 && isEntrypoint(commandLine[0]):
		return []string{"serve"}, nil
	case len(args) == 0, strings.HasPrefix(args[0], "-"):
		return args, nil
	case isProgram(args[0]):
		return Arguments(args)
	case strings.HasSuffix(args[0], ".yml"), strings.HasSuffix(args[0], ".yaml"):
		return append([]string{"serve"}, args...), nil
	case slices.Contains([]string{"sh", "ash", "bash"}, filepath.Base(args[0])):
		return nil, errors.New(`this image has no shell; run the script in another container, and use "serve FILE" or "garbage-collect FILE" as the command`)
	}
	return args, nil
}

// RunningCommandLines returns the command lines of this program's processes in the container. A
// health check learns the server's configuration file from them, which needs no writable path.
func RunningCommandLines() (lines [][]string) {
	read := func(name string) string {
		text, _ := os.ReadFile(name) // The process may have exited.
		return string(text)
	}
	processes, _ := filepath.Glob("/proc/[0-9]*") // The pattern is valid.
	for _, dir := range processes {
		line := strings.Split(strings.TrimSuffix(read(dir+"/cmdline"), "\x00"), "\x00")
		// Containers can share their process IDs, but never their mounts.
		if isProgram(line[0]) && read(dir+"/mountinfo") == read("/proc/self/mountinfo") {
			lines = append(lines, line)
		}
	}
	return lines
}
