package backupcmd

import (
	"cmp"
	"errors"
	"fmt"
	"io"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/elliptics-registry/elliptics-registry/internal/bucket/layout"
	"github.com/elliptics-registry/elliptics-registry/internal/bucket/restore"
	"github.com/elliptics-registry/elliptics-registry/internal/cli"
	"github.com/elliptics-registry/elliptics-registry/internal/cli/local"
)

func bucketPolicyCommand() *cobra.Command {
	var flags local.Flags
	var choice restore.Choice
	cmd := &cobra.Command{
		Use:   "policy [s3://BUCKET/PREFIX]",
		Short: "Print the rules that a backup has saved",
		Long: `Print the keys policy, bucket.history, bucket.local, and log.keep of the registry that made
a backup, as YAML for a new configuration. A comment names the other sections that these
rules need, which no backup holds. The command needs no data directory.

The saved rules never take effect by themselves. Read them before you use them, because
anybody who can write to the bucket can change them.` + cli.ExitHelp,
		Example:     "  elliptics-registry bucket policy s3://images/production",
		Args:        cobra.MaximumNArgs(1),
		Annotations: cli.ReadOnly(),
		RunE: cli.WithExitStatus(func(cmd *cobra.Command, args []string) error {
			b, err := findBucket(cmd, &flags, args)
			if err != nil {
				return err
			}
			snapshot, err := restore.ReadSettings(cmd.Context(), b, choice)
			if errors.Is(err, restore.ErrNoBackup) || errors.Is(err, restore.ErrNoSettings) {
				return cli.ProblemsError{Err: err}
			}
			if err != nil {
				return asChoiceError(err)
			}
			printSettings(cli.PrintableLines(cmd.OutOrStdout()), snapshot)
			return nil
		}),
	}
	flags.AddWithLookup(cmd)
	choiceVars(cmd.Flags(), &choice)
	return cmd
}

func printSettings(w io.Writer, snapshot *layout.Snapshot) {
	fmt.Fprintf(w, "# The rules in the backup of %s.\n", snapshot.Time.Local().Format(time.RFC3339))
	if needs := snapshot.Settings.Needs; len(needs) > 0 {
		fmt.Fprintf(w, "# They need these sections, which no backup holds: %s\n", strings.Join(needs, ", "))
	}
	fmt.Fprintf(w, "%s", cmp.Or(snapshot.Settings.YAML, "# The registry had no policy, and used the defaults of the other keys.\n"))
}
