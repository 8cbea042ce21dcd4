package mirrorcmd

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"time"

	"github.com/opencontainers/go-digest"
	"github.com/spf13/cobra"

	"github.com/elliptics-registry/elliptics-registry/internal/backend"
	"github.com/elliptics-registry/elliptics-registry/internal/cli"
	"github.com/elliptics-registry/elliptics-registry/internal/cli/local"
	"github.com/elliptics-registry/elliptics-registry/internal/cli/target"
	"github.com/elliptics-registry/elliptics-registry/internal/config"
	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/replication/mirror"
	"github.com/elliptics-registry/elliptics-registry/internal/replication/remote"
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
	var wait time.Duration
	registry := target.Registry{ExplicitURL: true, FreeArguments: true}
	cmd := &cobra.Command{
		Use:   "pull [URL] IMAGE ...",
		Short: "Fetch images of other registries before clients ask for them",
		Long: `Fetch images of the registries in mirror.registries, with their signatures and other
referrers, before clients ask for them. What this registry has already is not fetched
again, so the same command continues after an interruption. Registries can run meanwhile.

With a URL, the command pulls the images from that cache like any client, and discards
them, so a CI job can warm the cache. Pull rules then apply, and --wait gives the scanner
time. The URL is never taken from ELLIPTICS_REGISTRY_URL.

mirror.images in the configuration does the same for a list of images, and again when
their tags move.` + cli.ExitHelp,
		Example: `  elliptics-registry mirror pull docker.io/library/alpine:3
  elliptics-registry mirror pull --platform linux/amd64,linux/arm64 registry.k8s.io/pause
  elliptics-registry mirror pull https://registry.example.com docker.io/library/node:26 --wait 10m`,
		Args: cobra.MinimumNArgs(1),
		RunE: cli.WithExitStatus(func(cmd *cobra.Command, args []string) error {
			switch {
			case wait < 0:
				return cli.Usagef("--wait must not be negative")
			case wait > 0 && registry.URL == "":
				return cli.Usagef("--wait needs the registry's URL as the first argument")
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
			if registry.URL != "" {
				return registry.Call(cmd.Context(), func(c *target.Connection) error { return warm(cmd, c, wait, list, &report) })
			}
			if err := registry.CheckWorkingDirectory(); err != nil {
				return err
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
				return pullImages(cmd, cache.Pull, list, &report)
			})
		}),
	}
	flags.AddWithLookup(cmd)
	registry.Attach(cmd)
	report.AddFlags(cmd, "print nothing")
	cmd.Flags().DurationVar(&wait, "wait", 0, "with a URL, repeat a pull that gets 503 for this `time`, such as 10m")
	cmd.Flags().StringSliceVar(&platforms, "platform", nil, "only these `platforms`, such as linux/amd64,linux/arm64 (default: all)")
	return cmd
}

// warm pulls images from a running cache.
func warm(cmd *cobra.Command, c *target.Connection, wait time.Duration, list []mirror.Pull, flags *cli.ReportFlags) error {
	opt := c.PullOptions(c.Login)
	opt.Attempts = 1    // Only --wait repeats a pull.
	opt.Connections = 1 // Ranges could bypass the cache's own download.
	client, err := remote.NewClient(opt)
	if err != nil {
		return cli.UsageError{Err: err}
	}
	defer client.Close()
	return pullImages(cmd, mirror.Warmer{Client: client, Wait: wait}.Pull, list, flags)
}

// pullImages fetches one image after the other, and continues if an image cannot be fetched.
func pullImages(cmd *cobra.Command, pull func(context.Context, mirror.Pull) (mirror.Pulled, error), list []mirror.Pull, flags *cli.ReportFlags) error {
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
		done, err := pull(cmd.Context(), p)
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
		fmt.Fprintf(w, "%s: %s\n", p.Image, cli.Printable(p.Error))
		return
	}
	fmt.Fprintf(w, "%s: %s, %s, %s\n", p.Image, p.Digest, cli.Plural(p.Manifests, "manifest"), cli.Size(p.Bytes))
}
