package main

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
		Long: `Find out whether the containerd of this machine pulls an image through a mirror. It reads
the configuration of containerd, asks the mirrors for the image as containerd would, and
says what to change. Run it on a node; it needs no registry there, and asks no other
servers.

containerd itself gives no sign when it ignores its mirrors, and pulls from the image's
own registry.` + cli.ExitHelp,
		Example: `  elliptics-registry mirror check docker.io/library/alpine:3`,
		Args:    cobra.ExactArgs(1),
		RunE: cli.WithExitStatus(func(cmd *cobra.Command, args []string) error {
			image, err := reference.ParseDockerRef(args[0])
			if err != nil {
				return cli.Usagef("%q: %w; expected an image, such as docker.io/library/alpine:3", args[0], err)
			}
			if len(dirs) == 0 {
				dirs, err = containerd.HostsDirs(cmd.Context(), config)
				if errors.Is(err, exec.ErrNotFound) {
					return cli.Usagef("containerd is not on this machine's PATH: run this on a node, or name its directories with --hosts-dir")
				}
				if err != nil {
					return cli.ProblemsError{Err: err}
				}
			}
			file, asked, err := containerd.FindImage(cmd.Context(), dirs, image)
			if err != nil {
				return cli.ProblemsError{Err: err}
			}
			out := cli.PrintableLines(cmd.OutOrStdout())
			fmt.Fprintf(out, "containerd reads %s\n", file)
			for _, a := range asked {
				if a.Err == nil {
					fmt.Fprintf(out, "%s has %s\n", a.Mirror, image)
					return nil
				}
				fmt.Fprintf(out, "%s %v\n", a.Mirror, a.Err)
			}
			return cli.ProblemsError{Err: fmt.Errorf("containerd pulls %s from %s itself", image, reference.Domain(image))}
		}),
	}
	cmd.Flags().StringVar(&config, "containerd-config", "", "configuration `file` of containerd (default: its own default)")
	cmd.Flags().StringSliceVar(&dirs, "hosts-dir", nil, "`directories` with hosts.toml files, instead of those that containerd names")
	return cmd
}
