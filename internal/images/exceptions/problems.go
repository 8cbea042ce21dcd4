package exceptions

import "github.com/elliptics-registry/elliptics-registry/internal/base/problem"

var listDamaged = problem.Define("pull-exceptions-damaged", problem.Warning)

// Problems reports a damaged list. A suspension has a problem of its own.
func (s *Stored) Problems() []problem.Problem {
	if !s.approvals.Damaged() && !s.withdrawals.Damaged() {
		return nil
	}
	return []problem.Problem{listDamaged.New("The approved exceptions of pull rules are damaged, so none of them applies.",
		`Run "repair". If the problem remains, read what its report counts as lost, run "repair --accept-loss", and check them with "exception list".`)}
}
