package accesscmd

import (
	"fmt"
	"io"
	"slices"

	"github.com/spf13/cobra"

	"github.com/elliptics-registry/elliptics-registry/internal/backend"
	"github.com/elliptics-registry/elliptics-registry/internal/cli"
	"github.com/elliptics-registry/elliptics-registry/internal/cli/local"
	"github.com/elliptics-registry/elliptics-registry/internal/cli/target"
	"github.com/elliptics-registry/elliptics-registry/internal/config"
	"github.com/elliptics-registry/elliptics-registry/internal/config/policy"
	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/server/access"
	"github.com/elliptics-registry/elliptics-registry/internal/server/options"
	"github.com/elliptics-registry/elliptics-registry/internal/supplychain/pullrules"
)

// checkImage applies the pull rules to a user's pull of a stored image. The caller has already
// checked that the access rules allow the pull.
func checkImage(cmd *cobra.Command, s *config.Settings, user policy.User, image images.ImageRef, mirrored bool) (verdict *pullrules.PullVerdict, err error) {
	pull := pullrules.Pull{Repository: image.Repository, User: user}
	_, pull.MayPush = permissionsOf(s).May(access.Identity{User: user}, image.Repository, policy.Push)
	_, pull.MayScan = permissionsOf(s).May(access.Identity{User: user}, image.Repository, policy.Scan)
	if verdict := pullrules.Unchecked(s.Policy, pull); verdict != nil {
		return verdict, nil
	}
	if err := local.CheckStore(s.Storage); err != nil {
		return nil, err
	}
	trust, _, err := options.TrustStore(s.Config)
	if err != nil {
		return nil, cli.UsageError{Err: s.InFile(err)}
	}
	err = local.WithImages(cmd, s, func(_ *backend.Storage, store *images.Store) (err error) {
		if err := store.ReadDenylist(cmd.Context()); err != nil {
			cli.PrintWarning(cmd, "the image may be blocked: "+err.Error())
		}
		verdict, err = pullrules.ExplainBlock(cmd.Context(), store, image, mirrored)
		if err != nil {
			return target.AsProblem(err)
		}
		if verdict != nil {
			return nil
		}
		checker := pullrules.New(store, pullrules.Options{Mirrored: func(string) bool { return mirrored }, IsProxy: s.Config.Proxy.RemoteURL != ""})
		checker.Configure(s.Policy, trust)
		verdict, err = checker.Explain(cmd.Context(), pull, image)
		return target.AsProblem(err)
	})
	return verdict, err
}

// apply adds the verdict of the pull rules to the permission to pull.
func (p *Permission) apply(verdict *pullrules.PullVerdict) {
	p.Violations = verdict.Violations
	p.Unscanned = verdict.Unscanned
	p.Allowed = !verdict.Blocked && !slices.ContainsFunc(verdict.Violations, pullrules.Violation.Refuses)
}

// printAnswer prints the permissions, and the verdict of the pull rules unless it is nil.
func printAnswer(w io.Writer, list []Permission, verdict *pullrules.PullVerdict) error {
	if err := printPermissions(w, list); err != nil {
		return err
	}
	if verdict == nil {
		return nil
	}
	text := "\n"
	for _, line := range verdict.Explanation {
		text += cli.Printable(line) + "\n"
	}
	_, err := fmt.Fprint(w, text)
	return err
}
