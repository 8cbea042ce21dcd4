package web

import (
	"fmt"
	"html/template"
	"net/url"
	"reflect"
	"slices"
	"strings"
	"time"

	"github.com/dustin/go-humanize"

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
	// Omit the prefix "linux/", because nearly all images are for Linux.
	"platform":    func(s string) string { return strings.TrimPrefix(s, "linux/") },
	"kind":        label.OfType,
	"join":        func(list []string) string { return strings.Join(list, ", ") },
	"isLink":      inspect.IsWebURL,
	"problemPage": problemPage,
	"many":        many,
	"author":      author,
	"few":         few,
	"breakable":   breakable,
	"userName":    userName,
	"clientKind":  clientKind,
	"quoteAll":    quoteAll,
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
func many(n int, one string) string {
	if n == 1 {
		return "1 " + one
	}
	plural := one + "s"
	if stem, ok := strings.CutSuffix(one, "y"); ok && !strings.HasSuffix(stem, "a") {
		plural = stem + "ies"
	}
	return humanize.Comma(int64(n)) + " " + plural
}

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

// ago formats the time since t, such as "3 hours ago".
func ago(t, now time.Time) string {
	switch d := now.Sub(t); {
	case t.IsZero():
		return ""
	case d < time.Minute:
		return "just now"
	case d < 2*time.Minute:
		return "1 minute ago"
	case d < time.Hour:
		return fmt.Sprintf("%d minutes ago", d/time.Minute)
	case d < 2*time.Hour:
		return "1 hour ago"
	case d < 24*time.Hour:
		return fmt.Sprintf("%d hours ago", d/time.Hour)
	case d < 48*time.Hour:
		return "yesterday"
	case d < 14*24*time.Hour:
		return fmt.Sprintf("%d days ago", d/(24*time.Hour))
	case t.Year() == now.Year() || d < 300*24*time.Hour:
		return t.UTC().Format("2 Jan")
	}
	return t.UTC().Format("2 Jan 2006")
}

// until formats the time until t, such as "3 hours".
func until(t, now time.Time) string {
	const slack = 5 * time.Minute // A period of 24 hours that has just begun is not "23 hours".
	switch d := t.Sub(now); {
	case t.IsZero():
		return ""
	case d < time.Minute:
		return "any moment"
	case d < 2*time.Hour:
		return fmt.Sprintf("%d minutes", d/time.Minute)
	case d < 48*time.Hour:
		return fmt.Sprintf("%d hours", (d+slack)/time.Hour)
	default:
		return fmt.Sprintf("%d days", (d+slack)/(24*time.Hour))
	}
}
