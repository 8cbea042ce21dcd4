package teamhooks

import (
	"net/http"
	"net/url"
	"slices"
	"strings"

	"golang.org/x/net/http/httpguts"

	"github.com/elliptics-registry/elliptics-registry/internal/config"
	"github.com/elliptics-registry/elliptics-registry/internal/config/policy"
	"github.com/elliptics-registry/elliptics-registry/internal/server/access/teams"
	"github.com/elliptics-registry/elliptics-registry/internal/server/api"
	"github.com/elliptics-registry/elliptics-registry/internal/server/webhook"
)

var (
	// actions are those that a webhook can select. Pulls would reveal what others run.
	actions = []string{api.ActionPush, api.ActionDelete, api.ActionVulnerability}
	formats = []string{"distribution", "cloudevents", "chat"}

	// reservedHeaders choose the server, or frame the request.
	reservedHeaders = []string{"host", "connection", "content-encoding", "content-length", "expect", "keep-alive", "te", "trailer", "transfer-encoding", "upgrade"}
)

// Definition is a webhook as a team has written it. It is stored, so the names of its fields must
// not change. Secret, HeaderValue, and the URL's path and query must never be shown or logged.
type Definition struct {
	Name    string   `json:"name"`
	URL     string   `json:"url"`
	Format  string   `json:"format"`
	Actions []string `json:"actions"`
	// Repositories are relative to the team's namespace. Default: the whole namespace.
	Repositories []string             `json:"repositories,omitempty"`
	Tags         []string             `json:"tags,omitempty"`
	Header       string               `json:"header,omitempty"`
	HeaderValue  string               `json:"header_value,omitempty"`
	Secret       config.WebhookSecret `json:"secret"`
}

// Origin returns the part of the URL that may be shown.
func (d *Definition) Origin() string {
	u, err := url.Parse(d.URL)
	if err != nil {
		return ""
	}
	return u.Scheme + "://" + u.Host
}

func (d *Definition) selection() policy.Selection {
	return policy.Selection{Name: d.Name, Repositories: d.Repositories, Tags: d.Tags}
}

// check validates everything but the URL. It fails with a teams.FieldError.
func (d *Definition) check(namespace string) error {
	if err := teams.CheckSelection("webhook", namespace, d.selection()); err != nil {
		return err
	}
	header := strings.ToLower(d.Header)
	isReserved := slices.Contains(reservedHeaders, header) || strings.HasPrefix(header, "webhook-") || strings.HasPrefix(header, "proxy-")
	isUnknown := func(action string) bool { return !slices.Contains(actions, action) }
	switch {
	case !slices.Contains(formats, d.Format):
		return teams.InvalidField("format", "the format must be distribution, cloudevents, or chat")
	case len(d.Actions) == 0 || slices.ContainsFunc(d.Actions, isUnknown):
		return teams.InvalidField("actions", "the actions must be one or more of push, delete, and vulnerability")
	case d.Header == "" && d.HeaderValue == "":
		return nil
	case !httpguts.ValidHeaderFieldName(d.Header):
		return teams.InvalidField("header", "the header needs a name without spaces or a colon, such as Authorization")
	case isReserved:
		return teams.InvalidField("header", "the registry sets the header %s itself; choose another", d.Header)
	case d.HeaderValue == "" || !httpguts.ValidHeaderFieldValue(d.HeaderValue):
		return teams.InvalidField("header_value", "the header needs a value on one line")
	}
	return nil
}

// running returns the webhook for the sender.
func (h Owned) running(maySend func() bool) webhook.TeamHook {
	namespace := h.Team.Namespace
	e := config.Endpoint{Name: h.Name, URL: h.URL, Format: h.Format, Repositories: h.selection().Below(namespace), Tags: h.Tags, Secret: h.Secret}
	if h.Header != "" {
		e.Headers = http.Header{h.Header: {h.HeaderValue}}
	}
	return webhook.TeamHook{ID: h.ID, Team: h.Team.Name, Namespace: namespace, Endpoint: e, Actions: h.Actions, MaySend: maySend}
}
