package cli

import (
	"fmt"
	"runtime"
	"runtime/debug"
	"sync"
)

// Version and Commit identify a release build, and are otherwise empty. Package main sets them.
var Version, Commit string

// buildInfo parses the program's build information only once, because every command needs it
// several times.
var buildInfo = sync.OnceValues(debug.ReadBuildInfo)

// ProgramVersion returns the release, or the commit that the program was built from.
func ProgramVersion() string {
	if Version != "" {
		return Version
	}
	info, ok := buildInfo()
	if !ok {
		return "unknown"
	}
	if info.Main.Version != "" && info.Main.Version != "(devel)" {
		return info.Main.Version
	}
	if c := ProgramCommit(); c != "" {
		return "development " + c[:min(12, len(c))]
	}
	return "development"
}

// ProgramCommit returns the commit that the program was built from, or "" if unknown.
func ProgramCommit() string {
	if Commit != "" {
		return Commit
	}
	info, ok := buildInfo()
	if !ok {
		return ""
	}
	for _, s := range info.Settings {
		if s.Key == "vcs.revision" {
			return s.Value
		}
	}
	return ""
}

// VersionLine returns what `version` and `--version` print.
func VersionLine() string {
	line := fmt.Sprintf("elliptics-registry %s", ProgramVersion())
	if c := ProgramCommit(); c != "" {
		line += " commit " + c
	}
	return fmt.Sprintf("%s %s %s/%s", line, runtime.Version(), runtime.GOOS, runtime.GOARCH)
}
