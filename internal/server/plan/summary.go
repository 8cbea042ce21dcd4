package plan

import (
	"fmt"
	"strings"
	"time"

	"github.com/dustin/go-humanize"
	"github.com/dustin/go-humanize/english"
)

// summary describes a change in one line.
func (c *Change) summary(now time.Time) string {
	verb := meanings[c.Effect.rank()].verb
	switch {
	case c.Kind == "group", c.Kind == "namespace", c.Kind == "webhook":
		return fmt.Sprintf("%q %s %s", c.Rule, verb, c.Items[0].Name)
	case c.Effect == Edits && c.Rule == "":
		return fmt.Sprintf("the section %s %s", verb, c.Items[0].Name)
	case c.Effect == Edits:
		return fmt.Sprintf("rule %q %s %s; it may affect future images or unknown users", c.Rule, verb, c.Items[0].Name)
	case c.Effect == Removes && c.Count > 1:
		return fmt.Sprintf("rule %q %s %s (and %s)", c.Rule, verb, c.Items[0].Name, english.Plural(c.Count-1, "more removal", ""))
	case c.Effect == Expires, c.Effect == ExpiresUnused:
		return fmt.Sprintf("rule %q %s%s", c.Rule, c.Forecast.Summary(), c.forecastDetails())
	case c.Effect == Locks:
		return fmt.Sprintf("rule %q %s %s, so a job that moves or deletes such a tag will fail", c.Rule, verb, c.objects())
	case c.Unit == Registry:
		return fmt.Sprintf("%s %s %s%s", c.Client, verb, c.Action, c.tokenUse(now))
	case c.Action != "":
		return fmt.Sprintf("%s %s %s in %s%s", c.Client, verb, c.Action, c.objects(), c.tokenUse(now))
	case c.Client != "":
		return fmt.Sprintf("for %s, rule %q %s %s", c.Client, c.Rule, verb, c.objects())
	}
	return fmt.Sprintf("rule %q %s %s", c.Rule, verb, c.objects())
}

// forecastDetails says why a forecast is a loss, and gives an example.
func (c *Change) forecastDetails() string {
	reason, example := "", "; for example "
	if c.Loss {
		reason, example = "; imported and not used since", ", such as "
	}
	if len(c.Items) == 0 {
		return reason
	}
	return reason + example + c.Items[0].Name
}

// objects names the only item, or counts the items and gives an example.
func (c *Change) objects() string {
	count := humanize.Comma(int64(c.Count)) + " " + english.PluralWord(c.Count, c.noun(), "")
	switch {
	case len(c.Items) == 0:
		return count + " that you may not pull"
	case c.Count == 1:
		return c.Items[0].describe()
	case c.Hidden > 0:
		count += fmt.Sprintf(" (you may not pull %s of them)", humanize.Comma(int64(c.Hidden)))
	}
	return count + ", such as " + c.Items[0].describe()
}

func (c *Change) noun() string {
	noun := string(c.Unit)
	switch {
	case c.Running:
		return "running image"
	case c.Unit == Image:
		return "recently pulled image"
	case c.Unit == Manifest:
		noun = "untagged manifest"
	}
	if c.Effect == Deletes || c.Effect == WillDelete {
		return "more " + noun
	}
	return noun
}

func (i *Item) describe() string {
	text := i.Name
	if len(i.Environments) > 0 {
		text += ", which runs in " + english.OxfordWordSeries(i.Environments, "and")
	}
	if i.Reason != "" {
		text += " (" + strings.TrimSuffix(i.Reason, ".") + ")"
	}
	return text
}

// tokenUse returns a clause that tells whether a client that loses a permission is still active.
func (c *Change) tokenUse(now time.Time) string {
	if len(c.Tokens) == 0 || !c.Loss {
		return ""
	}
	subject := "; its token was"
	if len(c.Tokens) > 1 {
		subject = fmt.Sprintf("; its %d tokens were", len(c.Tokens))
	}
	day := c.TokenUsed.Format(time.DateOnly)
	switch {
	case c.TokenUsed.IsZero():
		return subject + " never used"
	case day == now.UTC().Format(time.DateOnly):
		return subject + " last used today"
	}
	return subject + " last used on " + day
}
