package web

import (
	"slices"
	"strings"

	"github.com/elliptics-registry/elliptics-registry/internal/admin/ops"
	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/server/access/teams"
	"github.com/elliptics-registry/elliptics-registry/internal/server/web/reports"
	"github.com/elliptics-registry/elliptics-registry/internal/server/web/route"
	"github.com/elliptics-registry/elliptics-registry/internal/supplychain/pullrules"
)

// nearlyFull is the percentage from which a quota needs attention, as on the Space page.
const nearlyFull = 90

// teamAttention is the list at the top of a team's home. It has only what the viewer may see.
type teamAttention struct {
	Refused []images.ImageRef
	Quotas  []reports.Quota
	// Stopped is a clause that says why the team's retention rules delete nothing, or "".
	Stopped string
	Tokens  []ops.Token // those that expire soon, the earliest first
	// Webhooks are those that fail or have stopped.
	Webhooks []ops.Webhook
	// Misdirected are the settings for which teams.NamesNamespace is true.
	Misdirected []settingName
}

// settingName identifies a team's rule or webhook, and the tab that shows it.
type settingName struct{ Kind, Name, Tab string }

// IsEmpty reports whether nothing needs attention.
func (a *teamAttention) IsEmpty() bool {
	return len(a.Refused)+len(a.Quotas)+len(a.Tokens)+len(a.Webhooks)+len(a.Misdirected) == 0 && a.Stopped == ""
}

// findAttention selects from a complete page, and adds notices to it.
func (h *Handler) findAttention(r *route.Request, t *teams.Team, v *TeamPage) (a teamAttention) {
	a.Refused = h.refusedImages(r, t, v)
	a.Quotas = slices.DeleteFunc(slices.Concat(v.Quotas, h.innerQuotas(r, t, v)), func(q reports.Quota) bool { return q.Percent() < nearlyFull })
	if v.OwnRetention.IsStopped() {
		a.Stopped = v.OwnRetention.Stopped
	}
	a.Tokens = slices.DeleteFunc(slices.Clone(v.Tokens), func(t ops.Token) bool { return !t.ExpiresSoon })
	slices.SortFunc(a.Tokens, func(x, y ops.Token) int { return x.Expires.Compare(y.Expires) })
	var hooks ops.TeamWebhooks
	if v.MayManage && !v.Header.Suspended {
		var err error
		hooks, err = h.readWebhooks(r.Context(), t)
		h.noteUnread(&v.Notices, "The team's webhooks", err)
	}
	a.Misdirected = misdirectedSettings(t.Namespace, v, hooks.Webhooks)
	a.Webhooks = slices.DeleteFunc(hooks.Webhooks, func(hook ops.Webhook) bool { return hook.Stopped == "" && !hook.IsFailing() })
	return a
}

func misdirectedSettings(namespace string, v *TeamPage, hooks []ops.Webhook) (list []settingName) {
	check := func(name settingName, repositories []string) {
		if teams.NamesNamespace(namespace, repositories) {
			list = append(list, name)
		}
	}
	for _, rule := range v.OwnImmutable.Rules {
		check(settingName{"immutability rule", rule.Name, "immutable"}, rule.Repositories)
	}
	for _, rule := range v.OwnRetention.Rules {
		check(settingName{"retention rule", rule.Name, "retention"}, rule.Repositories)
	}
	for _, hook := range hooks {
		check(settingName{"webhook", hook.Name, "webhooks"}, hook.Repositories)
	}
	return list
}

// refusedImages returns the team's refused images that clients have recently requested, and those
// that the page lists. Checking every tag would be too slow.
func (h *Handler) refusedImages(r *route.Request, t *teams.Team, v *TeamPage) (list []images.ImageRef) {
	if !h.hasPullRules() {
		return nil
	}
	forecast := h.reports.Forecast.Get(r.Context(), listWait)
	h.noteUnread(&v.Notices, "The refused images", forecast.Err)
	if forecast.At.IsZero() && forecast.Err == nil {
		v.Notices.Add("The images are still being checked against the pull rules. Reload in a moment.")
	}
	isListed := make(map[images.ImageRef]bool)
	for _, image := range forecast.Value.Images {
		isVisible := t.Has(image.Repository) && r.Viewer.MayPull(image.Repository)
		if !isVisible || image.Violations[0].Status != pullrules.Refused {
			continue
		}
		ref := images.ImageRef{Repository: image.Repository, Digest: image.Digest}
		for _, tag := range image.Tags {
			ref.Tag = tag
			isListed[images.ImageRef{Repository: image.Repository, Tag: tag}] = true
		}
		list = append(list, ref)
	}
	for _, row := range v.Listing.Repositories {
		ref := images.ImageRef{Repository: row.Name, Tag: row.Newest}
		if row.Assessment != nil && row.Assessment.Verdict == string(pullrules.Refused) && !isListed[ref] {
			list = append(list, ref)
		}
	}
	return list
}

// innerQuotas returns the quotas that apply to only a part of the team's namespace.
func (h *Handler) innerQuotas(r *route.Request, t *teams.Team, v *TeamPage) []reports.Quota {
	if !slices.ContainsFunc(v.Rules, func(rule TeamRule) bool { return rule.Kind == "quota" }) {
		return nil
	}
	all := h.reports.Quotas.Get(r.Context(), listWait)
	h.noteUnread(&v.Notices, "The quotas", all.Err)
	return slices.DeleteFunc(reports.VisibleQuotas(all.Value, r.Viewer), func(q reports.Quota) bool {
		return !strings.HasPrefix(strings.TrimSuffix(q.Scope, "/"), t.Namespace+"/")
	})
}
