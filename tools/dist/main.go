// Command dist builds all release artifacts from the commit that is checked out: static programs,
// Debian and RPM packages, the container image, the Helm chart, SBOMs and checksums. Builds are
// reproducible: the same commit and the same version of Go give the same bytes. It publishes
// nothing.
//
//	go -C tools/dist run . [-targets linux/amd64,…] [-out DIR] [-images]
package main

import (
	"flag"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
)

// name is the name of the program, its packages and its image.
const name = "elliptics-registry"

// localName replaces the version in the tags and file names of images that are built on their own.
const localName = "local"

// allTargets are the platforms of a release.
const allTargets = "linux/amd64,linux/arm64,darwin/arm64,windows/amd64"

// target is a platform for which the program is built.
type target struct{ os, arch string }

func (t target) String() string { return t.os + "_" + t.arch }

func main() {
	targets := flag.String("targets", allTargets, "systems and processors to build for")
	out := flag.String("out", "dist", "`directory` of the results, within the repository unless absolute; it is emptied first")
	imagesOnly := flag.Bool("images", false, "build only the container images, and name them \""+localName+"\" instead of the version")
	flag.Parse()
	if err := run(*targets, *out, *imagesOnly); err != nil {
		fmt.Fprintln(os.Stderr, "dist:", err)
		os.Exit(1)
	}
}

func run(targets, out string, imagesOnly bool) error {
	r, err := findRelease()
	if err != nil {
		return err
	}
	if err := os.Chdir(r.root); err != nil {
		return err
	}
	if r.out, err = filepath.Abs(out); err != nil {
		return err
	}
	list, err := parseTargets(targets)
	if err != nil {
		return err
	}
	if err := emptyDir(r.out); err != nil {
		return err
	}
	work, err := os.MkdirTemp("", "dist-")
	if err != nil {
		return err
	}
	defer os.RemoveAll(work)
	r.work = work

	fmt.Printf("%s %s, commit %s, %s\n", name, r.version, r.commit, r.date.Format("2006-01-02 15:04:05"))
	if err := forEach(list, r.build); err != nil {
		return err
	}
	if err := r.documents(); err != nil {
		return err
	}
	if imagesOnly {
		r.local = true
		return r.image(list)
	}
	if err := forEach(list, r.release); err != nil {
		return err
	}
	if err := r.image(list); err != nil {
		return fmt.Errorf("image: %w", err)
	}
	if err := r.chart(); err != nil {
		return fmt.Errorf("chart: %w", err)
	}
	return r.checksums()
}

// release creates all artifacts for one target except the image.
func (r *release) release(t target) error {
	if err := r.sbom(t); err != nil {
		return err
	}
	if err := r.archive(t); err != nil {
		return err
	}
	if t.os != "linux" {
		return nil
	}
	return r.packages(t)
}

func parseTargets(s string) ([]target, error) {
	var list []target
	for _, f := range strings.FieldsFunc(s, func(r rune) bool { return r == ',' || r == ' ' }) {
		system, arch, ok := strings.Cut(f, "/")
		if !ok {
			return nil, fmt.Errorf("-targets: %q is not a GOOS/GOARCH pair, such as linux/amd64", f)
		}
		if t := (target{system, arch}); !slices.Contains(list, t) {
			list = append(list, t)
		}
	}
	return list, nil
}

// marker is the name of a file that this program puts into each output directory that it creates.
// The program refuses to empty a directory that lacks this file.
const marker = ".dist"

func emptyDir(dir string) error {
	entries, err := os.ReadDir(dir)
	if err == nil && len(entries) > 0 {
		if _, err := os.Stat(filepath.Join(dir, marker)); err != nil {
			return fmt.Errorf("-out: %s contains other files; remove it, or name another directory", dir)
		}
	}
	if err := os.RemoveAll(dir); err != nil {
		return err
	}
	if err := os.MkdirAll(dir, 0o755); err != nil {
		return err
	}
	return os.WriteFile(filepath.Join(dir, marker), nil, 0o644)
}
