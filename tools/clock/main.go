// Command clock lets programs run with a shifted wall clock. It writes an overlay of Go's package
// time to a directory, and prints the file name to pass to -overlay:
//
//	go build -overlay "$(go -C tools/clock run . "$PWD/clock")" ./cmd/elliptics-registry
//	CLOCK_OFFSET=-5m ./elliptics-registry serve
//
// This runs the tests, and the programs that they build, a year ahead:
//
//	export GOFLAGS="-overlay=$(go -C tools/clock run . "$PWD/clock")"
//	CLOCK_OFFSET=8760h ELLIPTICS_TEST_LONG=1 go test -tags full -count 1 ./...
//
// CLOCK_OFFSET is a duration, such as "8760h". The monotonic clock, and so all timeouts, are
// unaffected, as are file times.
package main

import (
	"encoding/json"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
)

// reading is the line in package time where Now reads the clock.
const reading = "\tsec, nsec, mono := runtimeNow()\n"

// offset is the source file that the overlay adds to package time.
const offset = `package time

import "syscall"

var clockOffset = func() Duration {
	s, ok := syscall.Getenv("CLOCK_OFFSET")
	if !ok {
		return 0
	}
	d, err := ParseDuration(s)
	if err != nil {
		panic("CLOCK_OFFSET: " + err.Error())
	}
	return d
}()

func shift(sec int64, nsec int32) (int64, int32) {
	if clockOffset == 0 || runtimeIsBubbled() {
		return sec, nsec
	}
	n := int64(nsec) + int64(clockOffset%Second)
	sec += int64(clockOffset / Second)
	if n < 0 {
		return sec - 1, int32(n + 1e9)
	}
	return sec + n/1e9, int32(n % 1e9)
}
`

func main() {
	if len(os.Args) != 2 {
		fmt.Fprintln(os.Stderr, "usage: clock DIRECTORY")
		os.Exit(2)
	}
	overlay, err := write(os.Args[1])
	if err != nil {
		fmt.Fprintln(os.Stderr, "clock:", err)
		os.Exit(1)
	}
	fmt.Println(overlay)
}

// write writes the overlay to dir, and returns the file name for -overlay.
func write(dir string) (string, error) {
	dir, err := filepath.Abs(dir)
	if err != nil {
		return "", err
	}
	if err := os.MkdirAll(dir, 0o755); err != nil {
		return "", err
	}
	root, err := exec.Command("go", "env", "GOROOT").Output()
	if err != nil {
		return "", fmt.Errorf("go env GOROOT: %w", err)
	}
	std := filepath.Join(strings.TrimSpace(string(root)), "src", "time")
	source, err := os.ReadFile(filepath.Join(std, "time.go"))
	if err != nil {
		return "", err
	}
	if strings.Count(string(source), reading) != 1 {
		return "", fmt.Errorf("%s must read the clock in exactly one place, as it does in Go 1.27: adapt tools/clock", std)
	}
	now := strings.Replace(string(source), reading, reading+"\tsec, nsec = shift(sec, nsec)\n", 1)
	replace := make(map[string]string)
	for name, text := range map[string]string{"time.go": now, "offset.go": offset} {
		file := filepath.Join(dir, name)
		if err := os.WriteFile(file, []byte(text), 0o644); err != nil {
			return "", err
		}
		replace[filepath.Join(std, name)] = file
	}
	list, err := json.Marshal(map[string]any{"Replace": replace})
	if err != nil {
		return "", err
	}
	overlay := filepath.Join(dir, "overlay.json")
	return overlay, os.WriteFile(overlay, list, 0o644)
}
