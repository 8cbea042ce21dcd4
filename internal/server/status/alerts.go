package status

import (
	"context"
	"os"
	"slices"

	"github.com/elliptics-registry/elliptics-registry/internal/base/problem"
	"github.com/elliptics-registry/elliptics-registry/internal/server/alerting"
	"github.com/elliptics-registry/elliptics-registry/internal/server/ready"
)

// alertsKey names the record with the problems that webhooks have been told about.
const alertsKey = "elliptics-registry:alerts"

// sendAlerts sends problems to the webhooks that ask for them, until ctx ends.
func (m *Monitor) sendAlerts(ctx context.Context) {
	key, host := alertsKey, ""
	// Registries on Elliptics groups do not see each other's problems, so each reports its own.
	if m.storage.Node == nil && m.storage.Cluster == nil {
		host, _ = os.Hostname() // Without a name, the port still tells some registries apart.
		key += ":" + host + " " + m.config.HTTP.Addr
	}
	observe := func(ctx context.Context) alerting.Observation { return m.observe(ctx, host) }
	alerting.New(observe, m.registry.Notifier, m.record(key)).Run(ctx)
}

// observe runs the checks whose results are outdated. Unless host is "", it is the machine of every
// problem.
func (m *Monitor) observe(ctx context.Context, host string) (o alerting.Observation) {
	if m.registry.IsDrill() { // It has the webhooks of production.
		return o
	}
	problems := m.problems(ctx, statusTimeout, (*problem.Monitor).Recent)
	o.Status = m.withUnexplained(ctx, m.statusOf(problems))
	if host != "" {
		for _, list := range [][]problem.Problem{o.Status.Problems, o.Status.Notices} {
			for i := range list {
				list[i].Machines = []string{host}
			}
		}
	}
	dismissed := m.dismissed.Load()
	for _, p := range o.Status.Notices {
		isDismissed := dismissed != nil && slices.Contains(*dismissed, p.ID)
		if isDismissed || slices.Contains(m.loaded.Load().Config.Status.Notices, p.Code) {
			o.Muted = append(o.Muted, p.Code)
		}
	}
	// Many checks report nothing during a start or an outage.
	c := m.ready.Condition(ctx)
	hasFailedCheck := slices.ContainsFunc(problems, func(p problem.Problem) bool { return p.Code == problem.Incomplete.Code })
	o.IsComplete = !hasFailedCheck && !m.isStarting() && c.Status != ready.StatusUnavailable && !c.NoQuorum
	if m.storage.Cluster != nil {
		o.Silent, o.Rank = compareMembers(o.Status.Machines, m.storage.Cluster.Self().Name)
	}
	return o
}

// compareMembers returns the members that have not reported, and the number of the others whose
// names precede self.
func compareMembers(members []problem.Machine, self string) (silent []string, rank int) {
	for _, member := range members {
		switch {
		case member.Name == self:
		case member.Version == "":
			silent = append(silent, member.Name)
		case member.Name < self:
			rank++
		}
	}
	return silent, rank
}
