package accesscmd

import (
	"github.com/spf13/cobra"

	"github.com/elliptics-registry/elliptics-registry/internal/admin/ops"
	"github.com/elliptics-registry/elliptics-registry/internal/cli"
	"github.com/elliptics-registry/elliptics-registry/internal/cli/target"
	"github.com/elliptics-registry/elliptics-registry/internal/server/access/people"
	"github.com/elliptics-registry/elliptics-registry/internal/server/access/tokens"
)

func tokenRotateCommand() *cobra.Command {
	registry := target.Registry{MayGetSecret: true}
	var asJSON bool
	cmd := &cobra.Command{
		Use:   "rotate [URL] ID",
		Short: "Create a token with the same owner, limits, and lifetime as another",
		Long: `Create a replacement for a token, and print its secret. It has the same name, owner,
repositories, actions, and lifetime. The old token keeps working, so revoke it once its
clients have the new one.

With a URL, the command works from any machine, with the same login as "token create".` + cli.ExitHelp,
		Args: cobra.ExactArgs(1),
		RunE: cli.WithExitStatus(func(cmd *cobra.Command, args []string) error {
			id := tokens.IDOf(args[0])
			if err := issueToken(cmd, &registry, ops.RotateToken, people.Operator.RotateToken, ops.TokenRequest{ID: id}, asJSON); err != nil {
				return err
			}
			cmd.PrintErrln("once its clients have the new token, revoke the old one:", registry.Suggest("token revoke", id))
			return nil
		}),
	}
	registry.Attach(cmd)
	cmd.Flags().BoolVar(&asJSON, "json", false, "print the token in JSON, with its secret")
	return cmd
}
