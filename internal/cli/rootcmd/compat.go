package rootcmd

import (
	"cmp"
	"io"
	"os"
	"slices"

	"github.com/spf13/cobra"

	"github.com/elliptics-registry/elliptics-registry/internal/cli"
	"github.com/elliptics-registry/elliptics-registry/internal/cli/local"
	"github.com/elliptics-registry/elliptics-registry/internal/cli/storagecmd"
	"github.com/elliptics-registry/elliptics-registry/internal/config"
	"github.com/elliptics-registry/elliptics-registry/internal/distribution/compat"
)

// acceptDistribution makes the program accept Distribution's command lines and settings, if it is
// called "registry" or runs in the compat image. It returns the arguments for root. Outside that
// image, it changes only command lines that would otherwise fail.
func acceptDistribution(root *cobra.Command, program string, args []string) ([]string, error) {
	inImage := compat.Container.IsCompatImage()
	if !inImage && !compat.IsName(program) {
		return args, nil
	}
	local.LoadConfig = config.LoadDistribution
	line, err := parseDistributionLine(append([]string{program}, args...))
	if err != nil {
		return nil, err
	}
	usesImageDefault := inImage && line.command == "serve" && !line.hasStorageFlag
	if line.fileIndex < 0 && !usesImageDefault {
		if inImage {
			// If no file can be chosen, "serve" reports that, and other commands need --config.
			local.InstalledConfig, _ = compat.Container.Choose(servedFile())
		}
		return line.args, nil
	}
	file, err := compat.Container.Choose(line.file)
	if err != nil {
		return nil, err
	}
	if line.fileIndex < 0 {
		return append(line.args, "--config="+file), nil
	}
	storagecmd.AdaptGarbageCollect(root, file)
	line.args[line.fileIndex] = "--config=" + file
	return line.args, nil
}

// distributionLine is a command line that may have the form "serve FILE" or "garbage-collect FILE".
type distributionLine struct {
	args           []string
	command        string // "serve", "garbage-collect", or "" for anything else
	file           string // from the argument, --config, or Distribution's variable; may be ""
	fileIndex      int    // the position of the argument FILE in args, or -1
	hasStorageFlag bool
}

func parseDistributionLine(commandLine []string) (distributionLine, error) {
	args, err := compat.Arguments(commandLine)
	line := distributionLine{args: slices.Clone(args), fileIndex: -1}
	cmd, rest, _ := New().Find(args) // The real run reports any mistake.
	cmd.SetOut(io.Discard)
	if !slices.Contains([]string{"serve", "garbage-collect"}, cmd.Name()) || cmd.ParseFlags(rest) != nil {
		return line, err
	}
	flags := cmd.Flags()
	line.command = cmd.Name()
	line.hasStorageFlag = flags.Changed("config") || flags.Changed("data")
	if flags.NArg() == 1 && !line.hasStorageFlag && !cli.HasScheme(flags.Arg(0)) {
		line.file = flags.Arg(0)
		line.fileIndex = slices.Index(args, line.file)
	} else if len(commandLine) > 1 { // Distribution's default command ignores the variable.
		line.file = cmp.Or(cmd.Flag("config").Value.String(), os.Getenv("REGISTRY_CONFIGURATION_PATH"))
	}
	return line, err
}

// servedFile returns the configuration file that the container's server was given, or "".
func servedFile() string {
	for _, commandLine := range compat.RunningCommandLines() {
		if line, err := parseDistributionLine(commandLine); err == nil && line.command == "serve" {
			return line.file
		}
	}
	return os.Getenv("REGISTRY_CONFIGURATION_PATH")
}
