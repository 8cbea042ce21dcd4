//go:build e2e

package e2e

import (
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync"
	"testing"
)

// hasty is the name of a build of the registry in which an hour lasts one second. See
// internal/store/timescale.
const hasty = "elliptics-registry-hasty"

// previous is the name of a build of previousRelease.
const previous = "elliptics-registry-" + previousRelease

// lastThatStrands is the name of a build of the last version whose rebalancing can hide writes.
const lastThatStrands = "elliptics-registry-3e13090"

// take makes an existing program available in bin.
func take(path string) error {
	if _, err := os.Stat(path); err != nil || !filepath.IsAbs(path) {
		return errors.Join(fmt.Errorf("-program %s: give the absolute path of a program", path), err)
	}
	return os.Symlink(path, filepath.Join(bin, "elliptics-registry"))
}

// tools holds the build functions of programs that Linux distributions do not package in a recent
// enough version. Each program is built on first use.
var tools = map[string]func() error{
	hasty: sync.OnceValue(func() error { return build(hasty, "..", "./cmd/elliptics-registry", "-tags", "shorthours", quickBuild) }),
	clocked: sync.OnceValue(func() error {
		if *given != "" || *realClocks {
			return os.Symlink("elliptics-registry", filepath.Join(bin, clocked))
		}
		overlay, err := output("go", "-C", "../tools/clock", "run", ".", filepath.Join(bin, "clock"))
		if err != nil {
			return err
		}
		return build(clocked, "..", "./cmd/elliptics-registry", "-overlay", strings.TrimSpace(overlay))
	}),
	previous:        oldVersion(previous, previousRelease),
	lastThatStrands: oldVersion(lastThatStrands, "3e130906316899e564c4cf1209538f995597be2c"),

	"crane":        tool("crane", "../tools", "github.com/google/go-containerregistry/cmd/crane"),
	"oras":         tool("oras", "../tools", "oras.land/oras/cmd/oras"),
	"regctl":       tool("regctl", "../tools", "github.com/regclient/regclient/cmd/regctl"),
	"distribution": tool("distribution", "../benchmarks/http", "./distribution", "-tags", "s3"),
	"conformance":  tool("conformance", "../tools", "github.com/opencontainers/distribution-spec/conformance"),
	"notation":     tool("notation", "../tools/notation", "."),
	"provider":     tool("provider", "../tools/provider", "."),
	"browser":      tool("browser", "../tools/browser", "."),
	"faultfs":      tool("faultfs", "../tools/faultfs", "."),
}

// tool omits the version control stamp, so that a new commit does not outdate the kept build.
func tool(name, module, path string, flags ...string) func() error {
	return sync.OnceValue(func() error { return build(name, module, path, append(flags, "-buildvcs=false")...) })
}

func oldVersion(name, commit string) func() error {
	return sync.OnceValue(func() error { return buildCommit(name, commit) })
}

// program returns the path of a built program or tool, or of a program on the PATH.
func program(t testing.TB, name string) string {
	t.Helper()
	if build := tools[name]; build != nil {
		if err := build(); err != nil {
			t.Fatal(err)
		}
	}
	own := filepath.Join(bin, name)
	if _, err := os.Stat(own); err == nil {
		return own
	}
	path, err := exec.LookPath(name)
	if err != nil {
		t.Fatalf("%s is needed: %v", name, err)
	}
	return path
}
