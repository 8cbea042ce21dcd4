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

// firstWithClusters is the name of a build of the oldest version that a cluster can be upgraded
// from.
const firstWithClusters = "elliptics-registry-fa26b40"

// lastWithoutBuckets is the name of a build of the last version that cannot back up to a bucket.
const lastWithoutBuckets = "elliptics-registry-b4c51f1"

// lastWithoutRecovery is the name of a build of the last version that cannot recover by itself.
const lastWithoutRecovery = "elliptics-registry-d4bd919"

// distributionWithS3 is the name of a build of Distribution that includes its s3 driver.
const distributionWithS3 = "distribution-s3"

// buildCommit builds the registry as of an earlier commit. It needs a Git clone with the full
// history.
func buildCommit(commit, name string) error {
	source, archive := filepath.Join(bin, name+"-source"), filepath.Join(bin, name+".tar")
	if _, err := output("git", "-C", "..", "archive", "--prefix", filepath.Base(source)+"/", "-o", archive, commit); err != nil {
		return err
	}
	if _, err := output("tar", "-C", bin, "-xf", archive); err != nil {
		return err
	}
	return build(source, "./cmd/elliptics-registry", "-buildvcs=false", "-o", filepath.Join(bin, name))
}

// take makes an existing program available in bin.
func take(path string) error {
	if _, err := os.Stat(path); err != nil || !filepath.IsAbs(path) {
		return errors.Join(fmt.Errorf("-program %s: give the absolute path of a program", path), err)
	}
	return errors.Join(os.Symlink(path, filepath.Join(bin, "elliptics-registry")), os.Symlink(path, filepath.Join(bin, clocked)))
}

// build builds a module's program into bin.
func build(module, path string, flags ...string) error {
	args := append(append([]string{"-C", module, "build", "-o", bin + "/"}, flags...), path)
	if out, err := exec.Command("go", args...).CombinedOutput(); err != nil {
		return fmt.Errorf("go %v: %w\n%s", args, err, out)
	}
	return nil
}

// tools holds the build functions of programs that Linux distributions do not package in a recent
// enough version. Each program is built on first use.
var tools = map[string]func() error{
	hasty: sync.OnceValue(func() error {
		return build("..", "./cmd/elliptics-registry", "-tags", "shorthours", "-o", filepath.Join(bin, hasty))
	}),
	clocked: sync.OnceValue(func() error {
		if *given != "" {
			return nil
		}
		overlay, err := output("go", "-C", "../tools/clock", "run", ".", filepath.Join(bin, "clock"))
		if err != nil {
			return err
		}
		return build("..", "./cmd/elliptics-registry", "-overlay", strings.TrimSpace(overlay), "-o", filepath.Join(bin, clocked))
	}),
	distributionWithS3: sync.OnceValue(func() error {
		return build("../benchmarks/http", "./distribution", "-tags", "s3", "-o", filepath.Join(bin, distributionWithS3))
	}),
	lastWithoutBuckets: sync.OnceValue(func() error {
		return buildCommit("b4c51f114f64a37529fe0b28788c25550a9b8571", lastWithoutBuckets)
	}),
	lastWithoutRecovery: sync.OnceValue(func() error {
		return buildCommit("d4bd9191918deb829088f499fe7d9399f38770e5", lastWithoutRecovery)
	}),
	firstWithClusters: sync.OnceValue(func() error { return buildCommit("fa26b40e8fdeb3ea38c11e838cc9c24487224556", firstWithClusters) }),
	"crane":           tool("../tools", "github.com/google/go-containerregistry/cmd/crane"),
	"oras":            tool("../tools", "oras.land/oras/cmd/oras"),
	"regctl":          tool("../tools", "github.com/regclient/regclient/cmd/regctl"),
	"distribution":    tool("../benchmarks/http", "./distribution"),
	"conformance":     tool("../tools", "github.com/opencontainers/distribution-spec/conformance"),
	"helm":            tool("../tools/deploy", "helm.sh/helm/v3/cmd/helm"),
	"notation":        tool("../tools/notation", "."),
	"provider":        tool("../tools/provider", "."),
	"browser":         tool("../tools/browser", "."),
	"faultfs":         tool("../tools/faultfs", "."),
}

func tool(module, path string) func() error {
	return sync.OnceValue(func() error { return build(module, path) })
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
