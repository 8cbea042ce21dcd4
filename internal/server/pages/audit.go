package pages

import (
	"fmt"
	"strings"
	"time"

	"github.com/elliptics-registry/elliptics-registry/internal/server/access"
	"github.com/elliptics-registry/elliptics-registry/internal/server/web"
)

// auditPage gives the web pages access to the audit log.
type auditPage struct{ audit *access.Audit }

func (p auditPage) events(before time.Time, each func(web.Event) bool) error {
	return p.audit.Backward(before, func(r access.Record) bool {
		e := web.Event{Time: r.Time, User: r.User, Client: r.Client, Action: r.Action, Denied: r.Denied, Failed: !r.Denied && r.Reason != "", Rule: r.Rule, What: r.Repository}
		if r.Denied {
			e.Reason = r.Reason
		}
		switch {
		case r.Exception != nil:
			e.What = fmt.Sprintf("%s in %s: %s", r.Exception.Target, r.Repository, r.Exception.Reason)
			e.Rule = r.Exception.Rule
		case len(r.Changes) > 0:
			e.What = strings.Join(r.Changes, ", ")
		case r.Role != "":
			e.What = fmt.Sprintf("%s as %s in %s", r.For, r.Role, r.Team)
		case r.Team != "" && r.For != "":
			e.What = r.For + " in " + r.Team
		case r.Team != "":
			e.What = r.Team
		case len(r.Tags) > 0:
			e.What += ":" + strings.Join(r.Tags, ", ")
		case r.Digest != "":
			e.What += "@" + string(r.Digest)
		case len(r.Groups) > 0:
			e.What = r.For + " in " + strings.Join(r.Groups, ", ")
		case r.For != "":
			e.What = r.For
		}
		e.From = r.From
		return each(e)
	})
}
