package apiclient

import (
	"context"

	"github.com/elliptics-registry/elliptics-registry/internal/admin/ops"
	"github.com/elliptics-registry/elliptics-registry/internal/formats/workload"
	"github.com/elliptics-registry/elliptics-registry/internal/images/running"
)

// ReportRunning replaces the registry's list of the images that are running in an environment (see
// package images/running). hosts lists other host names of this registry that may appear in the
// image references. If the list is partial, the registry keeps the images that it omits until a
// confirmation.
func (c *Client) ReportRunning(ctx context.Context, environment string, list *workload.List, hosts []string) (*running.Receipt, error) {
	// Send the host of the base URL too. The registry cannot rely on the Host header, because a
	// proxy may have changed it.
	report := ops.RunningReport{Environment: environment, Images: list.References, Hosts: append([]string{c.base.Host}, hosts...)}
	if list.Partial {
		report.Coverage = "partial"
	}
	return Do(ctx, c, ops.ReportRunning, report)
}
