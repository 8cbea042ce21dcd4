package config

import (
	"strings"
	"time"
)

// Window is a daily time span in local time. It may cross midnight.
type Window struct{ From, To time.Duration } // both are offsets from midnight

// shortestWindow is the minimum length of a Window. A Window restricts when garbage collection
// runs. A collection starts only about every 20 minutes, so it could miss a much shorter window.
const shortestWindow = time.Hour

// parseWindow parses a window such as 22:00-06:00.
func parseWindow(s string) (w Window, ok bool) {
	from, to, ok := strings.Cut(s, "-")
	if !ok {
		return w, false
	}
	for _, x := range []struct {
		text string
		to   *time.Duration
	}{{from, &w.From}, {to, &w.To}} {
		t, err := time.Parse("15:04", strings.TrimSpace(x.text))
		if err != nil {
			return w, false
		}
		*x.to = time.Duration(t.Hour())*time.Hour + time.Duration(t.Minute())*time.Minute
	}
	return w, w.length() >= shortestWindow
}

func (w Window) length() time.Duration { return (w.To - w.From + 24*time.Hour) % (24 * time.Hour) }

// Left returns how much of the window remains at the given time, or 0 outside the window.
func (w Window) Left(now time.Time) time.Duration {
	hour, minute, second := now.Local().Clock()
	clock := time.Duration(hour)*time.Hour + time.Duration(minute)*time.Minute + time.Duration(second)*time.Second
	passed := (clock - w.From + 24*time.Hour) % (24 * time.Hour)
	return max(w.length()-passed, 0)
}
