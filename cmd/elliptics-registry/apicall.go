package main

import (
	"io"

	"github.com/spf13/cobra"

	"github.com/elliptics-registry/elliptics-registry/internal/admin/apiclient"
	"github.com/elliptics-registry/elliptics-registry/internal/cli"
)

// callFlags are the flags of a command that sends one request to a registry.
type callFlags struct {
	registryTarget
	json bool
}

func newCallFlags(family commandFamily) callFlags {
	return callFlags{registryTarget: registryTarget{family: family, needsURL: true}}
}

func (f *callFlags) add(cmd *cobra.Command) {
	f.attach(cmd)
	cmd.Flags().BoolVar(&f.json, "json", false, "print JSON instead of text")
}

// callAndPrint sends one request to the registry, and prints the result.
func callAndPrint[T any](cmd *cobra.Command, f *callFlags, request func(*apiclient.Client) (T, error), printText func(io.Writer, T) error) error {
	return f.call(cmd.Context(), func(c *connection) error {
		result, err := request(c.Client)
		switch {
		case err != nil:
			return err
		case f.json:
			return (&cli.ReportFlags{JSON: true}).Write(cmd.OutOrStdout(), result)
		}
		return printText(cli.PrintableLines(cmd.OutOrStdout()), result)
	})
}
