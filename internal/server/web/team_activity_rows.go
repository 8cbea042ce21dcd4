package web

import (
	"cmp"
	"context"
	"slices"
	"strings"
	"time"

	"github.com/opencontainers/go-digest"

	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/server/access"
	"github.com/elliptics-registry/elliptics-registry/internal/server/web/display"
)

// batchWindow is the longest time that the deletions or the copies in one row can take.
const batchWindow = time.Minute

// activityRow is a sentence on the tab Activity: User, Before, a link to Object, and After.
type activityRow struct {
	Time                        time.Time
	User, Before, Object, After string
	Path                        string // the link's target, relative to /ui/
}

// activityPhrases holds the predicate for each action, in which _ stands for the object.
var activityPhrases = map[string]string{
	access.Push:                      "pushed _",
	access.Delete:                    "deleted _",
	access.ActionUndelete:            "restored _",
	access.ActionPurge:               "freed the space of deleted images in _",
	access.ActionExceptionAdd:        "approved an exception to a pull rule in _",
	access.ActionExceptionWithdraw:   "withdrew an exception to a pull rule in _",
	access.ActionTokenCreate:         "created a token for _",
	access.ActionTokenRevoke:         "revoked a token of _",
	access.ActionTeamCreate:          "created _",
	access.ActionTeamAdd:             "made _ a ",
	access.ActionTeamRemoveMember:    "removed _ from the team",
	access.ActionTeamRetentionSet:    "saved the team's _",
	access.ActionTeamRetentionRemove: "removed the team's _",
	access.ActionTeamImmutableAdd:    "added _",
	access.ActionTeamImmutableRemove: "removed _",
	access.ActionTeamWebhookAdd:      "added _",
	access.ActionTeamWebhookRemove:   "removed _",
	access.ActionTeamWebhookTest:     "tested _",
	access.ActionTeamWebhookLoss:     "dropped events of _: ",
}

// describeActivity returns the rows for a team's events, which are ordered newest first.
func (h *Handler) describeActivity(ctx context.Context, team string, events []TeamEvent) (rows []activityRow) {
	for _, e := range joinBatches(joinPushes(h.withoutParts(ctx, events))) {
		row := describeEvent(team, e)
		// Without their digests, the pushes to one tag would look alike, and hide a rollback.
		if e.namesImage() && slices.ContainsFunc(events, e.pushesOtherImageToSameTag) {
			row.After += " (" + display.Short(e.Digest) + ")"
		}
		rows = append(rows, row)
	}
	return rows
}

func describeEvent(team string, e TeamEvent) activityRow {
	row := activityRow{Time: e.Time, User: cmp.Or(e.User, "anonymous")}
	row.Object, row.Path = e.object(team)
	row.Before, row.After, _ = strings.Cut(cmp.Or(activityPhrases[e.Action], e.Action+": _"), "_")
	row.After += string(e.Role) + e.Loss
	if e.From != "" {
		row.Before = "copied "
		row.After = " from " + e.From
	}
	if subject := e.attachedTo(); subject != "" && e.Action == access.Push {
		row.Before += "an attachment of "
		row.Object = e.Repository + "@" + display.Short(subject)
		row.Path = imagePath(e.Repository, "", subject)
	}
	return row
}

// object returns the name and the page of what an event has changed.
func (e *TeamEvent) object(team string) (name, path string) {
	const shownTags = 5
	switch {
	case len(e.Tags) > 0:
		name = e.Repository + ":" + strings.Join(e.Tags[:min(len(e.Tags), shownTags)], ", ")
		if len(e.Tags) > shownTags {
			name += ", and " + many(len(e.Tags)-shownTags, "more tag")
		}
		if e.Action == access.Push && e.Digest != "" { // The tag may have moved since.
			return name, imagePath(e.Repository, "", e.Digest)
		}
		return name, imagePath(e.Repository, e.Tags[0], "")
	case e.Digest != "":
		return e.Repository + "@" + display.Short(e.Digest), imagePath(e.Repository, "", e.Digest)
	case e.Repository != "":
		return e.Repository, link("repository/", e.Repository)
	case e.Member != "":
		return e.Member, tabOf(team, e.Member)
	case e.Action == access.ActionTeamRetentionSet, e.Action == access.ActionTeamRetentionRemove:
		return "retention rules", "team/" + team + "/retention"
	case isAboutImmutability(e.Action):
		return "the immutability rule “" + e.Name + "”", "team/" + team + "/immutable"
	case isAboutWebhook(e.Action):
		return "the webhook “" + e.Name + "”", "team/" + team + "/webhooks"
	}
	return "the team", "team/" + team
}

// joinBatches returns one event for the tags that were deleted or copied together, which would
// otherwise crowd out everything else.
func joinBatches(events []TeamEvent) (joined []TeamEvent) {
	for _, e := range events {
		last := len(joined) - 1
		if last < 0 || !e.isInBatchWith(joined[last]) {
			joined = append(joined, e)
			continue
		}
		joined[last].Tags = slices.Concat(e.Tags, joined[last].Tags)
		joined[last].Digest = "" // The tags can name different images.
	}
	return joined
}

func (e *TeamEvent) isInBatchWith(other TeamEvent) bool {
	areDeletions := e.Action == access.Delete && other.Action == access.Delete
	haveTags := len(e.Tags) > 0 && len(other.Tags) > 0
	areCopies := e.From != "" && e.From == other.From && e.namesImage() && other.namesImage()
	areAlike := ((areDeletions && haveTags) || areCopies) && !e.sharesTagWith(other)
	return areAlike && e.User == other.User && e.Repository == other.Repository && e.Time.Sub(other.Time).Abs() <= batchWindow
}

// sharesTagWith reports whether two events have changed the same tag.
func (e *TeamEvent) sharesTagWith(other TeamEvent) bool {
	return e.Repository == other.Repository && slices.ContainsFunc(e.Tags, func(tag string) bool { return slices.Contains(other.Tags, tag) })
}

// namesImage reports whether the event has an ordinary tag, unlike a platform or an attachment.
func (e *TeamEvent) namesImage() bool { return len(e.Tags) > 0 && e.attachedTo() == "" }

// attachedTo returns the image that a tag such as sha256-HEX.sig describes, or "".
func (e *TeamEvent) attachedTo() digest.Digest {
	if len(e.Tags) != 1 {
		return ""
	}
	return images.AttachedTo(e.Tags[0])
}
