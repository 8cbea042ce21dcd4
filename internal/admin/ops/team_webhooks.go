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
	Team string `json:"team" param:"required"`
	Name string `json:"name" param:"required"`
	URL  string `json:"url" param:"required"`
	// distribution, which is the default, cloudevents, or chat.
	Format string `json:"format,omitempty"`
	// One or more of push, delete, and vulnerability. The default is push.
	Actions []string `json:"actions,omitzero"`
	// Patterns relative to the team's namespace. The default is all.
	Repositories []string `json:"repositories,omitzero" param:"blank"`
	Tags         []string `json:"tags,omitzero" param:"blank"`
	Header       string   `json:"header,omitempty" param:"blank"`
	HeaderValue  string   `json:"header_value,omitempty" param:"blank"`
}

// Webhook describes a team's webhook without its secrets.
type Webhook struct {
	ID           string    `json:"id"`
	Name         string    `json:"name"`
	Origin       string    `json:"origin"` // the URL without its path and query
	Format       string    `json:"format"`
	Actions      []string  `json:"actions"`
	Repositories []string  `json:"repositories,omitempty"`
	Tags         []string  `json:"tags,omitempty"`
	Header       string    `json:"header,omitempty"` // the name of the header
	By           string    `json:"by"`
	Added        time.Time `json:"added"`
	Stopped      string    `json:"stopped,omitempty"` // why the webhook sends nothing
	Waiting      int       `json:"waiting"`           // the events in this machine's queue
	Lost         int       `json:"lost"`              // the events that this machine has dropped
	// This machine's latest attempt since its start.
	Last *Delivery `json:"last,omitempty"`
	// When this machine repeats a failed attempt.
	NextAttempt time.Time `json:"next_attempt,omitzero"`
}

// IsFailing reports whether the latest attempt has failed.
func (w Webhook) IsFailing() bool { return w.Last != nil && !w.Last.Accepted }

// NewWebhook describes a team's new webhook.
type NewWebhook struct {
	Webhook
	Secret string `json:"secret"` // the key of the Standard Webhooks signature
}

// TeamWebhooks describes a team's webhooks.
type TeamWebhooks struct {
	Team       string     `json:"team"`
	Namespace  string     `json:"namespace"` // what the patterns of repositories are relative to
	Webhooks   []Webhook  `json:"webhooks"`
	Origins    []string   `json:"origins"`          // the addresses that the configuration allows
	Closed     string     `json:"closed,omitempty"` // why the team cannot add webhooks
	Deliveries []Delivery `json:"deliveries"`       // this machine's latest attempts, newest first
	Machine    string     `json:"machine,omitempty"`
}

// Delivery describes an attempt to send an event.
type Delivery struct {
	Time       time.Time `json:"time"`
	Webhook    string    `json:"webhook"`
	Action     string    `json:"action"`
	Repository string    `json:"repository"`
	Tag        string    `json:"tag,omitempty"`
	Accepted   bool      `json:"accepted"`
	Outcome    string    `json:"outcome"` // the HTTP status, or why there is none
}
