package main

import (
	"cmp"
	"fmt"
	"time"

	"github.com/opencontainers/go-digest"
	"github.com/spf13/cobra"

	"github.com/elliptics-registry/elliptics-registry/internal/cli"
	"github.com/elliptics-registry/elliptics-registry/internal/config"
	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/replication/delay"
	"github.com/elliptics-registry/elliptics-registry/internal/replication/mirror"
	"github.com/elliptics-registry/elliptics-registry/internal/server/access"
)

// waitingList is the JSON output of "mirror waiting".
type waitingList struct {
	Images []delay.Image `json:"images"`
}

// releaseReport is the JSON output of "mirror release".
type releaseReport struct {
	Image  string        `json:"image"`
	Digest digest.Digest `json:"digest"`
}

// withDelayedMirror is like withMirror, but fails unless at least one upstream has the setting
// "delay". With that setting, the cache keeps serving a tag's previous image for a while after the
// upstream has moved the tag.
func withDelayedMirror(cmd *cobra.Command, settings *config.Settings, tool func(*mirror.Registries) error) error {
	return withMirror(cmd, settings, func(_ *images.Store, cache mirror.Cache) error {
		registries, ok := cache.(*mirror.Registries)
		if !ok || !settings.Config.Mirror.HasDelay() {
			return cli.Usagef("no tag is delayed; set delay in an entry of mirror.registries")
		}
		return tool(registries)
	})
}

func mirrorWaitingCommand() *cobra.Command {
	var flags settingsFlags
	var asJSON bool
	cmd := &cobra.Command{
		Use:   "waiting",
		Short: "List the images that delayed tags do not serve yet",
		Long: `List the images that wait because their tag has moved in an upstream registry with a
delay. Until an image has waited, clients get the tag's previous image.` + cli.ExitHelp,
		Args: cobra.NoArgs,
		RunE: cli.WithExitStatus(func(cmd *cobra.Command, _ []string) error {
			settings, err := flags.loadExisting()
			if err != nil {
				return err
			}
			return withDelayedMirror(cmd, settings, func(registries *mirror.Registries) error {
				list, err := registries.Waiting(cmd.Context(), "")
				if err != nil {
					return err
				}
				if asJSON {
					return (&cli.ReportFlags{JSON: true}).Write(cmd.OutOrStdout(), waitingList{list})
				}
				rows := [][]string{{"TAG", "SERVED", "WAITING", "UNTIL"}}
				for _, i := range list {
					until := i.Until.Format(time.RFC3339)
					if i.Skipped {
						until = "skipped: replaced within minlifetime"
					}
					rows = append(rows, []string{i.Repository + ":" + i.Tag, string(i.Served), string(i.Digest), until})
				}
				return new(cli.DigestTable).Print(cmd.OutOrStdout(), rows)
			})
		}),
	}
	flags.add(cmd.Flags())
	cmd.Flags().BoolVar(&asJSON, "json", false, "print the list in JSON")
	return cmd
}

func mirrorReleaseCommand() *cobra.Command {
	var flags settingsFlags
	var asJSON bool
	cmd := &cobra.Command{
		Use:   "release IMAGE",
		Short: "Serve the waiting image of a delayed tag at once",
		Long: `Serve the waiting image of a delayed tag at once, for example an urgent fix. Older
images that wait for the same tag are skipped.

REPOSITORY:TAG releases the image that the tag points to upstream now. To release only
the image that you have checked, write REPOSITORY:TAG@DIGEST.` + cli.ExitHelp,
		Example: `  elliptics-registry mirror release docker.io/library/alpine:3`,
		Args:    cobra.ExactArgs(1),
		RunE: cli.WithExitStatus(func(cmd *cobra.Command, args []string) error {
			image, err := mirror.ParseImage(args[0])
			if err != nil {
				return cli.UsageError{Err: err}
			}
			if image.Tag == "" {
				return cli.Usagef("%s: name the tag, as in %s:latest", image, image.Repository)
			}
			settings, err := flags.loadExisting()
			if err != nil {
				return err
			}
			return withDelayedMirror(cmd, settings, func(registries *mirror.Registries) error {
				if image.Repository, err = registries.Mirrored(image.Repository); err != nil {
					return cli.UsageError{Err: err}
				}
				done := releaseReport{Image: image.Repository + ":" + image.Tag}
				record := &access.Record{Action: access.ActionRelease, Repository: image.Repository, Tags: []string{image.Tag}}
				var downloadErr error
				err := withAudit(settings, false, record, func() error {
					done.Digest, downloadErr = registries.Release(cmd.Context(), image)
					record.Digest = cmp.Or(done.Digest, image.Digest)
					if done.Digest == "" {
						return cli.ProblemsError{Err: fmt.Errorf("cannot release %s: %w", image, downloadErr)}
					}
					return nil
				})
				switch {
				case err != nil:
					return err
				case downloadErr != nil:
					return cli.ProblemsError{Err: fmt.Errorf("%s is released, but cannot be fetched; the next pull tries again: %w", done.Digest, downloadErr)}
				case asJSON:
					return (&cli.ReportFlags{JSON: true}).Write(cmd.OutOrStdout(), done)
				}
				_, err = fmt.Fprintf(cmd.OutOrStdout(), "%s now serves %s\n", done.Image, done.Digest)
				return err
			})
		}),
	}
	flags.add(cmd.Flags())
	cmd.Flags().BoolVar(&asJSON, "json", false, "print the released image in JSON")
	return cmd
}
