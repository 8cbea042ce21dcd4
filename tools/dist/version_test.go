package main

import (
	"os"
	"os/exec"
	"strings"
	"testing"
	"time"
)

func TestVersions(t *testing.T) {
	const commit = "0123456789abcdef0123456789abcdef01234567"
	date := time.Date(2026, 11, 27, 22, 9, 42, 0, time.UTC)
	for _, c := range []struct {
		describe  string
		dirty     bool
		want, pkg string
	}{
		{"", false, "v0.0.0-20261127220942-0123456789ab", "0.0.0~20261127220942.0123456789ab"},
		{"v1.2.3-0-g0123456", false, "v1.2.3", "1.2.3"},
		{"v1.2.3-4-g0123456", false, "v1.2.3+4.0123456789ab", "1.2.3+4.0123456789ab"},
		{"v1.2.3-rc.1-0-g0123456", false, "v1.2.3-rc.1", "1.2.3~rc.1"},
		{"v1.2.3-4-g0123456-dirty", true, "v1.2.3+4.0123456789ab.dirty", "1.2.3+4.0123456789ab.dirty"},
		{"v1.2.3-0-g0123456-dirty", true, "v1.2.3+dirty", "1.2.3+dirty"},
	} {
		got := versionOf(c.describe, commit, date, c.dirty)
		if got != c.want {
			t.Errorf("versionOf(%q) = %s, want %s", c.describe, got, c.want)
		}
		if pkg := packageVersion(got); pkg != c.pkg {
			t.Errorf("packageVersion(%q) = %s, want %s", got, pkg, c.pkg)
		}
	}
}

// Versions sort in the order of the commits, according to Debian's own tool.
func TestPackageVersionsSort(t *testing.T) {
	dpkg, err := exec.LookPath("dpkg")
	if err != nil {
		t.Skip("no dpkg")
	}
	order := []string{"v0.0.0-20261127220942-0123456789ab", "v0.0.0-20261128000000-0023456789ab", "v0.1.0-rc.1", "v0.1.0-rc.1+3.0123456789ab", "v0.1.0", "v0.1.0+4.0123456789ab", "v0.1.1"}
	for i := 1; i < len(order); i++ {
		a, b := packageVersion(order[i-1]), packageVersion(order[i])
		if err := exec.Command(dpkg, "--compare-versions", a, "lt", b).Run(); err != nil {
			t.Errorf("%s is not older than %s: %v", a, b, err)
		}
	}
}

// The chart of a release installs the image of the same release.
func TestChartVersion(t *testing.T) {
	b, err := os.ReadFile("../../" + chartDir + "/Chart.yaml")
	if err != nil {
		t.Fatal(err)
	}
	r := &release{version: "v1.2.3+4.0123456789ab"}
	got, err := r.chartVersion(b)
	if err != nil {
		t.Fatal(err)
	}
	for _, line := range []string{"\nversion: 1.2.3+4.0123456789ab\n", "\nappVersion: \"1.2.3-4.0123456789ab\"\n"} {
		if !strings.Contains(string(got), line) {
			t.Errorf("no %q in\n%s", line, got)
		}
	}
	if _, err := r.chartVersion([]byte("name: x\n")); err == nil {
		t.Error("no error without a version")
	}
}

// A release often has the same commit as its last candidate.
func TestHighestTagOfCommitIsTheVersion(t *testing.T) {
	t.Chdir(t.TempDir())
	t.Setenv("GIT_CONFIG_GLOBAL", os.DevNull)
	git := func(args ...string) {
		author := []string{"-c", "user.name=test", "-c", "user.email=test@example.com"}
		if _, err := output("git", append(author, args...)...); err != nil {
			t.Fatal(err)
		}
	}
	git("init")
	git("commit", "--allow-empty", "--message", "first")
	git("tag", "v0.1.0-rc.1", "--message", "annotated")
	for _, tag := range []string{"v0.1.0-rc.2", "v0.1.0-rc.10", "v0.1.0"} {
		git("tag", tag)
		r, err := findRelease()
		if err != nil {
			t.Fatal(err)
		}
		if r.version != tag {
			t.Errorf("the version is %s instead of %s", r.version, tag)
		}
	}
}
