package gc

import (
	"context"
	"fmt"

	"github.com/dustin/go-humanize"

	"github.com/elliptics-registry/elliptics-registry/internal/base/problem"
)

var (
	budgetExceeded   = problem.Define("retention-budget-exceeded", problem.Notice)
	budgetUnmeasured = problem.Define("retention-budget-unmeasured", problem.Warning)
)

// BudgetProblems reports the budgets that retention cannot enforce.
func (c *Collector) BudgetProblems(ctx context.Context) (list []problem.Problem, _ error) {
	all, err := c.Budgets(ctx)
	for _, b := range all {
		switch {
		case b.Incomplete != "":
			list = append(list, budgetUnmeasured.New(
				fmt.Sprintf("The retention rule %q keeps all of its images, because it cannot measure them: %s.", b.Rule, b.Incomplete),
				`Run "repair". If the problem remains, run "repair --accept-loss".`))
		case b.Protected > b.Limit:
			list = append(list, budgetExceeded.New(
				fmt.Sprintf("The retention rule %q has a budget of %s, but must keep %s of recently used, newest, immutable, or running images.",
					b.Rule, humanize.IBytes(uint64(b.Limit)), humanize.IBytes(uint64(b.Protected))),
				"Delete the images that you no longer need, or raise the rule's `bytes` and reload the registry."))
		}
	}
	return list, err
}
