package server

import (
	"context"
	"fmt"

	"github.com/elliptics-registry/elliptics-registry/internal/base/problem"
	"github.com/elliptics-registry/elliptics-registry/internal/supplychain/pullrules"
)

var servesUnscanned = problem.Define("pull-rule-unscanned", problem.Warning)

// unscannedProblems reports the images that pass a pull rule only because they have no scan result.
// Such a rule is enforced and limits the severity of vulnerabilities, but accepts unscanned images.
func (s *Server) unscannedProblems(ctx context.Context) ([]problem.Problem, error) {
	list, err := s.host.pullRules.Unscanned(ctx)
	if err != nil || len(list) == 0 {
		return nil, err
	}
	count := fmt.Sprint(len(list))
	if len(list) == pullrules.MaxUnscanned {
		count += " or more"
	}
	return []problem.Problem{servesUnscanned.New(
		fmt.Sprintf("images that a severity rule accepts only because they have no scan result in this registry: %s, such as %s", count, list[0]),
		`run "scan" for this registry. If an image cannot be scanned, delete it, or add its digest to the rule's exceptions`,
	)}, nil
}
