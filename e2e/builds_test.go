//go:build e2e

package e2e

import (
	"cmp"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"runtime"
	"strings"
	"sync"
	"syscall"
	"time"
)

// build builds a module's program as bin/name. Go does nothing if the kept build is up to date.
func build(name, module, path string, flags ...string) error {
	return fromCache(name, name, func(kept string) error { return goBuild(kept, module, path, flags...) })
}

// quickBuild compiles the project's own packages without inlining and debug information.
const quickBuild = "-gcflags=./...=-l -dwarf=false"

// buildCommit builds the registry of an earlier commit as bin/name. It needs a Git clone with the
// full history.
func buildCommit(name, commit string) error {
	hash, err := output("git", "rev-parse", "--verify", commit+"^{commit}")
	if err != nil {
		return err
	}
	// GOFLAGS can shift the clock of a build, so such a build is kept apart.
	key := strings.TrimSpace(hash) + "-" + runtime.Version()
	if strings.Contains(os.Getenv("GOFLAGS"), "-overlay") {
		key += "-clocked"
	}
	return fromCache(name, key, func(kept string) error {
		if _, err := os.Stat(kept); err == nil {
			return nil
		}
		source, err := checkOut(name, commit)
		if err != nil {
			return err
		}
		// The rename keeps an interrupted build from counting as finished.
		if err := goBuild(kept+".new", source, "./cmd/elliptics-registry", "-buildvcs=false", quickBuild, "-ldflags=-s"); err != nil {
			return err
		}
		return os.Rename(kept+".new", kept)
	})
}

// checkOut writes the files of a commit to a directory in bin, and returns that directory.
func checkOut(name, commit string) (string, error) {
	source, archive := filepath.Join(bin, name+"-source"), filepath.Join(bin, name+".tar")
	if _, err := output("git", "-C", "..", "archive", "--prefix", filepath.Base(source)+"/", "-o", archive, commit); err != nil {
		return "", err
	}
	_, err := output("tar", "-C", bin, "-xf", archive)
	return source, err
}

func goBuild(target, module, path string, flags ...string) error {
	args := append([]string{"-C", module, "build", "-o", target}, flags...)
	_, err := output("go", append(args, path)...)
	return err
}

// fromCache lets update refresh the file that is kept under key between runs, and copies that file
// to bin/name. The lock and the copy let several runs share the cache.
func fromCache(name, key string, update func(kept string) error) error {
	defer buildTimes.record(name, time.Now())
	userCache, _ := os.UserCacheDir() // Without a home directory, the temporary directory is used.
	dir := filepath.Join(cmp.Or(userCache, os.TempDir()), "elliptics-registry", "programs")
	if err := os.MkdirAll(dir, 0o755); err != nil {
		return err
	}
	kept := filepath.Join(dir, key)
	lock, err := os.Create(kept + ".lock")
	if err != nil {
		return err
	}
	defer lock.Close()
	if err := syscall.Flock(int(lock.Fd()), syscall.LOCK_EX); err != nil {
		return err
	}
	if err := update(kept); err != nil {
		return err
	}
	// Another process copies, because a child that this process forked meanwhile would inherit the
	// open file, and running the program would then fail with ETXTBSY.
	_, err = output("cp", kept, filepath.Join(bin, name))
	return err
}

// buildTimes holds how long the tests have waited for each program.
var buildTimes timeLog

type timeLog struct {
	mu    sync.Mutex
	lines []string
}

func (l *timeLog) record(name string, began time.Time) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.lines = append(l.lines, fmt.Sprintf("%5.0fs  building %s\n", time.Since(began).Seconds(), name))
}

func (l *timeLog) print(w io.Writer) {
	l.mu.Lock()
	defer l.mu.Unlock()
	fmt.Fprintln(w, strings.Join(l.lines, ""))
}
