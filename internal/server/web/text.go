package web

import (
	"fmt"
	"html/template"
	"math"
	"net/url"
	"reflect"
	"slices"
	"strings"
	"time"

	"github.com/dustin/go-humanize"
	"github.com/dustin/go-humanize/english"

	"github.com/elliptics-registry/elliptics-registry/internal/config/policy"
	"github.com/elliptics-registry/elliptics-registry/internal/images/label"
	"github.com/elliptics-registry/elliptics-registry/internal/server/web/display"
	"github.com/elliptics-registry/elliptics-registry/internal/server/web/inspect"
)

// functions are available to the templates.
var functions = template.FuncMap{
	"bytes":     func(n int64) string { return humanize.IBytes(uint64(max(n, 0))) },
	"exact":     func(n int64) string { return humanize.Comma(n) + " bytes" },
	"count":     func(n int) string { return humanize.Comma(int64(n)) },
	"ago":       func(t time.Time) string { return ago(t, time.Now()) },
	"in":        func(t time.Time) string { return until(t, time.Now()) },
	"day":       func(t time.Time) string { return t.UTC().Format("2 January") },
	"date":      func(t time.Time) string { return t.UTC().Format("2 Jan 2006") },
	"period":    period,
	"sentence":  asSentence,
	"advisory":  advisoryURL,
	"imagePath": imagePath,
	"iso":       func(t time.Time) string { return t.UTC().Format(time.RFC3339) },
	"clock":     func(t time.Time) string { return t.UTC().Format("2 January 2006, 15:04:05 UTC") },
	"short":     func(v any) string { return display.Short(fmt.Sprint(v)) },
	"parent":    func(name string) string { return name[:strings.LastIndexByte(name, '/')+1] },
	"last":      func(name string) string { return name[strings.LastIndexByte(name, '/')+1:] },
	"link":      link,
	"abs":       abs,
	// Omit the prefix "linux/", because nearly all images are for Linux.
	"platform":   func(s string) string { return strings.TrimPrefix(s, "linux/") },
	"kind":       label.OfType,
	"join":       func(list []string) string { return strings.Join(list, ", ") },
	"isLink":     inspect.IsWebURL,
	"many":       many,
	"author":     author,
	"basePath":   basePath,
	"step":       shortStep,
	"inTeam":     inTeam,
	"few":        few,
	"breakable":  breakable,
	"userName":   userName,
	"clientKind": clientKind,
	"quoteAll":   quoteAll,
}

// teamSetting is a team's rule or webhook, for the templates that show its patterns.
type teamSetting struct {
	Namespace string
	Setting   any
}

func inTeam(namespace string, setting any) teamSetting { return teamSetting{namespace, setting} }

// Complete joins relative patterns of repositories, each with the namespace before it.
func (s teamSetting) Complete(relative []string) template.HTML {
	return breakable(strings.Join(policy.Selection{Repositories: relative}.Below(s.Namespace), ", "))
}

// excerpt is the part of a list that a page shows. The template "more" describes the rest.
type excerpt struct {
	Items any
	More  int // the number of omitted items
	// Cut is true if the list itself was incomplete, so that More is a lower bound.
	Cut bool
}

// few returns the first items of a slice. If cut is true, the slice itself is incomplete.
func few(limit int, slice any, cut ...bool) excerpt {
	list := reflect.ValueOf(slice)
	shown := min(limit, list.Len())
	return excerpt{Items: list.Slice(0, shown).Interface(), More: list.Len() - shown, Cut: slices.Contains(cut, true)}
}

// breakable lets a browser wrap a name after its slashes, rather than inside its words.
func breakable(name string) template.HTML {
	return template.HTML(strings.ReplaceAll(template.HTMLEscapeString(name), "/", "/<wbr>"))
}

var afterSeparators = strings.NewReplacer(":", ":<wbr>", "@", "@<wbr>", "/", "/<wbr>")

