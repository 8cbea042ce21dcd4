package follow

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/opencontainers/go-digest"

	"github.com/elliptics-registry/elliptics-registry/internal/base/clip"
	"github.com/elliptics-registry/elliptics-registry/internal/config/policy"
	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/images/db"
	"github.com/elliptics-registry/elliptics-registry/internal/replication/transfer"
	"github.com/elliptics-registry/elliptics-registry/internal/store/format"
)

// State summarizes a Status.
type State string

// These are the values of State. If several of them apply, a Status has the one that comes first.
const (
	StateStopped   State = "not running"
	StateFailing   State = "failing"
	StateHeld      State = "waiting for confirmation"
	StateAttention State = "needs attention"
	StateCopying   State = "catching up"
	StatePromoted  State = "promoted"
	StateInSync    State = "in sync"
)

// Status describes how far this registry has followed a source.
//
// It describes how well this registry is keeping up with a source.
type Status struct {
	Name string `json:"name"`
	URL  string `json:"url"`
	// One of in sync, catching up, promoted, needs attention, waiting for confirmation, failing,
	// and not running.
	State State `json:"state"`
	// The time since synced, or since started before the first complete pass.
	Lag      float64   `json:"lag_seconds"`
	Interval float64   `json:"interval_seconds"`
	Started  time.Time `json:"started,omitzero"` // when the source was first followed
	Renewed  time.Time `json:"renewed,omitzero"` // when the following process last renewed its lease
	// The start of the last pass in which nothing failed and nothing was held.
	Synced      time.Time `json:"synced,omitzero"`
	FirstCopied time.Time `json:"first_copied,omitzero"` // the end of the first pass that copied tags and left no download running
	// Since the following process started.
	Bytes      int64 `json:"received_bytes"`       // bytes downloaded since the process that holds the lease started
	SavedBytes int64 `json:"saved_bytes,omitzero"` // by deltas since the following process started
	// Why the last pass failed as a whole.
	Error string `json:"error,omitempty"` // why the last pass failed as a whole
	// Why deltas have not helped with some layers, in the same period as the counts of bytes.
	WholeLayers transfer.WholeLayers `json:"whole_layers,omitzero"`
	Report

	otherSettings bool // the process that stored the status has different Settings than the process that reads it
}

// Report is the result of the last pass that was able to list the source's repositories.
type Report struct {
	Repositories int `json:"repositories"`
	Tags         int `json:"tags"`
	// Tags that the source no longer has, or that are not selected.
	Kept int `json:"kept"` // local tags that remain although the source lacks them, or they are not selected
	// Tags that were changed locally.
	Paused   int `json:"paused"`   // tags that the follower leaves alone because they were changed locally
	Held     int `json:"held"`     // changes that wait for confirmation
	Problems int `json:"problems"` // incompletely followed repositories, and patterns that match nothing
	// Repositories that need a login only at the source.
	Public int `json:"public"`
	// Repositories with downloads that have outlasted a pass.
	Copying  int `json:"copying"`  // repositories whose downloads were still running when the pass ended
	Promoted int `json:"promoted"` // selected repositories that a failover has detached from the source
	// Tags that the source serves, but that were deleted locally.
	Missing int `json:"missing"` // tags that the source serves, but that were deleted locally
	// All repositories are promoted, and the source's URL leads to this registry.
	HasSourceAddress  bool     `json:"has_source_address,omitempty"`
	Acknowledged      int      `json:"acknowledged"`                  // differences that an operator has accepted
	UnusedTagPatterns []string `json:"unused_tag_patterns,omitempty"` // patterns that match no tag at the source, while other patterns do
	// Either offered or not offered by the source. It is absent if the follower has not turned
	// deltas on.
	Deltas string `json:"deltas,omitempty"`
	// Up to 10 examples for each of problems, copying, held, and paused.
	Details []Detail `json:"details,omitempty"`
}

// Differences returns the number of differences from the source that need an operator.
func (r *Report) Differences() int {
	if r.HasSourceAddress {
		return 0
	}
	return r.Held + r.Problems + r.Missing + r.Paused + r.Promoted
}

// Detail describes why a repository or tag is not in step with its source.
type Detail struct {
	Name    string `json:"name"` // REPOSITORY or REPOSITORY:TAG
	Message string `json:"message"`
}

// These limits keep a status small enough to fit into one record.
const (
	maxDetails = 10
	maxMessage = 400 // the length in bytes after which a message is truncated
)

// add increments a counter of the report. The first few occurrences for each counter are also kept
// as examples in Details.
func (r *Report) add(counter *int, name, message string) {
	*counter++
	if *counter <= maxDetails {
		r.Details = append(r.Details, Detail{name, clip.Line(message, maxMessage)})
	}
}

// at returns the status with its state and lag computed for the given time.
func (s Status) at(now time.Time) Status {
	if since := cmp.Or(s.Synced, s.Started); !since.IsZero() {
		s.Lag = max(0, now.Sub(since).Round(time.Millisecond).Seconds())
	}
	switch {
	case now.Sub(s.Renewed) > leaseDuration || s.otherSettings:
		s.State = StateStopped
	case s.Error != "":
		s.State = StateFailing
	case s.Held > 0:
		s.State = StateHeld
	case s.Problems+s.Missing+s.Paused > 0:
		s.State = StateAttention
	case s.Copying > 0 || s.Synced.IsZero() || s.Lag > 2*s.Interval+leaseDuration.Seconds():
		s.State = StateCopying
	case s.Promoted > 0:
		s.State = StatePromoted
	default:
		s.State = StateInSync
	}
	return s
}

