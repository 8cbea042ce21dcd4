package web

import (
	"context"
	"net/http"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/config"
	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/server/access/tokens"
	"github.com/elliptics-registry/elliptics-registry/internal/server/plan"
)

func newPlanner(t *testing.T, o *Options) *plan.Planner {
	settings, err := config.Default(t.TempDir())
	require.NoError(t, err)
	store := o.Images.(*images.Store)
	return plan.New(plan.Options{Settings: settings, Images: store, PullRules: o.PullRules, Tokens: tokens.New(store.Records(), tokens.Options{})})
}

func TestRefusalsOfPlans(t *testing.T) {
	var failure error
	c := newAPIClient(t, func(o *Options) {
		o.Plan = func(ctx context.Context, _ plan.Request) (*plan.Plan, error) {
			_, hasDeadline := ctx.Deadline()
			require.False(t, hasDeadline, "a plan may take longer than a page")
			return nil, failure
		}
	})
	for err, status := range map[error]int{plan.ErrBusy: http.StatusTooManyRequests, plan.ErrTooLarge: http.StatusRequestEntityTooLarge} {
		failure = err
		require.Contains(t, c.call(status, "/ui/plan", `{"configuration": "{}"}`), err.Error())
	}
	require.Contains(t, c.call(http.StatusBadRequest, "/ui/plan", `{"configuration": "`+strings.Repeat("a", regularBody)+`"}`), "larger than 1.0 MiB")
	c.call(http.StatusBadRequest, "/ui/plan", `{"configuration": "{}", "files": "/etc/key.pub"}`)
}
