package observe

import (
	"cmp"
	"fmt"
	"net/http"
	"time"
)

// printFailure prints a refusal or a server error, unless it repeats the previous one at once.
func (t *Terminal) printFailure(x *Exchange) {
	reason := failureReason(x)
	if reason == "" {
		return
	}
	verb := "refused"
	if x.Status >= http.StatusInternalServerError || x.Broken {
		verb = "failed"
	}
	subject := cmp.Or(x.Repository, withoutCode(x.Request.URL.EscapedPath()))
	text := fmt.Sprintf("%s %s  %d from %s: %s", verb, printable(subject), x.Status, x.Client, printable(reason))

	t.mu.Lock()
	defer t.mu.Unlock()
	now := t.now()
	if text == t.lastFailure && now.Sub(t.lastFailureAt) < visitTimeout {
		return
	}
	t.lastFailure = text
	t.lastFailureAt = now
	fmt.Fprintf(t.out, "%s  %s\n", now.Format(time.TimeOnly), text)
}

// failureReason returns why a request has failed, or "" if its outcome is a routine step of pushes
// and pulls, such as the challenge that begins a login.
func failureReason(x *Exchange) string {
	const clientGone = 499
	switch {
	case x.Status < http.StatusBadRequest && !x.Broken, IsProbe(x.Route):
		return ""
	case x.Refused != "":
		return x.Refused
	case x.Cut:
		return reasonCut
	case x.Status == http.StatusUnauthorized, x.Status == http.StatusNotFound, x.Status == clientGone:
		return ""
	case x.Err != nil:
		return x.Err.Error()
	}
	return http.StatusText(x.Status)
}
