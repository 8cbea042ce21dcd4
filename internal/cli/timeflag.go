package cli

import (
	"errors"
	"fmt"
	"regexp"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/elliptics-registry/elliptics-registry/internal/config"
)

// LocalTime is a flag value that holds a time. A time without a zone is interpreted as local time.
type LocalTime time.Time

func (*LocalTime) Type() string { return "time" }

func (t *LocalTime) String() string {
	if time.Time(*t).IsZero() {
		return ""
	}
	return time.Time(*t).Format(time.RFC3339)
}

// Set implements pflag.Value.
func (t *LocalTime) Set(s string) error {
	parsed, ok := parseTime(s, time.Now())
	if !ok {
		return errors.New(`expected a time such as 2026-12-20T09:00, 2026-12-20T08:00:00Z, or "2 hours ago"`)
	}
	*t = LocalTime(parsed)
	return nil
}

var spelledUnit = regexp.MustCompile(`(s)ec(?:ond)?s?|(m)in(?:ute)?s?|(h)ours?|(d)ays?|(w)eeks?`)

// parseTime parses a local time such as 2026-12-20T09:00, a time in the format of RFC 3339, or a
// relative time such as "2 hours ago".
func parseTime(s string, now time.Time) (time.Time, bool) {
	if duration, ok := strings.CutSuffix(strings.ToLower(s), " ago"); ok {
		d, ok := config.ParseDuration(spelledUnit.ReplaceAllString(duration, "$1$2$3$4$5"))
		return now.Add(-d), ok && d >= 0
	}
	if t, err := time.ParseInLocation("2006-01-02T15:04", s, now.Location()); err == nil {
		return t, true
	}
	t, err := time.Parse(time.RFC3339, s)
	if t.Nanosecond() == 0 {
		t = t.Add(time.Second - 1) // Use the end of the second, so that --at includes snapshots taken within it.
	}
	return t, err == nil
}

// WarnAboutFuture warns if the value of --at is in the future, which usually means a typo or a
// missing time zone.
func WarnAboutFuture(cmd *cobra.Command, at time.Time) {
	if time.Until(at) > time.Minute {
		fmt.Fprintf(cmd.ErrOrStderr(), "warning: --at %s is in the future, so it selects the newest snapshot; check the date and the time zone\n", at.Format(time.RFC3339))
	}
}
