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

var (
	// absoluteTime matches a date, an optional time of day, and an optional zone. The zone is Z,
	// UTC, GMT, or a numeric offset. Other zone names, such as CST, are ambiguous. They may only
	// follow an offset, as in "+0800 CST", and are then ignored.
	absoluteTime = regexp.MustCompile(`^([0-9-]{10})(?:[T ]([0-9:.,]+) ?(?:(Z|UTC|GMT)|([+-][0-9]{2}):?([0-9]{2})?(?: [A-Z]+)?)?)?$`)
	spelledUnit  = regexp.MustCompile(`(s)ec(?:ond)?s?|(m)in(?:ute)?s?|(h)ours?|(d)ays?|(w)eeks?`)
)

// parseTime parses an absolute time in the formats that logs and commands commonly print, or a
// relative time such as "2 hours ago".
func parseTime(s string, now time.Time) (time.Time, bool) {
	s = strings.Join(strings.Fields(s), " ")
	if duration, ok := strings.CutSuffix(strings.ToLower(s), " ago"); ok {
		d, ok := config.ParseDuration(spelledUnit.ReplaceAllString(duration, "$1$2$3$4$5"))
		return now.Add(-d), ok && d >= 0
	}
	m := absoluteTime.FindStringSubmatch(strings.ToUpper(s))
	if m == nil {
		return time.Time{}, false
	}
	text, clock, utc, hours, minutes := m[1], m[2], m[3], m[4], m[5]
	layout := time.DateOnly
	hasSeconds := strings.Count(clock, ":") > 1
	if clock != "" {
		text, layout = text+"T"+clock, layout+"T15:04"
	}
	if hasSeconds {
		layout += ":05"
	}
	switch {
	case utc != "":
		text, layout = text+"Z", layout+"Z07"
	case minutes != "":
		text, layout = text+hours+minutes, layout+"-0700"
	case hours != "":
		text, layout = text+hours, layout+"-07"
	}
	t, err := time.ParseInLocation(layout, text, now.Location())
	if hasSeconds && t.Nanosecond() == 0 {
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