// LagText returns s.Lag as a duration that is truncated to whole seconds, such as "1m5s". It
// returns "unknown" if following has not started.
func (s Status) LagText() string {
	if s.Started.IsZero() {
		return "unknown"
	}
	return (time.Duration(s.Lag) * time.Second).String()
}

// Advice returns sentences that tell an operator what is wrong, and what to do.
func (s Status) Advice() (advice []string) {
	add := func(applies bool, format string, args ...any) {
		if applies {
			advice = append(advice, fmt.Sprintf(format, args...))
		}
	}
	add(s.State == StateStopped && !s.otherSettings, "No process follows this source. Start the registry with its follow section.")
	add(s.otherSettings, "The follow section has changed since the registry was started. Restart the registry.")
	add(s.Error != "", "The last pass failed: %s", s.Error)
	add(s.Held > 0, `Changes that wait for confirmation: %d. If the source is right, run "follow confirm %[2]s". `+
		`If it has lost data, repair it or run "follow promote %[2]s".`, s.Held, s.Name)
	add(s.Problems > 0, "Repositories and patterns with problems: %d.", s.Problems)
	add(slices.ContainsFunc(s.Details, func(d Detail) bool { return strings.Contains(d.Message, `Forbidden: the pull rule "`) }),
		"A pull rule of the source refuses images. To copy them, list this follower's login under exempt in that rule, and reload the source.")
	add(slices.ContainsFunc(s.Details, func(d Detail) bool { return d.Name == tokensName }),
		"Tokens that the source revokes keep working here until they are copied again, even if you accept this difference. Remove its cause instead.")
	add(s.Missing > 0, "Tags that the source serves, but that were deleted here: %d.", s.Missing)
	add(s.Promoted > 0 && s.Repositories == 0, "Since the failover, this registry copies nothing from the source, not even new repositories.")
	add(s.HasSourceAddress, "This registry has taken the source's address. Before a failback, set url to another name of the source, and restart.")
	add(s.Promoted > 0, `Repositories that were promoted, and are not compared with the source: %d. To follow them again, run "follow failback %s".`, s.Promoted, s.Name)
	add(s.Paused > 0, `Tags that are paused because they were changed here: %d. To follow them again, run "follow resume %s".`, s.Paused, s.Name)
	add(s.Problems+s.Missing+s.Paused > 0 || s.Promoted > 0 && s.Repositories > 0,
		`To accept these differences, run "follow acknowledge %s". With --dry-run, it lists them all.`, s.Name)
	add(s.Acknowledged > 0, "Differences that were acknowledged: %d.", s.Acknowledged)
	add(len(s.UnusedTagPatterns) > 0, "Patterns that match no tag at the source yet: %s.", strings.Join(s.UnusedTagPatterns, ", "))
	add(s.Kept > 0, "Tags that are kept although the source no longer has them, or they are not selected: %d.", s.Kept)
	add(s.Public > 0, "Repositories that are copied with a login, but can be pulled here without one: %d. See policy.access.", s.Public)
	return advice
}

// Settings are the Options that determine what is copied. A status is valid only for the settings
// with which it was computed.
type Settings struct {
	URL                string
	Repositories, Tags policy.Patterns
	Into               string
	Deletions, Tokens  bool
}

func (s Settings) digest() digest.Digest {
	d := digest.FromString(fmt.Sprint(s.URL, s.Repositories, s.Tags, s.Into, s.Deletions))
	if s.Tokens {
		d = digest.FromString(string(d) + " with tokens")
	}
	return d
}

// storedStatus is the content of the record db.FollowStatusKey. That record holds both the status
// and the lease, which decides which process follows the source.
type storedStatus struct {
	Status
	Holder   string        `json:"holder"`   // the process that holds the lease; "" if it was released
	Settings digest.Digest `json:"settings"` // a hash of the Settings with which the status was computed
	// PullsReported is Follower.pullsReported.
	PullsReported time.Time `json:"pulls_reported,omitzero"`
}

func readStatus(ctx context.Context, store *images.Store, source string) (storedStatus, *format.Record, error) {
	s := storedStatus{Status: Status{Name: source}}
	rec, err := store.Records().Read(ctx, db.FollowStatusKey(source))
	if err == nil && db.Visible(rec) {
		err = json.Unmarshal(rec.Inline, &s)
	}
	return s, rec, err
}

// ReadStatus returns the last status that the lease holder has stored. If the holder runs with
// other settings than the given ones, the state is StateStopped, because the holder may not be
// copying the images that the caller expects.
func ReadStatus(ctx context.Context, store *images.Store, source string, settings Settings) (Status, error) {
	s, _, err := readStatus(ctx, store, source)
	s.otherSettings = s.Holder != "" && s.Settings != settings.digest()
	return s.at(store.Now()), err
}
