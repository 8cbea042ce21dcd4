package apiclient

import (
	"context"
	"encoding/json"

	"github.com/elliptics-registry/elliptics-registry/internal/formats/workload"
	"github.com/elliptics-registry/elliptics-registry/internal/images/running"
)

// ReportRunning replaces the registry's list of the images that are running in an environment (see
// package images/running). hosts lists other host names of this registry that may appear in the
// image references. If the list is partial, the registry keeps the images that it omits until a
// confirmation.
func (c *Client) ReportRunning(ctx context.Context, environment string, list *workload.List, hosts []string) (*running.Receipt, error) {
	result := new(running.Receipt)
	// Send the host of the base URL too. The registry cannot rely on the Host header, because a
	// proxy may have changed it.
	request := map[string]any{"environment": environment, "images": list.References, "hosts": append([]string{c.base.Host}, hosts...)}
	if list.Partial {
		request["coverage"] = "partial"
	}
	return result, c.callWith(ctx, "running/report", request, result)
}

// Environments lists the environments that report their running images. It includes only those that
// the user may see.
func (c *Client) Environments(ctx context.Context) (*running.EnvironmentList, error) {
	result := new(running.EnvironmentList)
	return result, c.callWith(ctx, "running", nil, result)
}

// ConfirmEnvironment confirms that the latest report of running images from an environment is
// complete. If a report is much shorter than the previous one, the registry suspects a mistake. It
// then counts the omitted images as running until it gets this confirmation.
func (c *Client) ConfirmEnvironment(ctx context.Context, environment string) (*running.Release, error) {
	result := new(running.Release)
	return result, c.callWith(ctx, "running/confirm", map[string]any{"environment": environment}, result)
}

// RemoveEnvironment makes the registry forget an environment, together with the list of the images
// that are running there.
func (c *Client) RemoveEnvironment(ctx context.Context, environment string) (*running.Release, error) {
	result := new(running.Release)
	return result, c.callWith(ctx, "running/remove", map[string]any{"environment": environment}, result)
}

// callWith is like call, but encodes the request. If that is nil, it sends a GET request.
func (c *Client) callWith(ctx context.Context, path string, request map[string]any, result any) (err error) {
	var body []byte
	if request != nil {
		if body, err = json.Marshal(request); err != nil {
			return err
		}
	}
	return c.call(ctx, path, nil, body, result)
}
