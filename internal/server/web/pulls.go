package web

import (
	"context"

	"github.com/elliptics-registry/elliptics-registry/internal/server/web/inspect"
)

// addPulls sets v.Pulls. The page works without the counts, so a failure is only a notice.
func (h *Handler) addPulls(ctx context.Context, v *RepositoryPage) {
	if h.opt.PullCounts == nil {
		return
	}
	days, err := h.opt.PullCounts.Read(ctx, v.Name)
	if err != nil {
		h.opt.Logger.Warn("cannot read pull counts for a page", "repository", v.Name, "error", err)
		v.Notices.Add("The chart of pulls is missing, because %s.", inspect.WhyUnreadable(err))
	}
	v.Pulls = days
}

// pullChart holds the figures of the bar chart of a repository's pulls.
type pullChart struct{ Total, Peak, Today int }

// Chart summarizes v.Pulls.
func (v *RepositoryPage) Chart() (c pullChart) {
	for _, day := range v.Pulls {
		c.Total += day.Pulls
		c.Peak = max(c.Peak, day.Pulls)
		c.Today = day.Pulls
	}
	return c
}

// Height returns the height of a bar in percent. A single pull stays visible beside any peak.
func (c pullChart) Height(pulls int) int { return max(100*pulls/c.Peak, 3) }
