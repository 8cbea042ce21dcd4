package apiclient

import (
	"context"
	"encoding/json"
	"errors"
	"time"

	"github.com/elliptics-registry/elliptics-registry/internal/admin/ops"
)

// maxPlanRequest is the size limit of the route /ui/plan, in bytes.
const maxPlanRequest = 1 << 20

// ErrPolicyTooLarge means that a policy exceeds the size that the registry accepts for a plan.
var ErrPolicyTooLarge = errors.New("the policy and its keys exceed the limit of 1 MiB for a plan; use patterns or groups to shorten the rules")

// Plan requests the plan for a configuration from /ui/plan, waits for at most timeout, and decodes
// the JSON response into result. files holds the public keys that the configuration names, by their
// configuration key.
func (c *Client) Plan(ctx context.Context, configuration string, files map[string][]byte, timeout time.Duration, result any) error {
	request := ops.PlanRequest{Configuration: configuration}
	for key, content := range files {
		if len(content) > 0 {
			request.Files = append(request.Files, key+"\n"+string(content))
		}
	}
	body, err := json.Marshal(request)
	if err != nil {
		return err
	}
	if len(body) > maxPlanRequest {
		return ErrPolicyTooLarge
	}
	return c.withTimeout(timeout).call(ctx, ops.Plan.Path, nil, body, result)
}
