package apiclient

import (
	"context"
	"encoding/json"
	"net/http"

	"github.com/elliptics-registry/elliptics-registry/internal/base/apicode"
	"github.com/elliptics-registry/elliptics-registry/internal/formats/workload"
	"github.com/elliptics-registry/elliptics-registry/internal/images/running"
)

// ReportRunning replaces the registry's list of the images that are running in an environment (see
// package images/running). hosts lists other host names of this registry that may appear in the
// image references. If the list is partial, the registry keeps the images that it omits until a
// confirmation, unless the registry is too old for that.
func (c *Client) ReportRunning(ctx context.Context, environment string, list *workload.List, hosts []string) (*running.Receipt, error) {
	result := new(running.Receipt)
	// Send the host of the base URL too. The registry cannot rely on the Host header, because a
	// proxy may have changed it.
	request := map[string]any{"environment": environment, "images": list.References, "hosts": append([]string{c.base.Host}, hosts...)}
	if list.Partial {
		request["coverage"] = "partial"
		err := c.callRetrying(ctx, "running/report", request, result)
		if Code(err) != apicode.UnknownParameter {
			return result, err
		}
		delete(request, "coverage")
	}
	return result, c.callRetrying(ctx, "running/report", request, result)
}

// Environments lists the environments that report their running images. It includes only those that
// the user may see.
func (c *Client) Environments(ctx context.Context) (*running.EnvironmentList, error) {
	result := new(running.EnvironmentList)
	return result, c.callRetrying(ctx, "running", nil, result)
}

// ConfirmEnvironment confirms that the latest report of running images from an environment is
// complete. If a report is much shorter than the previous one, the registry suspects a mistake. It
// then counts the omitted images as running until it gets this confirmation.
func (c *Client) ConfirmEnvironment(ctx context.Context, environment string) (*running.Release, error) {
	result := new(running.Release)
	return result, c.callRetrying(ctx, "running/confirm", map[string]any{"environment": environment}, result)
}

// RemoveEnvironment makes the registry forget an environment, together with the list of the images
// that are running there.
func (c *Client) RemoveEnvironment(ctx context.Context, environment string) (*running.Release, error) {
	result := new(running.Release)
	return result, c.callRetrying(ctx, "running/remove", map[string]any{"environment": environment}, result)
}

// callRetrying is like call, but retries a 404 response on a new connection, because during a
// rolling upgrade a load balancer may choose an older machine that lacks the route.
func (c *Client) callRetrying(ctx context.Context, path string, request map[string]any, result any) (err error) {
	var body []byte
	if request != nil {
		if body, err = json.Marshal(request); err != nil {
			return err
		}
	}
	for range statusAttempts {
		if err = c.call(ctx, path, nil, body, result); Status(err) != http.StatusNotFound {
			break
		}
		c.Close()
	}
	return err
}
