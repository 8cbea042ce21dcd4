package webhook

import (
	"log/slog"
	"sync"
	"sync/atomic"
	"time"
)

// reason is a clause that says why events are lost. It holds no secret.
type reason string

const (
	queueFull      reason = "the queue was full"
	unconfirmed    reason = "the receiver kept timing out or redirecting"
	hookRemoved    reason = "the webhook was removed"
	hookStopped    reason = "the webhook was stopped"
	endpointGone   reason = "the endpoint was removed or disabled, or its format has changed"
	stoppedTooLong reason = "the registry was stopped for more than an hour"
	superseded     reason = "a later release is announced instead after a restart"
	outdated       reason = "a restart has found the tag moved or deleted, or replaced by a release that is no longer served"
	passive        reason = "the registry has started as a drill, or as a read-only or outdated copy"
	tagsDamaged    reason = "the repository's tags were damaged after a restart"
	fileDamaged    reason = "the file was damaged"
	notStored      reason = "the registry has stopped, and could not store them"
)

const (
	// floodPeriod is the time for which a webhook's further losses are summarized.
	floodPeriod = time.Minute
	// maxLossLines limits the events that are logged in a floodPeriod, besides the first of each
	// webhook.
	maxLossLines = 100
)

// TeamLoss describes events that a team's webhook has lost.
type TeamLoss struct {
	Team, Webhook string
	Events        int
	Reason        string // a clause; in a summary, that of the latest loss
}

// losses leaves a trace of each lost event.
type losses struct {
	log        *slog.Logger
	onTeamLoss func(TeamLoss)
	configured atomic.Uint64 // the losses of the configuration's endpoints

	mu     sync.Mutex
	floods map[owner]*flood // nil outside a floodPeriod
	lines  int
	timer  *time.Timer
}

// flood counts the losses of a webhook that still need a trace.
type flood struct {
	unlogged, unreported int
	why                  reason
}

func (l *losses) report(o owner, why reason, events []queuedEvent) {
	if o.Team == "" {
		l.configured.Add(uint64(len(events)))
	}
	if why == notStored || why == endpointGone { // Notifier.logUnsent has logged each event.
		l.reportToTeam(o, why, len(events))
		return
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.floods == nil {
		l.floods = make(map[owner]*flood)
		l.timer = time.AfterFunc(floodPeriod, l.summarize)
	}
	f, isKnown := l.floods[o]
	if isKnown {
		f.unreported += len(events)
	} else {
		f = new(flood)
		l.floods[o] = f
		l.reportToTeam(o, why, len(events))
	}
	f.why = why
	for i := range events {
		isFirst := !isKnown && i == 0
		if !isFirst && l.lines >= maxLossLines {
			f.unlogged += len(events) - i
			break
		}
		l.lines++
		l.logLoss(o, "dropped an event", "reason", string(why), "event", string(events[i].body))
	}
}

// summarize ends the floodPeriod.
func (l *losses) summarize() {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.timer != nil {
		l.timer.Stop()
	}
	for o, f := range l.floods {
		if f.unlogged > 0 {
			l.logLoss(o, "dropped more events", "events", f.unlogged, "reason", string(f.why))
		}
		l.reportToTeam(o, f.why, f.unreported)
	}
	l.floods = nil
	l.lines = 0
}

func (l *losses) reportToTeam(o owner, why reason, events int) {
	if o.Team != "" && events > 0 && l.onTeamLoss != nil {
		l.onTeamLoss(TeamLoss{Team: o.Team, Webhook: o.Name, Events: events, Reason: string(why)})
	}
}

// logLoss logs a team's loss as a warning, because errors become problems of the whole registry.
func (l *losses) logLoss(o owner, message string, args ...any) {
	if o.Team == "" {
		o.logger(l.log).Error(message, args...)
	} else {
		o.logger(l.log).Warn(message, args...)
	}
}

func (o owner) logger(log *slog.Logger) *slog.Logger {
	if o.Team == "" {
		return log.With("endpoint", o.Name)
	}
	return log.With("team", o.Team, "webhook", o.Name)
}
