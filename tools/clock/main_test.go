package main

import (
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"
)

// program prints the current date, and how long a one-second sleep took.
const program = `package main

import (
	"fmt"
	"time"
)

func main() {
	began := time.Now()
	time.Sleep(time.Millisecond)
	fmt.Println(began.UTC().Format(time.RFC3339Nano), time.Since(began) < time.Minute)
}
`

func TestClock(t *testing.T) {
	dir := t.TempDir()
	overlay, err := write(filepath.Join(dir, "clock"))
	if err != nil {
		t.Fatal(err)
	}
	source, binary := filepath.Join(dir, "main.go"), filepath.Join(dir, "program")
	if err := os.WriteFile(source, []byte(program), 0o644); err != nil {
		t.Fatal(err)
	}
	if out, err := exec.Command("go", "build", "-overlay", overlay, "-o", binary, source).CombinedOutput(); err != nil {
		t.Fatalf("%v\n%s", err, out)
	}
	for _, offset := range []string{"0", "-1ns", "1.999999999s", "-36h0.5s", "87600h"} {
		want, err := time.ParseDuration(offset)
		if err != nil {
			t.Fatal(err)
		}
		cmd := exec.Command(binary)
		cmd.Env = append(os.Environ(), "CLOCK_OFFSET="+offset)
		from := time.Now().Add(want)
		out, err := cmd.Output()
		to := time.Now().Add(want)
		if err != nil {
			t.Fatal(err)
		}
		date, sane, _ := strings.Cut(strings.TrimSpace(string(out)), " ")
		if at, err := time.Parse(time.RFC3339Nano, date); err != nil || at.Before(from) || at.After(to) {
			t.Errorf("offset %s: the program says %s, not between %v and %v: %v", offset, date, from, to, err)
		}
		if sane != "true" {
			t.Errorf("offset %s: a sleep took more than a minute", offset)
		}
	}
}
