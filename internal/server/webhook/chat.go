package webhook

import (
	"cmp"
	"encoding/json"
	"fmt"
	"strings"
	"time"
	"unicode"

	"github.com/dustin/go-humanize/english"

	"github.com/elliptics-registry/elliptics-registry/internal/server/api"
)

// chatInterval is the least time between two messages. Slack may not show faster ones.
const chatInterval = time.Second

// encodeChat encodes an event for the incoming webhooks of Slack and Mattermost. They share only
// code spans and bare links, so the text has no other markup.
func encodeChat(e *event) ([]byte, error) {
	return json.Marshal(map[string]string{"text": chatSentence(e) + ": " + chatLink(e)})
}

var chatVerbs = map[string]string{api.ActionPush: "pushed", api.ActionDelete: "deleted"}

func chatSentence(e *event) string {
	user := "An anonymous client"
	if e.Actor.Name != "" {
		user = codeSpan(e.Actor.Name)
	}
	target := &e.Target
	object := codeSpan(target.Repository + ":" + target.Tag)
	if target.Tag == "" {
		object = fmt.Sprintf("the manifest %s in %s", codeSpan(fmt.Sprintf("%.19s", target.Digest)), codeSpan(target.Repository))
	}
	switch e.Action {
	case ActionTest:
		return fmt.Sprintf("%s tested a webhook of %s", user, codeSpan(target.Repository))
	case api.ActionVulnerability:
		return fmt.Sprintf("A scan found %s in %s", english.Plural(e.findingCount, "new critical vulnerability", "new critical vulnerabilities"), object)
	}
	return fmt.Sprintf("%s %s %s", user, cmp.Or(chatVerbs[e.Action], e.Action), object)
}

// codeSpan shows a user's text as text. Slack reads < and & even there, and Mattermost would show
// their escapes, so all but harmless characters are replaced.
func codeSpan(text string) string {
	return "`" + strings.Map(func(r rune) rune {
		switch {
		case r == '@':
			return '＠'
		case unicode.IsLetter(r), unicode.IsDigit(r), strings.ContainsRune(" ._-+/:()'", r):
			return r
		}
		return unicode.ReplacementChar
	}, text) + "`"
}

// chatLink returns the page of the event's target. Without http.host, even the host is a client's
// text, so every character that could be markup is encoded.
func chatLink(e *event) string {
	target := &e.Target
	page := "image/" + target.Repository + "@" + string(target.Digest)
	switch e.Action {
	case ActionTest:
		page = ""
	case api.ActionDelete:
		page = "repository/" + target.Repository
	}
	var link strings.Builder
	for _, c := range []byte(e.via.Scheme + "://" + e.via.Host + e.via.Prefix + "/ui/" + page) {
		isAlphanumeric := c <= unicode.MaxASCII && (unicode.IsLetter(rune(c)) || unicode.IsDigit(rune(c)))
		if isAlphanumeric || strings.ContainsRune(".-:/[]", rune(c)) {
			link.WriteByte(c)
		} else {
			fmt.Fprintf(&link, "%%%02X", c)
		}
	}
	return link.String()
}
