package accesscmd

import (
	"fmt"
	"slices"
	"strings"
	"time"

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

// checkImage checks whether the pull rules let the user pull a stored image, and records the
// outcome in result. The caller has already checked that the access rules allow the pull. The
// returned text explains the decision of each pull rule.
func checkImage(cmd *cobra.Command, s *config.Settings, user policy.User, image images.ImageRef, mirrored bool, result *Permission) (explanation string, err error) {
	rules := s.Policy.PullRules(image.Repository)
	if len(rules) == 0 {
		return "No pull rule applies to this repository.", nil
	}
	pull := pullrules.Pull{Repository: image.Repository, User: user, Within: pullrules.Notice}
	_, pull.MayPush = permissionsOf(s).May(access.Identity{User: user}, image.Repository, policy.Push)
	_, pull.MayScan = permissionsOf(s).May(access.Identity{User: user}, image.Repository, policy.Scan)
	if pull.MayScan {
		return "Pull rules do not apply to users with the scan permission.", nil
	}
	var list []pullrules.Violation
	if err := local.CheckStore(s.Storage); err != nil {
		return "", err
	}
	trust, _, err := options.TrustStore(s.Config)
	if err != nil {
		return "", cli.UsageError{Err: s.InFile(err)}
	}
	err = local.WithImages(cmd, s, func(_ *backend.Storage, store *images.Store) (err error) {
		if image.Digest != "" { // Like a client, ignore the tag if there is a digest.
			pull.Manifest, err = store.Manifest(cmd.Context(), image.Repository, image.Digest)
		} else {
			pull.Tag = image.Tag
			pull.Manifest, err = store.Tagged(cmd.Context(), image.Repository, image.Tag)
		}
		if err != nil {
			return target.AsProblem(err)
		}
		checker := pullrules.New(store, pullrules.Options{Mirrored: func(string) bool { return mirrored }, IsProxy: s.Config.Proxy.RemoteURL != ""})
		checker.Configure(s.Policy, trust)
		list = checker.Check(cmd.Context(), pull)
		if i := slices.IndexFunc(list, func(v pullrules.Violation) bool { return v.Err != nil }); i >= 0 {
			return list[i].Err
		}
		result.Unscanned, err = checker.AcceptedUnscanned(cmd.Context(), pull)
		return err
	})
	result.Violations = list
	result.Allowed = !slices.ContainsFunc(list, pullrules.Violation.Blocks)
	var lines []string
	for _, rule := range rules {
		switch {
		case s.Policy.Exempts(rule, user):
			lines = append(lines, fmt.Sprintf("The pull rule %q exempts this user.", rule.Name))
		case slices.ContainsFunc(list, func(v pullrules.Violation) bool { return v.Rule == rule.Name }):
		case slices.Contains(result.Unscanned, rule.Name):
			lines = append(lines, fmt.Sprintf(`The pull rule %q accepts this image only because it has no scan result in this registry. Run "scan".`, rule.Name))
		default:
			lines = append(lines, fmt.Sprintf("The pull rule %q accepts this image.", rule.Name))
		}
	}
	for _, v := range list {
		lines = append(lines, describeViolation(v))
	}
	return strings.Join(lines, "\n"), err
}

var violationVerbs = map[pullrules.Status]string{
	pullrules.Refused: "refuses", pullrules.Undecided: "cannot yet accept", pullrules.Upcoming: "will refuse", pullrules.Reported: "only reports, but would refuse",
}

func describeViolation(v pullrules.Violation) string {
	from := ""
	if !v.From.IsZero() {
		from = " from " + v.From.Format(time.DateOnly)
	}
	text := fmt.Sprintf("The pull rule %q %s this image%s: %s.", v.Rule, violationVerbs[v.Status], from, cli.Printable(v.Reason))
	if v.HasApprovers {
		text += ` The rule's approvers can run "exception add".`
	}
	return text
}
