package mirrorcmd

import (
	"errors"
	"fmt"
	"os/exec"

	"github.com/distribution/reference"
	"github.com/spf13/cobra"

	"github.com/elliptics-registry/elliptics-registry/internal/admin/containerd"
	"github.com/elliptics-registry/elliptics-registry/internal/cli"
)

func mirrorCheckCommand() *cobra.Command {
	var config string
	var dirs []string
	cmd := &cobra.Command{
		Use:   "check IMAGE",
		Short: "Find out whether this machine's containerd pulls an image through a mirror",
		Long: `Find out whether the containerd of this machine pulls an image through a mirror.
containerd itself gives no sign when it ignores its mirrors and pulls from the image's
own registry.

Run this command on a host. It reads containerd's configuration, requests the image's
manifest from the mirrors as containerd would, and says what to change. It does not
download layers, and cannot tell whether containerd was restarted after the last change
to config.toml. With --hosts-dir, config.toml is not checked.` + cli.ExitHelp,
		Example: `  elliptics-registry mirror check docker.io/library/alpine:3`,
		Args:    cobra.ExactArgs(1),
		RunE: cli.WithExitStatus(func(cmd *cobra.Command, args []string) error {
			image, err := reference.ParseDockerRef(args[0])
			if err != nil {
				return cli.Usagef("%q: %w; expected an image, such as docker.io/library/alpine:3", args[0], err)
			}
			node := containerd.Config{HostsDirs: dirs}
			if len(dirs) == 0 {
				node, err = containerd.ReadConfig(cmd.Context(), config)
				if errors.Is(err, exec.ErrNotFound) {
					return cli.Usagef("containerd is not on this machine's PATH: run this on a host that runs containers, or name its directories with --hosts-dir")
				}
				if err != nil {
					return cli.ProblemsError{Err: err}
				}
			}
			r, err := containerd.Resolve(cmd.Context(), node, image)
			if err != nil {
				return cli.ProblemsError{Err: err}
			}
			out := cmd.OutOrStdout()
			fmt.Fprintln(out, "containerd reads", cli.Printable(r.HostsFile))
			for _, a := range r.Attempts {
				if a.Err == nil {
					fmt.Fprintln(out, cli.Printable(a.Mirror), "has", image)
					return nil
				}
				fmt.Fprintln(out, cli.Printable(a.Mirror), cli.Printable(a.Err.Error()))
			}
			if !r.FallsBack {
				return cli.ProblemsError{Err: fmt.Errorf("containerd cannot pull %s, and does not fall back to %s", image, reference.Domain(image))}
			}
			return cli.ProblemsError{Err: fmt.Errorf("containerd pulls %s from %s itself", image, reference.Domain(image))}
		}),
	}
	cmd.Flags().StringVar(&config, "containerd-config", "", "configuration `file` of containerd (default: its own default)")
	cmd.Flags().StringSliceVar(&dirs, "hosts-dir", nil, "`directories` with hosts.toml files, instead of those that containerd names")
	return cmd
}
