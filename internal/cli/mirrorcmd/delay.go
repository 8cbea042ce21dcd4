package mirrorcmd

import (
	"fmt"
	"io"
	"time"

	"github.com/spf13/cobra"

	"github.com/elliptics-registry/elliptics-registry/internal/admin/mirroradmin"
	"github.com/elliptics-registry/elliptics-registry/internal/cli"
	"github.com/elliptics-registry/elliptics-registry/internal/cli/target"
	"github.com/elliptics-registry/elliptics-registry/internal/server/access"
)

func mirrorWaitingCommand() *cobra.Command {
	var registry mirrorTarget
	cmd := &cobra.Command{
		Use:   "waiting [URL]",
		Short: "List the images that delayed tags do not serve yet",
		Long: `List the images that wait because their tag has moved in an upstream registry with a
delay. Until an image has waited, clients get the tag's previous image.` + mirrorListHelp + cli.ExitHelp,
		Args:        cobra.NoArgs,
		Annotations: cli.ReadOnly(),
		RunE: cli.WithExitStatus(func(cmd *cobra.Command, _ []string) error {
			return registry.run(cmd, func(operator mirrorOperator) error {
				list, err := operator.Waiting(cmd.Context())
				if err != nil {
					return err
				}
				warnOfNotices(cmd, list.Notices)
				return registry.write(cmd, list, func() error { return printWaiting(cmd.OutOrStdout(), list) })
			})
		}),
	}
	registry.addFlags(cmd, "print the list in JSON")
	return cmd
}

func printWaiting(w io.Writer, list *mirroradmin.WaitingList) error {
	rows := [][]string{{"TAG", "SERVED", "WAITING", "UNTIL"}}
	for _, i := range list.Images {
		until := i.Until.Format(time.RFC3339)
		if i.Skipped {
			until = "skipped: replaced within minlifetime"
		}
		rows = append(rows, []string{i.Repository + ":" + i.Tag, string(i.Served), string(i.Digest), until})
	}
	return new(cli.DigestTable).Print(w, rows)
}

func mirrorReleaseCommand() *cobra.Command {
	registry := mirrorTarget{action: access.ActionRelease}
	cmd := &cobra.Command{
		Use:   "release [URL] IMAGE",
		Short: "Serve the waiting image of a delayed tag at once",
		Long: `Serve the waiting image of a delayed tag at once, for example an urgent fix. Older
images that wait for the same tag are skipped.

REPOSITORY:TAG releases the image that the tag points to upstream now. To release only
the image that you have checked, write REPOSITORY:TAG@DIGEST.` + target.AdminURLHelp + cli.ExitHelp,
		Example: `  elliptics-registry mirror release https://mirror.example.com docker.io/library/alpine:3`,
		Args:    cobra.ExactArgs(1),
		RunE: cli.WithExitStatus(func(cmd *cobra.Command, args []string) error {
			image, err := registry.parseImage(cmd, args[0])
			if err != nil {
				return err
			}
			return registry.run(cmd, func(operator mirrorOperator) error {
				done, err := operator.Release(cmd.Context(), image)
				if err != nil {
					return err
				}
				return registry.write(cmd, done, func() error {
					_, err := fmt.Fprintln(cmd.OutOrStdout(), cli.Printable(done.String()))
					return err
				})
			})
		}),
	}
	registry.addFlags(cmd, "print the released image in JSON")
	return cmd
}
