package main

import (
	"fmt"
	"runtime"
	"runtime/debug"
	"sync"

	"github.com/spf13/cobra"
)

// version and commit are set by release builds, with -ldflags "-X main.version=v1.2.3 -X
// main.commit=0123456789ab".
var version, commit string

// buildInfo parses the program's build information only once, because every command needs it
// several times.
var buildInfo = sync.OnceValues(debug.ReadBuildInfo)

// programVersion returns the release, or the commit that the program was built from.
func programVersion() string {
	if version != "" {
		return version
	}
	info, ok := buildInfo()
	if !ok {
		return "unknown"
	}
	if info.Main.Version != "" && info.Main.Version != "(devel)" {
		return info.Main.Version
	}
	if c := programCommit(); c != "" {
		return "development " + c[:min(12, len(c))]
	}
	return "development"
}

// programCommit returns the commit that the program was built from, or "" if unknown.
func programCommit() string {
	if commit != "" {
		return commit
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

// versionLine returns what `version` and `--version` print.
func versionLine() string {
	line := fmt.Sprintf("elliptics-registry %s", programVersion())
	if c := programCommit(); c != "" {
		line += " commit " + c
	}
	return fmt.Sprintf("%s %s %s/%s", line, runtime.Version(), runtime.GOOS, runtime.GOARCH)
}

func versionCommand() *cobra.Command {
	return &cobra.Command{
		Use:   "version",
		Short: "Print the version",
		Args:  cobra.NoArgs,
		Run: func(cmd *cobra.Command, _ []string) {
			fmt.Fprintln(cmd.OutOrStdout(), versionLine())
		},
	}
}
