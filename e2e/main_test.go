//go:build e2e

package e2e

import (
	"bytes"
	"context"
	"flag"
	"fmt"
	"os"
	"os/exec"
	"runtime/debug"
	"testing"
	"time"

	"github.com/elliptics-registry/elliptics-registry/internal/testing/envtest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/secrettest"
)

// given is the path of an existing binary to test. If it is empty, the tests build the program.
var given = flag.String("program", "", "the program to test, with its absolute path (default: build it)")

var realClocks = flag.Bool("real-clocks", false, "do not shift the clocks in the chaos tests, which saves a build of all packages")

// bin is the directory for the programs that the tests build: the registry and the clients.
var bin string

func TestMain(m *testing.M) {
	if blob := os.Getenv(timedPullsEnv); blob != "" {
		os.Exit(timePulls(blob))
	}
	flag.Parse()
	envtest.DisableState()
	debug.SetGCPercent(400)
	os.Exit(run(m))
}

func run(m *testing.M) int {
	dir, err := os.MkdirTemp("", "elliptics-registry-e2e-")
	if err != nil {
		fmt.Fprintln(os.Stderr, err)
		return 1
	}
	defer os.RemoveAll(dir)
	bin = dir
	if *given != "" {
		err = take(*given)
	} else {
		err = build("elliptics-registry", "..", "./cmd/elliptics-registry")
	}
	if err != nil {
		fmt.Fprintln(os.Stderr, err)
		return 1
	}
	defer buildTimes.print(os.Stdout)
	return m.Run()
}

// output runs a program without a timeout, in the test's own environment.
func output(name string, args ...string) (string, error) {
	out, err := exec.Command(name, args...).CombinedOutput()
	if err != nil {
		err = fmt.Errorf("%s %v: %w\n%s", name, args, err, out)
	}
	return string(out), err
}

// commandTimeout limits the run time of every client command.
const commandTimeout = 3 * time.Minute

// command runs a program to completion in an isolated environment.
func command(t testing.TB, env []string, name string, args ...string) (string, error) {
	t.Helper()
	return commandWithin(t, commandTimeout, env, name, args...)
}

func commandWithin(t testing.TB, timeout time.Duration, env []string, name string, args ...string) (string, error) {
	t.Helper()
	path := program(t, name) // may build the program first
	ctx, cancel := context.WithTimeout(context.Background(), timeout)
	defer cancel()
	cmd := exec.CommandContext(ctx, path, args...)
	cmd.Env = append(os.Environ(), env...)
	var out bytes.Buffer
	cmd.Stdout, cmd.Stderr = &out, &out
	err := cmd.Run()
	if name == "elliptics-registry" {
		secrettest.CheckOutput(t, fmt.Sprint("the output of ", args), out.String())
	}
	if err != nil {
		err = fmt.Errorf("%s %v: %w\n%s", name, args, err, out.String())
	}
	return out.String(), err
}

func must(t testing.TB, env []string, name string, args ...string) string {
	t.Helper()
	out, err := command(t, env, name, args...)
	if err != nil {
		t.Fatal(err)
	}
	return out
}
