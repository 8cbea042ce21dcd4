package main

import (
	"errors"
	"fmt"
	"io"
	"time"

	"github.com/opencontainers/go-digest"
	"github.com/spf13/cobra"

	"github.com/elliptics-registry/elliptics-registry/internal/backend"
	"github.com/elliptics-registry/elliptics-registry/internal/cli"
	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/replication/mirror"
	"github.com/elliptics-registry/elliptics-registry/internal/server/access"
)

// blockList is the JSON output of "mirror blocked".
type blockList struct {
	Blocked []blockEntry `json:"blocked"`
}

// blockEntry is the JSON output of "mirror block" and "mirror unblock".
type blockEntry struct {
	Image string `json:"image"`
	// Digest is set if a tag was blocked. It identifies the cached image that the tag pointed to,
	// which is blocked along with the tag.
	Digest  digest.Digest `json:"digest,omitempty"`
	Reason  string        `json:"reason,omitempty"`
	By      string        `json:"by,omitempty"`
	Since   *time.Time    `json:"since,omitempty"`
	Removed bool          `json:"removed,omitempty"`   // true if "mirror block" removed the cached image
	Needed  string        `json:"needed_by,omitempty"` // an index or other manifest that still refers to the blocked content
}

func entryOfBlock(b *images.Block) blockEntry {
	e := blockEntry{Image: b.Image, Digest: b.Digest, Reason: b.Reason, By: b.By}
	if !b.Since.IsZero() {
		since := b.Since.UTC().Truncate(time.Second)
		e.Since = &since
	}
	return e
}

func mirrorBlockCommand() *cobra.Command {
	var flags settingsFlags
	var reason string
	var asJSON bool
	cmd := &cobra.Command{
		Use:   "block IMAGE",
		Short: "Remove an image of another registry, and never fetch it again",
		Long: `Remove an image of another registry from this one, and never fetch it again. Clients
that ask for it get status 403 with the reason. The command takes some seconds: when it
ends, all registries of a cluster refuse the image.

REPOSITORY blocks all of a repository, and REPOSITORY@DIGEST an image or a layer under
whatever name. REPOSITORY:TAG permanently blocks the tag, and the image that it points to
here. Blocking a cached index also blocks its images. "mirror unblock" ends it.

Clients that then ask the upstream registry itself, as Docker and containerd may do, are
not stopped: block their way to it.` + cli.ExitHelp,
		Example: `  elliptics-registry mirror block docker.io/library/alpine:3.19 --reason CVE-2026-1234`,
		Args:    cobra.ExactArgs(1),
		RunE: cli.WithExitStatus(func(cmd *cobra.Command, args []string) error {
			image, err := mirror.ParseImage(args[0])
			if err != nil {
				return cli.UsageError{Err: err}
			}
			if len(reason) > images.MaxReason {
				return cli.Usagef("--reason: it has %d bytes; the maximum is %d", len(reason), images.MaxReason)
			}
			settings, err := flags.loadExisting()
			if err != nil {
				return err
			}
			return withMirror(cmd, settings, func(store *images.Store, cache mirror.Cache) error {
				if image.Repository, err = cache.Mirrored(image.Repository); err != nil {
					return cli.UsageError{Err: err}
				}
				warnBeforeRemoval(cmd, store, image)
				record := &access.Record{Action: access.ActionBlock, Repository: image.Repository, Digest: image.Digest}
				if image.Tag != "" {
					record.Tags = []string{image.Tag}
				}
				return withAudit(settings, false, record, func() error {
					request := mirror.BlockRequest{Image: image, Reason: reason, By: account(), Await: awaitBlocks}
					blocked, err := mirror.BlockImage(cmd.Context(), store, request)
					if err != nil {
						return asProblem(err)
					}
					done := entryOfBlock(&blocked.Block)
					done.Removed = blocked.Removed
					done.Needed = blocked.NeededBy
					if asJSON {
						return (&cli.ReportFlags{JSON: true}).Write(cmd.OutOrStdout(), done)
					}
					printBlocked(cli.PrintableLines(cmd.OutOrStdout()), &done)
					return nil
				})
			})
		}),
	}
	flags.add(cmd.Flags())
	cmd.Flags().StringVar(&reason, "reason", "", "`text` for clients that ask for the image")
	cmd.Flags().BoolVar(&asJSON, "json", false, "print what was done in JSON")
	return cmd
}

