package webhook

import (
	"context"
	"crypto/sha256"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/elliptics-registry/elliptics-registry/internal/base/problem"
	"github.com/elliptics-registry/elliptics-registry/internal/base/sleep"
)

// AlertKind says what an Alert tells about its problem. It ends the type of a CloudEvent.
type AlertKind string

// The kinds of alerts.
const (
	AlertStarted   AlertKind = "started"   // the problem is new, or has a higher severity
	AlertContinues AlertKind = "continues" // a reminder
	AlertEnded     AlertKind = "ended"
)

// Alert is a message about a problem of the status. It has neither the cause nor the remedy, which
// name private repositories and logins.
type Alert struct {
	Kind        AlertKind        `json:"-"`
	Time        time.Time        `json:"-"`
	Code        string           `json:"code"`
	Severity    problem.Severity `json:"severity"`
	Description string           `json:"description"` // a fixed text for the code
	Machines    []string         `json:"machines,omitempty"`
}

// ID is the same for all attempts and machines on one day, so that receivers can detect duplicates.
func (a Alert) ID() string {
	return fmt.Sprintf("%s-%s-%s-%s", a.Code, a.Severity, a.Kind, a.Time.UTC().Format(time.DateOnly))
}

// ErrUnconfirmed means that a receiver may have shown an alert without accepting it.
var ErrUnconfirmed = errors.New("the receiver may have the message")

// AlertEndpoints returns the names of the endpoints that get problems instead of events.
func (n *Notifier) AlertEndpoints() (names []string) {
	n.mu.RLock()
	defer n.mu.RUnlock()
	for _, e := range n.alertEndpoints {
		names = append(names, e.Name)
	}
	return names
}

// SendAlert makes one attempt to send an alert to one of the AlertEndpoints. It must not be called
// concurrently.
func (n *Notifier) SendAlert(ctx context.Context, name string, a Alert) error {
	n.mu.RLock()
	endpoints := n.alertEndpoints
	n.mu.RUnlock()
	i := slices.IndexFunc(endpoints, func(e *endpoint) bool { return e.Name == name })
	if i < 0 {
		return errors.New("a reload has removed the endpoint")
	}
	e, via := endpoints[i], n.addressOf(nil)
	// One receiver can serve several registries, whose alerts need different IDs.
	id := fmt.Sprintf("%.16x", sha256.Sum256([]byte(via.Host+via.Prefix+" "+a.ID())))
	var message any = alertCloudEvent(a, id, via)
	if e.format.isForPeople {
		message = map[string]string{"text": alertText(a, via)}
		if err := sleep.For(ctx, chatInterval-time.Since(e.lastAttempt)); err != nil {
			return err
		}
	}
	body, err := json.Marshal(message)
	if err != nil {
		return err
	}
	answer, err := e.send(ctx, queuedEvent{summary: summary{ID: id}, body: body})
	e.lastAttempt = time.Now()
	e.task.Report(ctx, err)
	if answer.isUnconfirmed {
		return errors.Join(ErrUnconfirmed, err)
	}
	return err
}

func statusCommand(via address) string {
	return "elliptics-registry status " + via.origin().String() + strings.TrimSuffix(via.Prefix, "/")
}

// alertData is the payload of a cloudEvent for an alert.
type alertData struct {
	Alert
	Command string `json:"command"` // shows the cause and the remedy
}

func alertCloudEvent(a Alert, id string, via address) cloudEvent[alertData] {
	return cloudEvent[alertData]{
		SpecVersion: "1.0", ID: id, Source: via.origin().String(), Type: "elliptics-registry.problem." + string(a.Kind),
		Subject: a.Code, Time: a.Time.UTC(), DataContentType: "application/json",
		Data: alertData{a, statusCommand(via)},
	}
}

func alertText(a Alert, via address) string {
	noun := string(a.Severity)
	if a.Severity == problem.Critical {
		noun = "critical problem"
	}
	subject := noun + " " + codeSpan(a.Code)
	if len(a.Machines) > 0 {
		subject += " on " + codeSpan(strings.Join(a.Machines, " and "))
	}
	command := codeSpan(statusCommand(via))
	switch a.Kind {
	case AlertEnded:
		return fmt.Sprintf("The %s has ended. To confirm that, run %s.", subject, command)
	case AlertContinues:
		return fmt.Sprintf("The %s continues. %s For the cause and the remedy, run %s.", subject, a.Description, command)
	}
	return fmt.Sprintf("New %s. %s For the cause and the remedy, run %s.", subject, a.Description, command)
}
