package mirrorcmd

import (
	"errors"
	"fmt"
	"io"
	"log/slog"

	"github.com/opencontainers/go-digest"
	"github.com/spf13/cobra"

	"github.com/elliptics-registry/elliptics-registry/internal/backend"
	"github.com/elliptics-registry/elliptics-registry/internal/cli"
	"github.com/elliptics-registry/elliptics-registry/internal/cli/local"
	"github.com/elliptics-registry/elliptics-registry/internal/config"
	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/replication/mirror"
	"github.com/elliptics-registry/elliptics-registry/internal/server/options"
)

// MirrorPullReport is the JSON output of "mirror pull".
type MirrorPullReport struct {
	Images []pulledImage `json:"images"`
}

type pulledImage struct {
	Image     string        `json:"image"`
	Digest    digest.Digest `json:"digest,omitempty"`
	Manifests int           `json:"manifests"` // the number of manifests, including those of the image's platforms
	Bytes     int64         `json:"bytes"`     // the total size of the image's blobs
	Error     string        `json:"error,omitempty"`
}

// Mirror returns the command "mirror".
func Mirror() *cobra.Command {
	cmd := &cobra.Command{
		Use:   "mirror",
		Short: "Fetch images of other registries in advance, block them, or release them",
		Args:  cobra.NoArgs,
	}
	cmd.AddCommand(mirrorPullCommand(), mirrorCheckCommand(), mirrorBlockCommand(), mirrorUnblockCommand(), mirrorBlockedCommand(),
		mirrorWaitingCommand(), mirrorReleaseCommand())
	return cmd
}

// withMirror opens the image store and the pull-through cache of a registry, and passes both to
// tool. The registry may be running.
func withMirror(cmd *cobra.Command, settings *config.Settings, tool func(*images.Store, mirror.Cache) error) error {
	return local.WithImages(cmd, settings, func(_ *backend.Storage, store *images.Store) error {
		cache, err := options.OpenMirror(settings, store, slog.Default())
		if err != nil {
			return cli.UsageError{Err: err}
		}
		defer cache.Close()
		return tool(store, cache)
	})
}

func mirrorPullCommand() *cobra.Command {
	var flags local.Flags
	var report cli.ReportFlags
	var platforms []string
	cmd := &cobra.Command{
		Use:   "pull IMAGE ...",
		Short: "Fetch images of other registries before clients ask for them",
		Long: `Fetch images of the registries in mirror.registries, with their signatures and other
referrers, before clients ask for them. What this registry has already is not fetched
again, so the same command continues after an interruption. Registries can run meanwhile.

mirror.images in the configuration does the same for a list of images, and again when
their tags move.` + cli.ExitHelp,
		Example: `  elliptics-registry mirror pull docker.io/library/alpine:3
  elliptics-registry mirror pull --platform linux/amd64,linux/arm64 registry.k8s.io/pause`,
		Args: cobra.MinimumNArgs(1),
		RunE: cli.WithExitStatus(func(cmd *cobra.Command, args []string) error {
			if len(args) > 1 && cli.IsURL(args[0]) {
				return cli.RefuseURL(args[0])
			}
			wanted, err := mirror.ParsePlatforms(platforms)
			if err != nil {
				return cli.Usagef("--platform: %w", err)
			}
			list := make([]mirror.Pull, len(args))
			for i, name := range args {
				image, err := mirror.ParseImage(name)
				if err != nil {
					return cli.UsageError{Err: err}
				}
				list[i] = mirror.Pull{ImageRef: image, Platforms: wanted}
			}
			settings, err := flags.LoadFor(&report)
			if err != nil {
				return err
			}
			return withMirror(cmd, settings, func(_ *images.Store, cache mirror.Cache) error {
				for i := range list {
					if _, err := cache.Mirrored(list[i].Repository); err != nil {
						return cli.UsageError{Err: err}
					}
				}
				return pullImages(cmd, cache, list, &report)
			})
		}),
	}
	flags.AddWithLookup(cmd)
	report.AddFlags(cmd, "print nothing")
	cmd.Flags().StringSliceVar(&platforms, "platform", nil, "only these `platforms`, such as linux/amd64,linux/arm64 (default: all)")
	return cmd
}

// pullImages fetches one image after the other, and continues if an image cannot be fetched.
func pullImages(cmd *cobra.Command, cache mirror.Cache, list []mirror.Pull, flags *cli.ReportFlags) error {
	show := cli.StartProgress(cmd, flags.Quiet)
	defer show.End()
	report := MirrorPullReport{Images: []pulledImage{}}
	failed := 0
	for _, p := range list {
		name := p.String()
		show.Update(cli.Stage{Name: name})
		p.Progress = func(n, of int64) {
			show.Update(cli.Stage{Name: name, Done: n, Total: of, Unit: cli.UnitBytes})
		}
		done, err := cache.Pull(cmd.Context(), p)
		if ended := cmd.Context().Err(); ended != nil {
			return errors.New("interrupted; to continue, run the same command again")
		}
		one := pulledImage{Image: name, Digest: done.Digest, Manifests: len(done.Manifests), Bytes: done.Size}
		if err != nil {
			one.Error = err.Error()
			failed++
		}
		report.Images = append(report.Images, one)
		if !flags.Quiet || err != nil {
			printPulled(flags.Text(show.Stdout()), &one)
		}
	}
	show.End()
	if err := flags.Write(cmd.OutOrStdout(), report); err != nil {
		return err
	}
	if failed > 0 {
		return cli.ProblemsError{Err: fmt.Errorf("cannot fetch %s for the reasons above", cli.Plural(failed, "image"))}
	}
	return nil
}

func printPulled(w io.Writer, p *pulledImage) {
	if p.Error != "" {
		fmt.Fprintf(w, "%s: %s\n", p.Image, p.Error)
		return
	}
	fmt.Fprintf(w, "%s: %s, %s, %s\n", p.Image, p.Digest, cli.Plural(p.Manifests, "manifest"), cli.Size(p.Bytes))
}
