package pullrules

import (
	"context"
	"fmt"
	"maps"
	"slices"

	"github.com/elliptics-registry/elliptics-registry/internal/base/problem"
)

var (
	willRefuse      = problem.Define("pull-rule-will-refuse", problem.Warning)
	servesUnscanned = problem.Define("pull-rule-unscanned", problem.Warning)
)

// Problems reports each pull rule that will soon refuse recently pulled images, or that would
// refuse them if it were enforced.
func (f Forecast) Problems() (list []problem.Problem) {
	for _, rule := range slices.Sorted(maps.Keys(f.Counts)) {
		if n := f.Counts[rule][Upcoming] + f.Counts[rule][Reported]; n > 0 {
			list = append(list, willRefuse.New(fmt.Sprintf("Recently pulled images that the pull rule %q will refuse within 14 days, or would if it were enforced: %d.", rule, n),
				"Sign or rebuild the images on the web page Refusals, or add exceptions."))
		}
	}
	return list
}

// UnscannedProblems reports the images that pass a pull rule only because they have no scan result.
// Such a rule is enforced and limits the severity of vulnerabilities, but accepts unscanned images.
func (c *Checker) UnscannedProblems(ctx context.Context) ([]problem.Problem, error) {
	list, err := c.Unscanned(ctx)
	if err != nil || len(list) == 0 {
		return nil, err
	}
	count := fmt.Sprint(len(list))
	if len(list) == MaxUnscanned {
		count += " or more"
	}
	return []problem.Problem{servesUnscanned.New(
		fmt.Sprintf("images that a severity rule accepts only because they have no scan result in this registry: %s, such as %s", count, list[0]),
		`run "scan" for this registry. If an image cannot be scanned, delete it, or add its digest to the rule's exceptions`,
	)}, nil
}
