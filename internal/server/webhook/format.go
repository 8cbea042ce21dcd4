package webhook

import (
	"encoding/json"
	"net/url"
	"time"
	"uuid"

	"github.com/distribution/distribution/v3/notifications"

	"github.com/elliptics-registry/elliptics-registry/internal/formats/scan"
)

// event is the notification that a webhook receives about a pull or a change. It names at most one
// tag.
type event struct {
	notifications.Event
	Findings []scan.Finding `json:"findings,omitempty"` // vulnerabilities from a scan; not part of Distribution's format
	via      address
	blob     bool // the target is a blob, not a manifest or a tag

	findingCount int       // including those beyond maxFindings
	stamp        time.Time // see summary.Stamp
}

// identify makes the event a new one, for a tag or for "".
func (e *event) identify(tag string) {
	e.ID = uuid.NewV4().String()
	e.Timestamp = time.Now()
	e.Target.Tag = tag
}

// address says how a client has reached the registry. Receivers build an image's name from it, so
// it is stored for the announcements of a start.
type address struct {
	// The scheme and the host of the registry's public URLs, and their path before /v2 and /ui.
	Scheme string `json:"scheme"`
	Host   string `json:"host"`
	Prefix string `json:"prefix,omitempty"`
	// RequestHost is the request's Host header, if that differs from Host.
	RequestHost string `json:"request_host,omitempty"`
}

func (a address) origin() *url.URL { return &url.URL{Scheme: a.Scheme, Host: a.Host} }

// eventFormat encodes events as request bodies.
type eventFormat struct {
	name, mediaType string
	encode          func(*event) ([]byte, error)
	isForPeople     bool // the receiver gets no minor events, and one event for each chatInterval
}

// formatNamed returns the event format that the configuration key "format" of an endpoint selects.
func formatNamed(name string) eventFormat {
	switch name {
	case "cloudevents":
		return eventFormat{name: name, mediaType: "application/cloudevents+json; charset=utf-8", encode: encodeCloudEvent}
	case "chat":
		return eventFormat{name: name, mediaType: "application/json", encode: encodeChat, isForPeople: true}
	}
	return eventFormat{name: "distribution", mediaType: notifications.EventsMediaType, encode: encodeEnvelope}
}

// encodings encodes an event once for each format, however many webhooks get it.
type encodings struct {
	event
	bodies map[string][]byte
}

func (e *encodings) in(format eventFormat) (queuedEvent, error) {
	if e.bodies == nil {
		e.bodies = make(map[string][]byte)
	}
	if e.bodies[format.name] == nil {
		body, err := format.encode(&e.event)
		if err != nil {
			return queuedEvent{}, err
		}
		e.bodies[format.name] = body
	}
	s := summary{ID: e.ID, Action: e.Action, Repository: e.Target.Repository, Tag: e.Target.Tag, Stamp: e.stamp, Via: e.via}
	return queuedEvent{summary: s, body: e.bodies[format.name], since: time.Now()}, nil
}

// encodeEnvelope encodes an event as Distribution's notifications.Envelope.
func encodeEnvelope(e *event) ([]byte, error) {
	return json.Marshal(struct {
		Events []*event `json:"events"`
	}{[]*event{e}})
}

// cloudEvent is an event in the structured JSON format of CloudEvents 1.0.
type cloudEvent[Data any] struct {
	SpecVersion     string    `json:"specversion"`
	ID              string    `json:"id"`
	Source          string    `json:"source"`
	Type            string    `json:"type"`
	Subject         string    `json:"subject"`
	Time            time.Time `json:"time"`
	DataContentType string    `json:"datacontenttype"`
	Data            Data      `json:"data"`
}

// cloudEventData is the payload for a pull or a change. Argo CD Image Updater depends on the names
// of the first four fields.
type cloudEventData struct {
	Registry       string `json:"registry"`
	Repository     string `json:"repository"`
	Tag            string `json:"tag,omitempty"`
	Digest         string `json:"digest,omitempty"`
	MediaType      string `json:"media_type,omitempty"`
	Size           int64  `json:"size,omitempty"`
	URL            string `json:"url,omitempty"`
	FromRepository string `json:"from_repository,omitempty"`
	User           string `json:"user,omitempty"`

	Findings []scan.Finding `json:"findings,omitempty"`
}

func encodeCloudEvent(e *event) ([]byte, error) {
	// Argo CD Image Updater accepts an event only if its type contains "image" or "container".
	kind := "image"
	if e.blob {
		kind = "blob"
	}
	// Never put a digest into the subject, because receivers would mistake the text after the
	// digest's colon for a tag.
	target := &e.Target
	subject := target.Repository
	if target.Tag != "" {
		subject += ":" + target.Tag
	}
	return json.Marshal(cloudEvent[cloudEventData]{
		SpecVersion: "1.0", ID: e.ID, Source: e.via.origin().String(), Type: "elliptics-registry." + kind + "." + e.Action,
		Subject: subject, Time: e.Timestamp.UTC(), DataContentType: "application/json",
		Data: cloudEventData{
			Registry: e.via.Host, Repository: target.Repository, Tag: target.Tag, Digest: target.Digest.String(),
			MediaType: target.MediaType, Size: target.Size, URL: target.URL, FromRepository: target.FromRepository, User: e.Actor.Name,
			Findings: e.Findings,
		},
	})
}
