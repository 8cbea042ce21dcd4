package rootcmd

import (
	"context"
	"fmt"
	"os"
	"os/signal"
	"strings"
	"syscall"

	"github.com/spf13/cobra"

	"github.com/elliptics-registry/elliptics-registry/internal/cli"
	"github.com/elliptics-registry/elliptics-registry/internal/cli/accesscmd"
	"github.com/elliptics-registry/elliptics-registry/internal/cli/backupcmd"
	"github.com/elliptics-registry/elliptics-registry/internal/cli/blockcmd"
	"github.com/elliptics-registry/elliptics-registry/internal/cli/clustercmd"
	"github.com/elliptics-registry/elliptics-registry/internal/cli/configcmd"
	"github.com/elliptics-registry/elliptics-registry/internal/cli/ellipticscmd"
	"github.com/elliptics-registry/elliptics-registry/internal/cli/imagecmd"
	"github.com/elliptics-registry/elliptics-registry/internal/cli/local"
	"github.com/elliptics-registry/elliptics-registry/internal/cli/mirrorcmd"
	"github.com/elliptics-registry/elliptics-registry/internal/cli/scancmd"
	"github.com/elliptics-registry/elliptics-registry/internal/cli/servecmd"
	"github.com/elliptics-registry/elliptics-registry/internal/cli/statuscmd"
	"github.com/elliptics-registry/elliptics-registry/internal/cli/storagecmd"
)

// Run runs the command that the arguments select, and returns the exit status.
func Run(args []string) int {
	// The first signal cancels ctx. The AfterFunc below then calls stop, which restores the default
	// signal handling, so a second signal kills the process.
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	defer stop()
	context.AfterFunc(ctx, stop)
	root := New()
	args, err := acceptDistribution(root, os.Args[0], args)
	if err != nil {
		return exitStatus(root, cli.UsageError{Err: err})
	}
	return Execute(ctx, root, args)
}

// Execute runs a subcommand of the root command. If the subcommand fails, Execute writes the reason
// to the root command's standard error.
func Execute(ctx context.Context, root *cobra.Command, args []string) (status int) {
	root.SetArgs(args)
	checkFlagEffects(root, args)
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

// New returns the root command, with all its subcommands.
func New() *cobra.Command {
	root := &cobra.Command{
		Use:   "elliptics-registry",
		Short: "A container registry in one binary, without a database",
		Long: `elliptics-registry is a container registry in one binary, without a database. It keeps images
on the local disk, on a cluster of machines, or on Elliptics servers.

To try it: elliptics-registry serve`,
		Version:           cli.ProgramVersion(),
		SilenceErrors:     true,
		SilenceUsage:      true,
		CompletionOptions: cobra.CompletionOptions{HiddenDefaultCmd: true},
	}
	addGroup(root, "Run",
		servecmd.Serve(), configcmd.Init(), statuscmd.Status(), statuscmd.Probe(), statuscmd.Dismiss(),
		statuscmd.Health(), clustercmd.Cluster(),
	)
	addGroup(root, "Manage images",
		imagecmd.Ls(), imagecmd.Copy(), imagecmd.Rm(), imagecmd.History(), imagecmd.Undelete(), imagecmd.Repository(),
		blockcmd.Block(), backupcmd.Purge(), imagecmd.Running(), mirrorcmd.Mirror(), mirrorcmd.Follow(),
	)
	addGroup(root, "Search and scan",
		scancmd.Search(), scancmd.Scan(), scancmd.Exception(),
	)
	addGroup(root, "Maintain the storage",
		imagecmd.Du(), storagecmd.GarbageCollect(), storagecmd.Repair(), storagecmd.Fsck(), storagecmd.Scrub(),
	)
	addGroup(root, "Back up and migrate",
		backupcmd.Bucket(), backupcmd.Restore(), backupcmd.Export(), backupcmd.Import(), backupcmd.ImportV1(),
		configcmd.ConvertConfig(),
	)
	addGroup(root, "Configuration and access",
		configcmd.CheckConfig(), accesscmd.CheckAccess(), configcmd.Schema(), accesscmd.User(), accesscmd.Team(),
		accesscmd.Token(), configcmd.RenewCertificate(),
	)
	addGroup(root, "Elliptics servers",
		servecmd.Node(), storagecmd.Merge(), ellipticscmd.Elliptics(),
	)
	root.AddCommand(versionCommand(), manCommand())
	showPlainSwitches(root)
	root.SetVersionTemplate(cli.VersionLine() + "\n")
	new(local.LogFormat).Add(root)
	addSynonyms(root)
	cli.AcceptDays(root)
	markURLCommands(root)
	foldRareCommands(root)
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
