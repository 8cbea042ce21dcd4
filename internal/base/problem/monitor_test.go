package problem_test

import (
	"context"
	"errors"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/base/problem"
)

var (
	warning  = problem.Kind{Code: "a-warning", Severity: problem.Warning}.New("a cause", "a remedy")
	critical = problem.Kind{Code: "z-critical", Severity: problem.Critical}.New("a\ncause.", "a remedy")
)

func TestMonitor(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var runs atomic.Int32
		var failure error
		duration := 10 * time.Second
		m := problem.NewMonitor(problem.Source{Name: "the source", Interval: time.Minute, Check: func(ctx context.Context) ([]problem.Problem, error) {
			runs.Add(1)
			select {
			case <-time.After(duration):
				return []problem.Problem{warning}, failure
			case <-ctx.Done():
				return nil, ctx.Err()
			}
		}})
		defer m.Close()
		within := func(timeout time.Duration, list func(context.Context) []problem.Problem) (causes []string) {
			ctx, cancel := context.WithTimeout(t.Context(), timeout)
			defer cancel()
			for _, p := range list(ctx) {
				causes = append(causes, p.Cause)
			}
			return causes
		}

		require.Empty(t, within(time.Second, m.Recent))
		require.Equal(t, []string{"The check of the source has not finished yet."}, within(time.Second, m.Check))
		var callers sync.WaitGroup
		for range 10 {
			callers.Go(func() { require.Equal(t, []string{"A cause."}, within(time.Hour, m.Check)) })
		}
		callers.Wait()
		require.Equal(t, []string{"A cause."}, within(time.Hour, m.Recent))
		require.EqualValues(t, 1, runs.Load(), "callers share a run, and Recent reuses its result")

		failure = errors.New("broken")
		require.Equal(t, []string{"A cause."}, within(time.Second, m.Check), "a recent result replaces a slow run")
		require.Equal(t, []string{"A cause.", "The check of the source failed: broken."}, within(time.Hour, m.Check))

		failure = nil
		time.Sleep(20 * time.Second)
		require.Equal(t, []string{"A cause."}, within(time.Hour, m.Recent), "an error is retried early")

		duration = 24 * time.Hour
		require.Contains(t, within(time.Hour, m.Check)[1], "deadline exceeded")
	})
}

func TestNewStatus(t *testing.T) {
	on := func(p problem.Problem, machines ...string) problem.Problem {
		p.Machines = machines
		return p
	}
	incomplete := problem.Incomplete.New("a cause", "a remedy")
	s := problem.NewStatus([]problem.Problem{on(warning, "reg2"), incomplete, critical, on(warning, "reg1")}, make([]problem.Machine, 3))
	require.Equal(t, []problem.Problem{critical, on(warning, "reg1", "reg2")}, s.Problems)
	require.Equal(t, "critical", s.Verdict)
	require.Equal(t, "2 problems in 3 machines", s.Summary())
	require.Equal(t, "A cause.", critical.Cause)
	require.Equal(t, "warning", problem.NewStatus([]problem.Problem{incomplete}, nil).Verdict)
	require.Equal(t, problem.OK, problem.NewStatus(nil, nil).Verdict)
}
