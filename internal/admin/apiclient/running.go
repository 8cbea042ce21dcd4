package apiclient

import (
	"context"
	"encoding/json"
	"net/http"

	"github.com/elliptics-registry/elliptics-registry/internal/images/running"
)

// ReportRunning replaces the list of an environment. hosts are further names of the registry.
func (c *Client) ReportRunning(ctx context.Context, environment string, references, hosts []string) (*running.Receipt, error) {
	result := new(running.Receipt)
	// A proxy may change the Host header, so name the host of the URL too.
	request := map[string]any{"environment": environment, "images": references, "hosts": append([]string{c.base.Host}, hosts...)}
	return result, c.callRunning(ctx, "running/report", request, result)
}

// Environments lists the environments that the login may see.
func (c *Client) Environments(ctx context.Context) (*running.EnvironmentList, error) {
	result := new(running.EnvironmentList)
	return result, c.callRunning(ctx, "running", nil, result)
}

// ConfirmEnvironment accepts that the unconfirmed images of an environment no longer run.
func (c *Client) ConfirmEnvironment(ctx context.Context, environment string) (*running.Release, error) {
	result := new(running.Release)
	return result, c.callRunning(ctx, "running/confirm", map[string]any{"environment": environment}, result)
}

// RemoveEnvironment removes an environment.
func (c *Client) RemoveEnvironment(ctx context.Context, environment string) (*running.Release, error) {
	result := new(running.Release)
	return result, c.callRunning(ctx, "running/remove", map[string]any{"environment": environment}, result)
}

// callRunning retries the status 404 on new connections, for the same reason as Problems.
func (c *Client) callRunning(ctx context.Context, path string, request map[string]any, result any) (err error) {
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
