package configcmd

import (
	"github.com/spf13/cobra"

	"github.com/elliptics-registry/elliptics-registry/internal/config"
)

// Schema returns the command "schema".
func Schema() *cobra.Command {
	return &cobra.Command{
		Use:   "schema",
		Short: "Print a JSON Schema of the configuration file, for editors",
		Args:  cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			_, err := cmd.OutOrStdout().Write(config.Schema())
			return err
		},
	}
}
