package status

import (
	"context"
	"fmt"
	"time"

	"github.com/elliptics-registry/elliptics-registry/internal/base/problem"
	"github.com/elliptics-registry/elliptics-registry/internal/server/options"
	"github.com/elliptics-registry/elliptics-registry/internal/store/kv"
)

var (
	writesMissed = problem.Define("storage-writes-missed", problem.Notice)
	mergePending = problem.Define("storage-merge-pending", problem.Notice)
)

// groupNotices reports the Elliptics groups that have missed writes, or that wait for "merge". Both
// follow from routine work on the nodes, so they are only notices.
func (m *Monitor) groupNotices(ctx context.Context) (list []problem.Problem, _ error) {
	remedy := `Run "scrub" while all nodes are up, and before you take a disk out of service.`
	if m.storage.Parameters.CatchUpLimit() > 0 && !options.ReadOnly(m.settings.Config) {
		remedy = `Keep all nodes up until a registry has copied the writes, or run "scrub". Take no disk out of service before that.`
	}
	groups := m.registry.Records.Groups()
	placer, hasNodes := groups.Store.(kv.Placer)
	marks, err := groups.GapMarks(ctx)
	ctx, cancel := context.WithTimeout(ctx, time.Second) // A group that hangs is a problem of its own.
	defer cancel()
	for _, g := range groups.IDs {
		if _, isMarked := marks[g]; isMarked {
			list = append(list, writesMissed.New(fmt.Sprintf("Group %d has missed writes, which therefore have fewer replicas.", g), remedy))
		}
		if hasNodes && placer.AwaitsMerge(ctx, g) {
			list = append(list, mergePending.New(fmt.Sprintf("A node has joined or left group %d, so garbage collection and repairs are paused.", g),
				`Run "merge", which moves the records to the nodes that own them now.`))
		}
	}
	return list, err
}
