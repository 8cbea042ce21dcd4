// Command elliptics-registry is a Docker and OCI image registry that stores its images in
// Elliptics. Each subcommand has its own file here; the work is done by internal packages.
package main

import (
	"context"
	"fmt"
	"os"
	"os/signal"
	"strings"
	"syscall"
	"time"
	_ "time/tzdata" // for systems without time zones, such as the container image

	"github.com/spf13/cobra"
	_ "golang.org/x/crypto/x509roots/fallback" // for systems without CA certificates

	"github.com/elliptics-registry/elliptics-registry/internal/base/memory"
	"github.com/elliptics-registry/elliptics-registry/internal/cli"
)

func main() {
	setLocalTime()
	memory.TuneCollector()
	os.Exit(run(os.Args[1:]))
}

// setLocalTime sets time.Local from the TZ variable, which would otherwise have no effect in the
// container image.
//
// Go loads the local zone only once, on first use. An imported TOML library triggers that load
// during package initialization, before time/tzdata has registered its zone database. The container
// image has no other zone database, so Go falls back to UTC.
func setLocalTime() {
	if name := os.Getenv("TZ"); name != "" {
		if zone, err := time.LoadLocation(name); err == nil {
			time.Local = zone
		}
	}
}

// run runs the command that the arguments select, and returns the exit status.
func run(args []string) int {
	// The first signal cancels ctx. The AfterFunc below then calls stop, which restores the default
	// signal handling, so a second signal kills the process.
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	defer stop()
	context.AfterFunc(ctx, stop)
	root := command()
	args, err := acceptDistribution(root, os.Args[0], args)
	if err != nil {
		return exitStatus(root, cli.UsageError{Err: err})
	}
	return execute(ctx, root, args)
}

// execute runs a subcommand of the root command. If the subcommand fails, execute writes the reason
// to the root command's standard error.
func execute(ctx context.Context, root *cobra.Command, args []string) (status int) {
	args = translateOldArguments(root, args)
	root.SetArgs(args)
	warnOfIgnoredFlags(root, args)
	return exitStatus(root, root.ExecuteContext(ctx))
}

// exitStatus prints the error of a command, if there is one, and returns the exit status.
func exitStatus(root *cobra.Command, err error) int {
	if err != nil {
		for line := range strings.Lines(err.Error()) {
			fmt.Fprintln(root.ErrOrStderr(), "elliptics-registry:", cli.Printable(strings.TrimRight(line, "\n")))
		}
	}
	return cli.ExitStatus(err)
}

func command() *cobra.Command {
	root := &cobra.Command{
		Use:   "elliptics-registry",
		Short: "A container registry that stores images in Elliptics",
		Long: `elliptics-registry is a container registry that stores images in a local directory, on a
self-forming cluster of registries, or on Elliptics servers.

To try it: elliptics-registry serve`,
		Version:           programVersion(),
		SilenceErrors:     true,
		SilenceUsage:      true,
		CompletionOptions: cobra.CompletionOptions{HiddenDefaultCmd: true},
	}
	collect := garbageCollectCommand()
	acceptOldFlags(collect)
	addGroup(root, "Run", serveCommand(), initCommand(), statusCommand(), probeCommand(), dismissCommand(), healthCommand(), clusterCommand())
	addGroup(root, "Manage images", lsCommand(), rmCommand(), historyCommand(), undeleteCommand(), repositoryCommand(), purgeCommand(), runningCommand(), mirrorCommand(), followCommand())
	addGroup(root, "Search and scan", searchCommand(), scanCommand(), exceptionCommand())
	addGroup(root, "Maintain the storage", duCommand(), collect, repairCommand(), fsckCommand(), scrubCommand())
	addGroup(root, "Back up and migrate", bucketCommand(), restoreCommand(), exportCommand(), importCommand(), importV1Command(), convertConfigCommand())
	addGroup(root, "Configuration and access", checkConfigCommand(), checkAccessCommand(), schemaCommand(), userCommand(), teamCommand(), tokenCommand(), renewCertificateCommand())
	addGroup(root, "Elliptics servers", nodeCommand(), mergeCommand(), ellipticsCommand())
	root.AddCommand(versionCommand(), manCommand())
	root.SetVersionTemplate(versionLine() + "\n")
	new(logFormat).add(root)
	addSynonyms(root)
	markURLCommands(root)
	cli.CheckUsage(root)
	return root
}

// addGroup adds commands to the root command, and lists them under a common title in the help.
func addGroup(root *cobra.Command, title string, commands ...*cobra.Command) {
	root.AddGroup(&cobra.Group{ID: title, Title: title + ":"})
	for _, cmd := range commands {
		cmd.GroupID = title
		root.AddCommand(cmd)
	}
}