// awaitBlocks waits until running registries have noticed a newly blocked image. Tests replace this
// function.
var awaitBlocks = mirror.AwaitBlocks

func printBlocked(w io.Writer, b *blockEntry) {
	fmt.Fprintf(w, "blocked %s\n", b.Image)
	if b.Digest != "" {
		fmt.Fprintf(w, "blocked %s, which it points to\n", b.Digest)
	}
	switch {
	case b.Needed != "":
		fmt.Fprintf(w, "its content stays, but is not served: %s uses it\n", b.Needed)
	case b.Removed:
		fmt.Fprintln(w, "removed it from this registry")
	}
}

func mirrorUnblockCommand() *cobra.Command {
	var flags settingsFlags
	var asJSON bool
	cmd := &cobra.Command{
		Use:   "unblock IMAGE",
		Short: "Let a blocked image be fetched again",
		Long: `Allow a blocked image again. Use the name that "mirror blocked" prints. All registries of
a cluster follow within seconds.` + cli.ExitHelp,
		Args: cobra.ExactArgs(1),
		RunE: cli.WithExitStatus(func(cmd *cobra.Command, args []string) error {
			image, err := mirror.ParseImage(args[0])
			if err != nil {
				return cli.UsageError{Err: err}
			}
			settings, err := flags.loadExisting()
			if err != nil {
				return err
			}
			return withMirror(cmd, settings, func(store *images.Store, cache mirror.Cache) error {
				// Blocks are stored under the full name that the repository has in the cache, so
				// look that name up. If the lookup fails, keep the given name, so that a repository
				// that is no longer mirrored can still be unblocked.
				if name, err := cache.Mirrored(image.Repository); err == nil {
					image.Repository = name
				}
				record := &access.Record{Action: access.ActionUnblock, Repository: image.Repository, Digest: image.Digest}
				if image.Tag != "" {
					record.Tags = []string{image.Tag}
				}
				return withAudit(settings, false, record, func() error {
					err := store.Unblock(cmd.Context(), image.String())
					if errors.Is(err, images.ErrNotBlocked) {
						return cli.ProblemsError{Err: err}
					}
					if err != nil {
						return err
					}
					if asJSON {
						return (&cli.ReportFlags{JSON: true}).Write(cmd.OutOrStdout(), blockEntry{Image: image.String()})
					}
					_, err = fmt.Fprintf(cli.PrintableLines(cmd.OutOrStdout()), "unblocked %s\n", image)
					return err
				})
			})
		}),
	}
	flags.add(cmd.Flags())
	cmd.Flags().BoolVar(&asJSON, "json", false, "print the image in JSON")
	return cmd
}

func mirrorBlockedCommand() *cobra.Command {
	var flags settingsFlags
	var asJSON bool
	cmd := &cobra.Command{
		Use:   "blocked",
		Short: "List blocked images",
		Long:  `List the images that "mirror block" has blocked.` + cli.ExitHelp,
		Args:  cobra.NoArgs,
		RunE: cli.WithExitStatus(func(cmd *cobra.Command, _ []string) error {
			settings, err := flags.loadExisting()
			if err != nil {
				return err
			}
			return withImages(cmd, settings, func(_ *backend.Storage, store *images.Store) error {
				all, err := store.Blocks(cmd.Context())
				if err != nil {
					return err
				}
				list := blockList{Blocked: make([]blockEntry, 0, len(all))}
				rows := [][]string{{"IMAGE", "SINCE", "BY", "REASON"}}
				for i := range all {
					e := entryOfBlock(&all[i])
					list.Blocked = append(list.Blocked, e)
					rows = append(rows, []string{e.Image, e.Since.Format(time.RFC3339), e.By, e.Reason})
				}
				if asJSON {
					return (&cli.ReportFlags{JSON: true}).Write(cmd.OutOrStdout(), list)
				}
				return new(cli.DigestTable).Print(cmd.OutOrStdout(), rows)
			})
		}),
	}
	flags.add(cmd.Flags())
	cmd.Flags().BoolVar(&asJSON, "json", false, "print the list in JSON")
	return cmd
}
