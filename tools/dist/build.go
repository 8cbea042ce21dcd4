package main

import (
	"bytes"
	"compress/gzip"
	"debug/buildinfo"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"slices"
	"strconv"
	"strings"
	"sync"
)

// binary returns the path of the program for a target.
func (r *release) binary(t target) string {
	file := filepath.Join(r.work, t.String(), name)
	if t.os == "windows" {
		file += ".exe"
	}
	return file
}

// build builds the program. The result does not depend on this machine: it contains no local paths,
// no state of the working tree and no C library.
func (r *release) build(t target) error {
	env := []string{"GOOS=" + t.os, "GOARCH=" + t.arch, "CGO_ENABLED=0", "GOFLAGS=", "GOAMD64=v1", "GOARM64=v8.0", "GOEXPERIMENT=", "GOWORK=off"}
	ldflags := fmt.Sprintf("-s -w -X main.version=%s -X main.commit=%s", r.version, r.commit)
	// The linker would discard the debug information anyway. Because .ci/run also omits it, this
	// build reuses the packages that were compiled for the tests.
	const gcflags = "all=-dwarf=false"
	return runIn(env, "go", "build", "-trimpath", "-buildvcs=false", "-gcflags", gcflags, "-ldflags", ldflags, "-o", r.binary(t), "./cmd/"+name)
}

// forEach calls do for all targets concurrently, so that one can compile while another is in the
// single-threaded link step.
func forEach(targets []target, do func(target) error) error {
	failed := make([]error, len(targets))
	var wg sync.WaitGroup
	for i, t := range targets {
		wg.Go(func() {
			if err := do(t); err != nil {
				failed[i] = fmt.Errorf("%s: %w", t, err)
			}
		})
	}
	wg.Wait()
	return errors.Join(failed...)
}

// documents creates the files that are the same for all targets: man pages, completions, and the
// licenses of the program's modules.
func (r *release) documents() error {
	here := target{runtime.GOOS, runtime.GOARCH}
	if err := r.build(here); err != nil {
		return err
	}
	program := r.binary(here)
	env := []string{"SOURCE_DATE_EPOCH=" + strconv.FormatInt(r.date.Unix(), 10)}
	man := filepath.Join(r.work, "man")
	if err := runIn(env, program, "man", man); err != nil {
		return err
	}
	if err := compressAll(man); err != nil {
		return err
	}
	completions := filepath.Join(r.work, "completions")
	if err := os.Mkdir(completions, 0o755); err != nil {
		return err
	}
	for _, shell := range []string{"bash", "zsh", "fish"} {
		b, err := exec.Command(program, "completion", shell).Output()
		if err != nil {
			return fmt.Errorf("completion %s: %w", shell, err)
		}
		if err := os.WriteFile(filepath.Join(completions, shell), b, 0o644); err != nil {
			return err
		}
	}
	licenses, err := licenses(program)
	if err != nil {
		return err
	}
	return os.WriteFile(filepath.Join(r.work, "THIRD-PARTY-LICENSES"), licenses, 0o644)
}

// compressAll replaces each file in a directory with FILE.gz.
func compressAll(dir string) error {
	entries, err := os.ReadDir(dir)
	if err != nil {
		return err
	}
	for _, e := range entries {
		path := filepath.Join(dir, e.Name())
		b, err := os.ReadFile(path)
		if err != nil {
			return err
		}
		var z bytes.Buffer
		w, err := gzip.NewWriterLevel(&z, gzip.BestCompression)
		if err != nil {
			return err
		}
		if _, err := w.Write(b); err != nil {
			return err
		}
		if err := errors.Join(w.Close(), os.WriteFile(path+".gz", z.Bytes(), 0o644), os.Remove(path)); err != nil {
			return err
		}
	}
	return nil
}

// licenses returns the license texts of the modules in the program.
func licenses(program string) ([]byte, error) {
	info, err := buildinfo.ReadFile(program)
	if err != nil {
		return nil, err
	}
	listed, err := output("go", "list", "-m", "-json", "all")
	if err != nil {
		return nil, err
	}
	dirs := make(map[string]string) // directories by module@version
	for d := json.NewDecoder(strings.NewReader(listed)); ; {
		var m struct{ Path, Version, Dir string }
		if err := d.Decode(&m); errors.Is(err, io.EOF) {
			break
		} else if err != nil {
			return nil, err
		}
		dirs[m.Path+"@"+m.Version] = m.Dir
	}
	var text bytes.Buffer
	for _, m := range info.Deps {
		id := m.Path + "@" + m.Version
		names, err := licenseFiles(dirs[id])
		if err != nil {
			return nil, fmt.Errorf("license of %s: %w", id, err)
		}
		for _, n := range names {
			b, err := os.ReadFile(filepath.Join(dirs[id], n))
			if err != nil {
				return nil, err
			}
			fmt.Fprintf(&text, "======== %s %s: %s\n\n%s\n", m.Path, m.Version, n, bytes.TrimSpace(b))
		}
	}
	return text.Bytes(), nil
}

// licenseFiles returns the names of the license files in a module's directory. It fails if there
// are none, because a module without a license must not be redistributed.
func licenseFiles(dir string) ([]string, error) {
	entries, err := os.ReadDir(dir)
	if err != nil {
		return nil, err
	}
	var names []string
	for _, e := range entries {
		upper := strings.ToUpper(e.Name())
		if !e.IsDir() && slices.ContainsFunc([]string{"LICENSE", "LICENCE", "UNLICENSE", "COPYING", "NOTICE", "PATENTS"}, func(p string) bool { return strings.HasPrefix(upper, p) }) {
			names = append(names, e.Name())
		}
	}
	if len(names) == 0 {
		return nil, errors.New("the module has no license file")
	}
	return names, nil
}
