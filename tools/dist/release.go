package main

import (
	"bytes"
	"cmp"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"regexp"
	"strconv"
	"strings"
	"time"
)

// release describes the release that is being built. It holds the properties that all artifacts
// share.
type release struct {
	root    string    // the repository's root directory
	out     string    // directory for the artifacts
	work    string    // directory for intermediate files
	version string    // the version that the program reports: v1.2.3, or a Go pseudo-version
	commit  string    // the full hash of the commit
	date    time.Time // the timestamp of all files in the artifacts; by default, the commit's date
	local   bool      // file names and tags have localName instead of the version
}

// findRelease returns the release for the commit that is checked out. SOURCE_DATE_EPOCH overrides
// its date.
func findRelease() (*release, error) {
	r := new(release)
	var err error
	if r.root, err = output("git", "rev-parse", "--show-toplevel"); err != nil {
		return nil, err
	}
	if r.commit, err = output("git", "rev-parse", "HEAD"); err != nil {
		return nil, err
	}
	epoch := os.Getenv("SOURCE_DATE_EPOCH")
	if epoch == "" {
		if epoch, err = output("git", "show", "-s", "--format=%ct", "HEAD"); err != nil {
			return nil, err
		}
	}
	seconds, err := strconv.ParseInt(epoch, 10, 64)
	if err != nil {
		return nil, fmt.Errorf("SOURCE_DATE_EPOCH: %q is not a number of seconds", epoch)
	}
	r.date = time.Unix(seconds, 0).UTC()
	// If the commit has several tags, git describe could prefer a prerelease.
	const versionTags = "v[0-9]*"
	tags, err := output("git", "-c", "versionsort.suffix=-", "tag", "--points-at", "HEAD", "--sort=-version:refname", "--list", versionTags)
	if err != nil {
		return nil, err
	}
	highest, _, _ := strings.Cut(tags, "\n")
	describe, err := output("git", "describe", "--tags", "--match", cmp.Or(highest, versionTags), "--dirty", "--long")
	if err != nil { // git describe fails if there is no version tag yet.
		describe = ""
	}
	dirty, err := output("git", "status", "--porcelain", "--untracked-files=no")
	if err != nil {
		return nil, err
	}
	r.version = versionOf(describe, r.commit, r.date, dirty != "")
	return r, nil
}

var described = regexp.MustCompile(`^(v\d+\.\d+\.\d+\S*)-(\d+)-g[0-9a-f]+(-dirty)?$`)

// versionOf returns the version of a commit. describe is the output of git describe in the form
// TAG-N-gHASH, or "" if there is no tag yet. The version of a tagged commit is its tag. The fifth
// commit after v1.2.3 has the version v1.2.3+5.HASH, which Debian sorts after the tag. Without any
// tag, the version is v0.0.0-DATE-HASH.
func versionOf(describe, commit string, date time.Time, dirty bool) string {
	stamp := date.Format("20060102150405") + "-" + commit[:12]
	version := "v0.0.0-" + stamp
	if m := described.FindStringSubmatch(describe); m != nil {
		version = m[1]
		if m[2] != "0" {
			version += "+" + m[2] + "." + commit[:12]
		}
	}
	if dirty {
		sep := "+"
		if strings.Contains(version, "+") {
			sep = "."
		}
		version += sep + "dirty"
	}
	return version
}

// packageVersion converts a version to the syntax of Debian and RPM packages, which do not allow
// "-". A pre-release such as v1.2.3-rc1 becomes 1.2.3~rc1, which sorts before 1.2.3.
func packageVersion(version string) string {
	v := strings.TrimPrefix(version, "v")
	v, build, _ := strings.Cut(v, "+")
	v = strings.Replace(v, "-", "~", 1)
	v = strings.ReplaceAll(v, "-", ".")
	if build != "" {
		v += "+" + build
	}
	return v
}

// label returns the version as it appears in file names.
func (r *release) label() string {
	if r.local {
		return localName
	}
	return strings.TrimPrefix(r.version, "v")
}

// tag returns the version as an image tag, which must not contain "+".
func (r *release) tag() string {
	return strings.ReplaceAll(r.label(), "+", "-")
}

// output runs a command and returns its trimmed output.
func output(command string, args ...string) (string, error) {
	b, err := exec.Command(command, args...).Output()
	if err != nil {
		if exit, ok := errors.AsType[*exec.ExitError](err); ok {
			err = fmt.Errorf("%w: %s", err, bytes.TrimSpace(exit.Stderr))
		}
		return "", fmt.Errorf("%s %s: %w", command, strings.Join(args, " "), err)
	}
	return strings.TrimSpace(string(b)), nil
}

// runIn runs a command with additional environment variables. It prints the output if the command
// fails.
func runIn(env []string, command string, args ...string) error {
	cmd := exec.Command(command, args...)
	cmd.Env = append(os.Environ(), env...)
	if b, err := cmd.CombinedOutput(); err != nil {
		return fmt.Errorf("%s %s: %w\n%s", command, strings.Join(args, " "), err, b)
	}
	return nil
}
