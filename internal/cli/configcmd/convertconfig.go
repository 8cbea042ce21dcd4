package configcmd

import (
	"fmt"
	"os"
	"strings"

	"github.com/spf13/cobra"

	"github.com/elliptics-registry/elliptics-registry/internal/config"
)

// ConvertConfig returns the command "convert-config".
func ConvertConfig() *cobra.Command {
	return &cobra.Command{
		Use:   "convert-config FILE",
		Short: "Convert a configuration file of docker-registry 0.9",
		Long: `Convert a configuration file of docker-registry 0.9 with the Elliptics driver, and print the
result. SETTINGS_FLAVOR selects the flavor (default dev), and values such as
_env:VARIABLE:default are read from the environment, as docker-registry did. "serve" also
accepts the old file itself.`,
		Args: cobra.ExactArgs(1),
		RunE: func(cmd *cobra.Command, args []string) error {
			text, err := os.ReadFile(args[0])
			if err != nil {
				return err
			}
			old, err := config.IsOld(text)
			if err != nil {
				return fmt.Errorf("%s: %w", args[0], err)
			}
			if !old {
				return fmt.Errorf("%s is not a configuration file of docker-registry 0.9: the file has a \"version\" key, or none of its flavors has a \"storage\" key", args[0])
			}
			c, err := config.ConvertOld(text)
			if err != nil {
				return fmt.Errorf("%s: %s", args[0], strings.ReplaceAll(err.Error(), "\n", "\n"+args[0]+": "))
			}
			_, err = cmd.OutOrStdout().Write(c.Text)
			return err
		},
	}
}
