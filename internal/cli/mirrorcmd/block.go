package mirrorcmd

import (
	"fmt"
	"io"
	"time"
	"unicode/utf8"

	"github.com/spf13/cobra"

	"github.com/elliptics-registry/elliptics-registry/internal/admin/mirroradmin"
	"github.com/elliptics-registry/elliptics-registry/internal/cli"
	"github.com/elliptics-registry/elliptics-registry/internal/cli/target"
	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/replication/mirror"
	"github.com/elliptics-registry/elliptics-registry/internal/server/access"
)

func mirrorBlockCommand() *cobra.Command {
	registry := mirrorTarget{action: access.ActionBlock}
	var reason string
	var consent cli.Consent
	cmd := &cobra.Command{
		Use:   "block [URL] IMAGE",
		Short: "Remove an image of another registry, and never fetch it again",
		Long: `Remove an image of another registry from this one, and never fetch it again. Clients
that ask for it get status 403 with the reason. The command takes some seconds: when it
ends, all registries of a cluster refuse the image.

REPOSITORY blocks all of a repository, and REPOSITORY@DIGEST an image or a layer under
whatever name. REPOSITORY:TAG permanently blocks the tag, and the image that it points to
here. Blocking a cached index also blocks its images. To undo a block, run
"mirror unblock". The image is then fetched again, if the upstream registry still has it.

If a delayed tag serves the blocked image, the tag moves to its waiting image without a
delay, so the command needs --yes. Check that image first; "mirror waiting" lists it.

Docker and containerd may then ask the upstream registry directly, so block it in your
firewall too.` + target.AdminURLHelp + cli.ExitHelp,
		Example: `  elliptics-registry mirror block https://mirror.example.com docker.io/library/alpine:3.19 --reason CVE-2026-1234`,
		Args:    cobra.ExactArgs(1),
		RunE: cli.WithExitStatus(func(cmd *cobra.Command, args []string) error {
			image, err := registry.parseImage(cmd, args[0])
			switch {
			case err != nil:
				return err
			case len(reason) > images.MaxReason:
				return cli.Usagef("--reason: it has %d bytes; the maximum is %d", len(reason), images.MaxReason)
			case !utf8.ValidString(reason):
				return cli.Usagef("--reason: it is not valid UTF-8")
			}
			return registry.run(cmd, func(operator mirrorOperator) error {
				done, err := operator.Block(cmd.Context(), image, mirroradmin.BlockOptions{Reason: reason, Yes: consent.Yes, DryRun: consent.IsDryRun()})
				if done != nil {
					warnOfNotices(cmd, done.Notices)
					cli.WarnOfEnvironments(cmd, cli.Printable(done.Image), done.Running, nil)
				}
				if err != nil {
					return err
				}
				return registry.write(cmd, done, func() error {
					if consent.IsDryRun() {
						_, err := fmt.Fprintln(cmd.OutOrStdout(), "would block", cli.Printable(done.Image))
						return err
					}
					printBlocked(cli.PrintableLines(cmd.OutOrStdout()), done)
					return nil
				})
			})
		}),
	}
	registry.addFlags(cmd, "print what was done in JSON")
	consent.AttachForSomeCases(cmd, "block the image even if that ends a delay")
	cmd.Flags().StringVar(&reason, "reason", "", "`text` for clients that ask for the image")
	return cmd
}

// AwaitBlocks waits until running registries have noticed a newly blocked image. Tests replace this
// function.
var AwaitBlocks = mirror.AwaitBlocks

func printBlocked(w io.Writer, b *mirroradmin.BlockResult) {
	fmt.Fprintf(w, "blocked %s\n", b.Image)
	if b.Digest != "" {
		fmt.Fprintf(w, "blocked %s, which it points to\n", b.Digest)
	}
	switch {
	case b.NeededBy != "":
		fmt.Fprintf(w, "its content stays, but is not served: %s uses it\n", b.NeededBy)
	case b.Removed:
		fmt.Fprintln(w, "removed it from this registry")
	default:
		fmt.Fprintln(w, "nothing was cached under this name")
	}
}

func mirrorUnblockCommand() *cobra.Command {
	registry := mirrorTarget{action: access.ActionUnblock}
	cmd := &cobra.Command{
		Use:   "unblock [URL] IMAGE",
		Short: "Let a blocked image be fetched again",
		Long: `Allow a blocked image again. Use the name that "mirror blocked" prints. All registries of
a cluster follow within seconds. The cached copy that the block has removed is restored, if
"undelete" still can.` + target.AdminURLHelp + cli.ExitHelp,
		Args: cobra.ExactArgs(1),
		RunE: cli.WithExitStatus(func(cmd *cobra.Command, args []string) error {
			image, err := registry.parseImage(cmd, args[0])
			if err != nil {
				return err
			}
			return registry.run(cmd, func(operator mirrorOperator) error {
				done, err := operator.Unblock(cmd.Context(), image)
				if err != nil {
					return err
				}
				return registry.write(cmd, done, func() error {
					text := "unblocked " + cli.Printable(done.Image)
					if done.Restored {
						text += "\nrestored its cached copy"
					}
					for _, why := range done.NotRestored {
						text += "\ndid not restore " + cli.Printable(why)
					}
					_, err := fmt.Fprintln(cmd.OutOrStdout(), text)
					return err
				})
			})
		}),
	}
	registry.addFlags(cmd, "print the image in JSON")
	return cmd
}

func mirrorBlockedCommand() *cobra.Command {
	registry := mirrorTarget{onlyStorage: true}
	cmd := &cobra.Command{
		Use:         "blocked [URL]",
		Short:       "List blocked images",
		Long:        `List the images that "mirror block" has blocked.` + mirrorListHelp + cli.ExitHelp,
		Args:        cobra.NoArgs,
		Annotations: cli.ReadOnly(),
		RunE: cli.WithExitStatus(func(cmd *cobra.Command, _ []string) error {
			return registry.run(cmd, func(operator mirrorOperator) error {
				list, err := operator.Blocked(cmd.Context())
				if err != nil {
					return err
				}
				return registry.write(cmd, list, func() error { return printBlocks(cmd.OutOrStdout(), list) })
			})
		}),
	}
	registry.addFlags(cmd, "print the list in JSON")
	return cmd
}

func printBlocks(w io.Writer, list *mirroradmin.BlockList) error {
	rows := [][]string{{"IMAGE", "SINCE", "BY", "REASON"}}
	for _, e := range list.Blocked {
		rows = append(rows, []string{e.Image, e.Since.Format(time.RFC3339), e.By, e.Reason})
	}
	return new(cli.DigestTable).Print(w, rows)
}