// userName is like breakable, for a name such as robot:ci@payments.
func userName(name string) template.HTML {
	return template.HTML(afterSeparators.Replace(template.HTMLEscapeString(name)))
}

// clientKind explains a client in a rule or a team, unless it is a local user, a group, or a robot.
func clientKind(client string) string {
	name, isGroup := strings.CutPrefix(client, "group:")
	issuer, _, hasIssuer := strings.Cut(name, ":")
	switch {
	case client == "users":
		return "everybody with a login"
	case client == "anonymous":
		return "everybody"
	case !hasIssuer, issuer == "robot":
		return ""
	case isGroup:
		return "user group of the issuer " + issuer
	}
	return "logs in through the issuer " + issuer
}

// link returns base followed by the concatenated parts. It URL-escapes the parts, but keeps their
// slashes.
func link(base string, parts ...string) string {
	for i, p := range parts {
		parts[i] = strings.ReplaceAll(url.PathEscape(p), "%2F", "/")
	}
	return base + strings.Join(parts, "")
}

// many formats a count with a noun, which is given in the singular. For example, many(1, "tag") is
// "1 tag", and many(2, "tag") is "2 tags".
func many(n int, one string) string { return english.Plural(n, one, "") }

// sentence formats an error whose message begins with an English word.
func sentence(err error) string { return asSentence(err.Error()) }

// asSentence capitalizes a clause, and ends it with a period. The clause must not be empty.
func asSentence(clause string) string {
	return strings.ToUpper(clause[:1]) + strings.TrimSuffix(clause[1:], ".") + "."
}

// period formats a configured duration for display, such as "14 days".
func period(d time.Duration) string {
	const day = 24 * time.Hour
	if d%day == 0 {
		return many(int(d/day), "day")
	}
	return d.String()
}

// author returns the display name for the author of a tag version.
func author(user string) string {
	if user == "(undelete)" { // Tag histories record this name for a restore by an anonymous user.
		return "restored"
	}
	return user
}

// The units of times in the past and in the future. Each applies to durations below its D.
var (
	pastUnits = []humanize.RelTimeMagnitude{
		{D: 2 * time.Minute, Format: "1 minute ago"},
		{D: time.Hour, Format: "%d minutes ago", DivBy: time.Minute},
		{D: 2 * time.Hour, Format: "1 hour ago"},
		{D: humanize.Day, Format: "%d hours ago", DivBy: time.Hour},
		{D: 2 * humanize.Day, Format: "yesterday"},
		{D: math.MaxInt64, Format: "%d days ago", DivBy: humanize.Day},
	}
	futureUnits = []humanize.RelTimeMagnitude{
		{D: 2 * time.Minute, Format: "1 minute"},
		{D: 2 * time.Hour, Format: "%d minutes", DivBy: time.Minute},
		{D: 2 * humanize.Day, Format: "%d hours", DivBy: time.Hour},
		{D: math.MaxInt64, Format: "%d days", DivBy: humanize.Day},
	}
)

// ago formats the time since t, such as "3 hours ago".
func ago(t, now time.Time) string {
	switch d := now.Sub(t); {
	case t.IsZero():
		return ""
	case d < time.Minute:
		return "just now"
	case d < 14*humanize.Day:
		return humanize.CustomRelTime(t, now, "", "", pastUnits)
	case t.Year() == now.Year() || d < 300*humanize.Day:
		return t.UTC().Format("2 Jan")
	}
	return t.UTC().Format("2 Jan 2006")
}

// until formats the time until t, such as "3 hours".
func until(t, now time.Time) string {
	switch d := t.Sub(now); {
	case t.IsZero():
		return ""
	case d < time.Minute:
		return "any moment"
	case d >= 2*time.Hour:
		t = t.Add(5 * time.Minute) // A period of 24 hours that has just begun is not "23 hours".
	}
	return humanize.CustomRelTime(now, t, "", "", futureUnits)
}
