package main

import (
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/elliptics-registry/elliptics-registry/internal/backend"
	"github.com/elliptics-registry/elliptics-registry/internal/cli"
	"github.com/elliptics-registry/elliptics-registry/internal/config"
	"github.com/elliptics-registry/elliptics-registry/internal/config/policy"
	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/images/pullrules"
	"github.com/elliptics-registry/elliptics-registry/internal/server/options"
)

// checkImage applies the pull rules to a stored image. It returns the violations, and an
// explanation with one line for each rule.
func checkImage(cmd *cobra.Command, s *config.Settings, user policy.User, image images.ImageRef, mirrored bool) (list []pullrules.Violation, explanation string, err error) {
	rules := s.Policy.PullRules(image.Repository)
	if len(rules) == 0 {
		return nil, "No pull rule applies to this repository.", nil
	}
	if _, isScanner := s.Policy.Access.Allows(user, image.Repository, policy.Scan); isScanner {
		return nil, "Pull rules do not apply to users with the scan permission.", nil
	}
	if err := checkStore(s.Storage); err != nil {
		return nil, "", err
	}
	trust, _, err := options.TrustStore(s.Config)
	if err != nil {
		return nil, "", cli.UsageError{Err: s.InFile(err)}
	}
	err = withImages(cmd, s, func(_ *backend.Storage, store *images.Store) (err error) {
		pull := pullrules.Pull{Repository: image.Repository, User: user, Within: pullrules.Notice}
		if image.Digest != "" { // Like a client, ignore the tag if there is a digest.
			pull.Manifest, err = store.Manifest(cmd.Context(), image.Repository, image.Digest)
		} else {
			pull.Tag = image.Tag
			pull.Manifest, err = store.Tagged(cmd.Context(), image.Repository, image.Tag)
		}
		if err != nil {
			return asProblem(err)
		}
		checker := pullrules.New(store, pullrules.Options{Mirrored: func(string) bool { return mirrored }})
		checker.Configure(s.Policy, trust)
		list = checker.Check(cmd.Context(), pull)
		if i := slices.IndexFunc(list, func(v pullrules.Violation) bool { return v.Err != nil }); i >= 0 {
			return list[i].Err
		}
		return nil
	})
	var lines []string
	for _, rule := range rules {
		switch {
		case s.Policy.Exempts(rule, user):
			lines = append(lines, fmt.Sprintf("The pull rule %q exempts this user.", rule.Name))
		case !slices.ContainsFunc(list, func(v pullrules.Violation) bool { return v.Rule == rule.Name }):
			lines = append(lines, fmt.Sprintf("The pull rule %q accepts this image.", rule.Name))
		}
	}
	for _, v := range list {
		lines = append(lines, describeViolation(v))
	}
	return list, strings.Join(lines, "\n"), err
}

var violationVerbs = map[pullrules.Status]string{
	pullrules.Refused: "refuses", pullrules.Undecided: "cannot yet accept", pullrules.Upcoming: "will refuse", pullrules.Reported: "only reports, but would refuse",
}

func describeViolation(v pullrules.Violation) string {
	from := ""
	if !v.From.IsZero() {
		from = " from " + v.From.Format(time.DateOnly)
	}
	return fmt.Sprintf("The pull rule %q %s this image%s: %s.", v.Rule, violationVerbs[v.Status], from, cli.Printable(v.Reason))
}
