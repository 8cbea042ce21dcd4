package metrics

import (
	"github.com/prometheus/client_golang/prometheus"

	"github.com/elliptics-registry/elliptics-registry/internal/base/task"
)

var (
	taskRuns    = desc("task_runs_total", "Attempts of a background task, by result.", "task", "target", "result")
	taskSuccess = desc("task_last_success_timestamp_seconds", "Time of the last success of a background task in this process.", "task", "target")
	taskFailing = desc("task_failing_seconds", "How long a background task has failed without a success; 0 if it is not failing.", "task", "target")
	queuedDesc  = desc("notifications_queued", "Events that wait for delivery to an endpoint.", "endpoint")
	lostDesc    = desc("notifications_lost_total", "Events that an endpoint rejected, or that found its queue full.")
)

func collectTasks(ch chan<- prometheus.Metric, tasks []task.Status) {
	for _, t := range tasks {
		ch <- count(taskRuns, t.Successes, t.Name, t.Target, "success")
		ch <- count(taskRuns, t.Failures, t.Name, t.Target, "failure")
		ch <- gauge(taskFailing, t.FailingFor().Seconds(), t.Name, t.Target)
		if !t.LastSuccess.IsZero() {
			ch <- gauge(taskSuccess, float64(t.LastSuccess.UnixMilli())/1000, t.Name, t.Target)
		}
	}
}

func (c *collector) notifications(ch chan<- prometheus.Metric) {
	var lost uint64 // The counter of lost events is exported even if no webhook is configured.
	if c.s.Lost != nil {
		lost = c.s.Lost()
	}
	ch <- count(lostDesc, lost)
	if c.s.Queued != nil {
		for endpoint, n := range c.s.Queued() {
			ch <- gauge(queuedDesc, float64(n), endpoint)
		}
	}
}
