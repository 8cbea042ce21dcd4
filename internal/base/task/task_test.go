package task_test

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/base/sleep"
	"github.com/elliptics-registry/elliptics-registry/internal/base/task"
)

func TestFailuresAreCountedAndLoggedSparingly(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var log bytes.Buffer
		runner := task.NewRunner(slog.New(slog.NewTextHandler(&log, nil)))
		ctx, cancel := context.WithCancel(t.Context())
		start, done := time.Now(), make(chan struct{})
		go func() {
			defer close(done)
			for sleep.For(ctx, time.Second) == nil {
				var err error
				if age := time.Since(start); age > time.Second && age <= 15*time.Minute {
					err = errors.New("connection\nrefused")
				}
				runner.TaskFor("webhook", "deploy").Report(ctx, err)
			}
		}()

		time.Sleep(15 * time.Minute)
		synctest.Wait()
		require.Equal(t, []task.Status{{
			Name: "webhook", Target: "deploy", Successes: 1, Failures: 899,
			LastSuccess: start.Add(time.Second), FailingSince: start.Add(2 * time.Second), Error: "connection refused",
		}}, runner.Statuses())
		require.Equal(t, 898*time.Second, runner.Statuses()[0].FailingFor())

		time.Sleep(2 * time.Second)
		synctest.Wait()
		cancel()
		<-done
		require.Equal(t, []task.Status{{Name: "webhook", Target: "deploy", Successes: 3, Failures: 899, LastSuccess: time.Now()}}, runner.Statuses())
		require.Zero(t, runner.Statuses()[0].FailingFor())
		require.Equal(t, 2, strings.Count(log.String(), `failed" task=webhook target=deploy error="connection refused"`), log.String())
		require.Equal(t, 1, strings.Count(log.String(), "works again"))
	})
}

func TestFlappingTaskDoesNotFloodTheLog(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var log bytes.Buffer
		flapping := task.NewRunner(slog.New(slog.NewTextHandler(&log, nil))).Task("flapping")
		for i := range 120 {
			flapping.Report(t.Context(), fmt.Errorf("error %d%s", i, strings.Repeat("x", 10_000)))
			flapping.Report(t.Context(), nil)
			time.Sleep(time.Second)
		}
		require.Equal(t, 4, strings.Count(log.String(), "\n"), "one failure and one recovery each minute")
		require.Less(t, log.Len(), 2000)
	})
}

func TestShutdownAndSkipAreNeitherSuccessNorFailure(t *testing.T) {
	runner := task.NewRunner(nil)
	stopped, cancel := context.WithCancel(t.Context())
	cancel()
	runner.Task("b").Report(stopped, stopped.Err())
	runner.Task("a").Report(t.Context(), errors.New("no quorum"))
	runner.Task("a").Skip()
	require.Equal(t, []task.Status{{Name: "a", Failures: 1}, {Name: "b"}}, runner.Statuses())
}
