package fsck

import "github.com/elliptics-registry/elliptics-registry/internal/store/check"

// Flags are the flags of "fsck", "scrub", and "repair" that decide what a run may give up.
type Flags struct {
	AcceptLoss bool  // --accept-loss of "scrub" and "repair"
	Repair     bool  // --repair of "fsck"
	Rate       int64 // --rate
}

// Consent returns the consent that the flags give.
func (f Flags) Consent() check.Consent {
	switch {
	case f.AcceptLoss:
		return check.DiscardUnreadable
	case f.Repair && f.Rate == 0:
		// Scripts rely on this. The timers pass --rate, and nobody reviews the access before them.
		return check.ResumeAccess
	}
	return check.NoConsent
}

// acceptsLoss reports whether the run may discard unreadable data, or previews that in a dry run.
func (o *Options) acceptsLoss() bool { return o.Consent.Includes(check.DiscardUnreadable) }
