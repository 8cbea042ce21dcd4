package ops

import "time"

// These are the operations on a team's webhooks.
var (
	AddWebhook    = Op[AddWebhookRequest, NewWebhook]{"teams/webhooks/add"}
	RemoveWebhook = Op[TeamItemRequest, TeamWebhooks]{"teams/webhooks/remove"}
	TestWebhook   = Op[TeamItemRequest, Delivery]{"teams/webhooks/test"}
)

// AddWebhookRequest describes a new webhook.
type AddWebhookRequest struct {
	Team    string   `json:"team" param:"required"`
	Name    string   `json:"name" param:"required"`
	URL     string   `json:"url" param:"required"`
	Format  string   `json:"format,omitempty"` // default: distribution
	Actions []string `json:"actions,omitzero"` // default: push
	// Repositories are relative to the team's namespace. Default: the whole namespace.
	Repositories []string `json:"repositories,omitzero" param:"blank"`
	Tags         []string `json:"tags,omitzero" param:"blank"`
	Header       string   `json:"header,omitempty" param:"blank"`
	HeaderValue  string   `json:"header_value,omitempty" param:"blank"`
}

// Webhook is a team's webhook without its secrets.
type Webhook struct {
	ID           string    `json:"id"`
	Name         string    `json:"name"`
	Origin       string    `json:"origin"` // the URL without its path and query
	Format       string    `json:"format"`
	Actions      []string  `json:"actions"`
	Repositories []string  `json:"repositories,omitempty"`
	Tags         []string  `json:"tags,omitempty"`
	Header       string    `json:"header,omitempty"` // only the name
	By           string    `json:"by"`
	Added        time.Time `json:"added"`
	// Stopped is a clause that says why the webhook sends nothing, or "".
	Stopped string `json:"stopped,omitempty"`
	// Waiting and Lost count events on the machine that has responded.
	Waiting int `json:"waiting"`
	Lost    int `json:"lost"`
}

// NewWebhook is the only response that has a webhook's secret.
type NewWebhook struct {
	Webhook
	Secret string `json:"secret"`
}

// TeamWebhooks holds a team's webhooks.
type TeamWebhooks struct {
	Team     string    `json:"team"`
	Webhooks []Webhook `json:"webhooks"`
	Origins  []string  `json:"origins"` // the addresses that the configuration allows
	// Closed is a clause that says why the team cannot add webhooks, or "".
	Closed string `json:"closed,omitempty"`
	// Deliveries are the latest attempts of Machine, newest first.
	Deliveries []Delivery `json:"deliveries"`
	Machine    string     `json:"machine,omitempty"`
}

// Delivery is an attempt to send an event.
type Delivery struct {
	Time       time.Time `json:"time"`
	Webhook    string    `json:"webhook"`
	Action     string    `json:"action"`
	Repository string    `json:"repository"`
	Tag        string    `json:"tag,omitempty"`
	Accepted   bool      `json:"accepted"`
	Outcome    string    `json:"outcome"` // the HTTP status, or why there is none
}
