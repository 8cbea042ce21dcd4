package target

import (
	"io"

	"github.com/spf13/cobra"

	"github.com/elliptics-registry/elliptics-registry/internal/admin/apiclient"
	"github.com/elliptics-registry/elliptics-registry/internal/cli"
)

// CallFlags are the flags of a command that sends one request to a registry.
type CallFlags struct {
	Registry
	JSON bool
}

// Add is like Attach, but requires the URL, and also defines --json.
func (f *CallFlags) Add(cmd *cobra.Command) {
	f.NeedsURL = true
	f.Attach(cmd)
	cmd.Flags().BoolVar(&f.JSON, "json", false, "print JSON instead of text")
}

// CallAndPrint sends one request to the registry, and prints the result.
func CallAndPrint[T any](cmd *cobra.Command, f *CallFlags, request func(*apiclient.Client) (T, error), printText func(io.Writer, T) error) error {
	return f.Call(cmd.Context(), func(c *Connection) error {
		result, err := request(c.Client)
		switch {
		case err != nil:
			return err
		case f.JSON:
			return (&cli.ReportFlags{JSON: true}).Write(cmd.OutOrStdout(), result)
		}
		return printText(cli.PrintableLines(cmd.OutOrStdout()), result)
	})
}
